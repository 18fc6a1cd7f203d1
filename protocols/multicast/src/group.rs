//! The state of the current view: each member's packets, and the rules for delivering them.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_engine::{Instant, NodeId};

use crate::stream::{Bounds, Stream, Taken};
use crate::{Event, Member, Order, Packet, Rules, ViewId};

/// The sequencer's index in a view.
const SEQUENCER: usize = 0;

/// A view, seen by one of its members.
#[derive(Clone, Hash)]
pub(crate) struct Group {
    pub(crate) id: ViewId,
    /// Sorted by id. The other vectors use the same indexes.
    pub(crate) members: Arc<[Member]>,
    /// This node's index.
    pub(crate) own: usize,
    /// Each member's packets.
    pub(crate) streams: Vec<Stream>,
    /// For each member, the number of this node's packets that it has acknowledged.
    pub(crate) acked: Vec<u64>,
    /// For each member, the number of its packets that this node has acknowledged. At this node's
    /// own index, the stable packet number that it last announced.
    pub(crate) acknowledged: Vec<u64>,
    /// For each member, the packet loss that it last reported.
    pub(crate) loss_percent: Vec<u8>,
    /// This node's last uniform packet.
    pub(crate) uniform: u64,
    /// The packet whose round trip to all members is being measured, and its send time.
    pub(crate) timed: Option<(u64, Instant)>,
    /// The member that holds up the others, and for how many heartbeats it has done so.
    slowest: (usize, u64),
    /// For each member, a count of its packets received, and the repair requests repeated since
    /// that count changed.
    asked: Vec<(u64, u32)>,
    /// For each member, the last packet that this node has ordered as the sequencer.
    ordered: Vec<u64>,
    /// For each member, the last causal packet delivered, and whether this node's next causal
    /// packet must list it.
    causes: Vec<(u64, bool)>,
    /// The last packet of the sequencer whose ranges were read.
    read: u64,
    /// The ranges that come next in the total order.
    agreed: VecDeque<Range>,
    /// The number of total-order packets that were delivered.
    total_count: u64,
    /// For each member, the last total-order packet delivered.
    last_total: Vec<u64>,
}

/// The next packets in total order are those of one member, up to a number.
#[derive(Clone, Copy, Hash, Debug)]
struct Range {
    of: usize,
    through: u64,
    /// The sequencer's packet that announced this range.
    announced_in: u64,
}

impl Group {
    /// Begins a view. `last` is the previous view, if there is one.
    pub(crate) fn new(id: ViewId, members: Arc<[Member]>, own: usize, last: Option<&Self>) -> Self {
        assert!(own < members.len(), "a node installs only a view that contains it");
        let delivered = |member: &Member| {
            let last = last?;
            let index = last.members.binary_search(member).ok()?;
            Some(last.streams[index].delivered())
        };
        let streams = members.iter().map(|member| Stream::after(delivered(member).unwrap_or(0)));
        let streams: Vec<_> = streams.collect();
        let count = members.len();
        Self {
            id,
            members,
            own,
            streams,
            acked: alloc::vec![0; count],
            acknowledged: alloc::vec![0; count],
            loss_percent: alloc::vec![0; count],
            uniform: 0,
            timed: None,
            slowest: (own, 0),
            asked: alloc::vec![(0, 0); count],
            ordered: alloc::vec![0; count],
            causes: alloc::vec![(0, false); count],
            read: 0,
            agreed: VecDeque::new(),
            total_count: 0,
            last_total: alloc::vec![0; count],
        }
    }

    /// A member's index in the view.
    pub(crate) fn index(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&node, |member| member.node).ok()
    }

    /// The indexes of all other members.
    pub(crate) fn others(&self) -> impl Iterator<Item = usize> + use<> {
        let own = self.own;
        (0..self.members.len()).filter(move |index| *index != own)
    }

    /// Whether this node is the sequencer, which also represents the group to nodes outside it.
    pub(crate) fn is_first(&self) -> bool {
        self.own == SEQUENCER
    }

    /// This node's own stream.
    pub(crate) fn mine(&mut self) -> &mut Stream {
        &mut self.streams[self.own]
    }

    /// The number of this node's last packet.
    pub(crate) fn sent(&self) -> u64 {
        self.streams[self.own].have()
    }

    /// For each member, the number of its packets received without a gap.
    pub(crate) fn have(&self) -> Vec<u64> {
        self.streams.iter().map(Stream::have).collect()
    }

    /// Appends a packet to this node's own stream.
    pub(crate) fn append(&mut self, packet: Arc<Packet>) {
        if packet.uniform {
            self.uniform = packet.number;
        }
        let bounds = Bounds { window: u64::MAX / 4, gaps: 0 };
        let taken = self.mine().take(packet, bounds, Instant::START);
        debug_assert_eq!(taken, Taken::New, "a node's own packets are consecutive");
    }

    /// Counts a repair request for a member's packets. Returns the number of repeats without
    /// progress.
    pub(crate) fn turn(&mut self, of: usize) -> u32 {
        let have = self.streams[of].have();
        let (had, turn) = self.asked[of];
        let turn = if had == have { turn + 1 } else { 0 };
        self.asked[of] = (have, turn);
        turn
    }

    /// Counts a heartbeat. Returns the slowest member's index and its lag in packets, once it has
    /// held up the others for exactly `heartbeats`.
    pub(crate) fn hold_up(&mut self, window_packets: u64, heartbeats: u64) -> Option<(usize, u64)> {
        let sent = self.sent();
        let others = self.acked.iter().enumerate().filter(|(index, _)| *index != self.own);
        let (slowest, acked) = others.clone().min_by_key(|(_, acked)| **acked)?;
        let rest = others.filter(|(index, _)| *index != slowest).map(|(_, acked)| *acked).min();
        let is_behind = rest.unwrap_or(sent) >= acked + window_packets / 2;
        let is_waited_for = is_behind && sent >= acked + window_packets * 3 / 4;
        let waited = if self.slowest.0 == slowest { self.slowest.1 } else { 0 };
        self.slowest = (slowest, if is_waited_for { waited + 1 } else { 0 });
        (self.slowest.1 == heartbeats.max(1)).then_some((slowest, sent - acked))
    }

    /// Sets this node's stable packet number to the lowest acknowledgement.
    pub(crate) fn settle(&mut self) {
        let sent = self.sent();
        let others = self.acked.iter().enumerate().filter(|(index, _)| *index != self.own);
        self.streams[self.own].stable = others.map(|(_, acked)| *acked).min().unwrap_or(sent);
    }

    /// On the sequencer, orders the newly received packets of the other members. Returns the ranges
    /// to announce, and whether they contain a uniform message.
    pub(crate) fn put_in_order(&mut self) -> (Vec<(u8, u64)>, bool) {
        let (mut ranges, mut is_uniform) = (Vec::new(), false);
        if self.own != SEQUENCER {
            return (ranges, is_uniform);
        }
        for (index, stream) in self.streams.iter_mut().enumerate().skip(1) {
            if stream.ordered > self.ordered[index] {
                self.ordered[index] = stream.ordered;
                ranges.push((index as u8, stream.ordered));
                is_uniform |= core::mem::take(&mut stream.awaits_order);
            }
        }
        (ranges, is_uniform)
    }

    /// Whether all members have the causal messages that this node has delivered. Only then can a
    /// message that depends on them be uniform.
    pub(crate) fn is_past_stable(&self) -> bool {
        self.others().all(|index| self.causes[index].0 <= self.streams[index].stable)
    }

    /// The causes of this node's next packet; see [`Packet::causes`].
    pub(crate) fn take_causes(&mut self, order: Order) -> Vec<(u8, u64)> {
        match order {
            Order::Unordered | Order::Fifo => return Vec::new(),
            Order::Total => return alloc::vec![(SEQUENCER as u8, self.total_count)],
            Order::Causal => {}
        }
        let causes = self.causes.iter_mut().enumerate().filter(|(_, (_, is_new))| *is_new);
        let causes = causes.map(|(index, (number, is_new))| {
            *is_new = false;
            (index as u8, *number)
        });
        causes.collect()
    }

    /// Delivers all deliverable messages. `is_last` means that the view ends and no more packets
    /// will arrive.
    pub(crate) fn deliver<R: Rules>(&mut self, rules: R, is_last: bool, out: &mut Vec<Event>) {
        let waits = !is_last && rules.uniform_waits_for_all();
        for (stream, member) in self.streams.iter_mut().zip(&*self.members) {
            stream.deliver_ahead(is_last, member.node, out);
            for order in [Order::Unordered, Order::Fifo] {
                let stable = if waits { stream.stable } else { u64::MAX };
                while stream
                    .next(order)
                    .is_some_and(|packet| !packet.uniform || packet.number <= stable)
                {
                    stream.deliver(order, member.node, out);
                }
            }
        }
        while self.deliver_causal(rules, waits, out) {}
        self.read_ranges(is_last);
        self.deliver_total(rules, waits, is_last, out);
        self.streams.iter_mut().for_each(Stream::forget);
    }

    /// Delivers the causal packets whose causes are delivered. Returns whether there were any.
    fn deliver_causal<R: Rules>(&mut self, rules: R, waits: bool, out: &mut Vec<Event>) -> bool {
        let mut has_moved = false;
        for index in 0..self.streams.len() {
            while let Some(packet) = self.streams[index].next(Order::Causal).cloned() {
                let Packet { number, uniform, causes, .. } = &*packet;
                let is_caused = causes.iter().all(|(of, number)| {
                    self.streams.get(usize::from(*of)).is_none_or(|of| of.has_caused(*number))
                });
                if !is_caused && rules.causes_come_first()
                    || *uniform && waits && *number > self.streams[index].stable
                {
                    break;
                }
                self.streams[index].deliver(Order::Causal, self.members[index].node, out);
                self.causes[index] = (*number, index != self.own);
                has_moved = true;
            }
        }
        has_moved
    }

    /// Reads the ranges in the sequencer's new packets. Its own messages are ordered by their
    /// position in its stream.
    fn read_ranges(&mut self, is_last: bool) {
        let sequencer = &self.streams[SEQUENCER];
        while self.read < sequencer.have() {
            self.read += 1;
            let Some(packet) = sequencer.get(self.read) else { continue };
            let announced_in = self.read;
            let ranges = packet.ranges.iter().map(|(of, through)| (usize::from(*of), *through));
            let own = (packet.order == Order::Total).then_some((SEQUENCER, announced_in));
            let ranges = ranges.filter(|(of, _)| *of < self.streams.len()).chain(own);
            self.agreed.extend(ranges.map(|(of, through)| Range { of, through, announced_in }));
        }
        if is_last {
            // Packets that the sequencer did not order follow in member order, which all members
            // compute alike.
            let rest =
                (0..self.streams.len()).map(|of| Range { of, through: u64::MAX, announced_in: 0 });
            self.agreed.extend(rest);
        }
    }

    /// Delivers in the agreed order. When the view ends, that order may have holes: packets or ranges that only members
    /// which are gone had. Behind the first hole, a packet is delivered only if all its causes lie before the hole.
    fn deliver_total<R: Rules>(
        &mut self,
        rules: R,
        waits: bool,
        is_last: bool,
        out: &mut Vec<Event>,
    ) {
        let mut count_at_hole = None;
        while let Some(Range { of, through, announced_in }) = self.agreed.front().copied() {
            if announced_in == 0 {
                count_at_hole.get_or_insert(self.total_count);
            }
            while let Some(packet) = self.streams[of].next(Order::Total)
                && packet.number <= through
            {
                let (number, uniform) = (packet.number, packet.uniform);
                let causes = packet.causes.first().map_or(0, |(_, count)| *count);
                if count_at_hole.is_some_and(|count| causes > count) && rules.total_keeps_causes() {
                    break;
                }
                if uniform && waits && !self.is_stable_through(of, number, announced_in) {
                    return;
                }
                self.streams[of].deliver(Order::Total, self.members[of].node, out);
                self.total_count += 1;
                self.last_total[of] = number;
            }
            if self.streams[of].have() < through {
                if !is_last {
                    return; // The order came before its messages.
                }
                count_at_hole.get_or_insert(self.total_count);
            }
            self.agreed.pop_front();
        }
    }

    /// Whether all members have a total-order packet, its range, and every packet before it in the total order.
    fn is_stable_through(&self, of: usize, number: u64, announced_in: u64) -> bool {
        number <= self.streams[of].stable
            && announced_in <= self.streams[SEQUENCER].stable
            && self
                .last_total
                .iter()
                .zip(&self.streams)
                .all(|(last, stream)| *last <= stream.stable)
    }
}
