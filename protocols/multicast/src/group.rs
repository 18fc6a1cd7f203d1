//! A view while it lasts: what each member said in it, and what of that may be delivered.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_engine::{Instant, NodeId};

use crate::stream::{Bounds, Stream, Taken};
use crate::{Event, Member, Order, Packet, Rules, ViewId};

/// The place of the member that orders.
const SEQUENCER: usize = 0;

/// A view, seen by one of its members.
#[derive(Clone, Hash)]
pub(crate) struct Group {
    pub(crate) id: ViewId,
    /// In the order of their ids.
    pub(crate) members: Arc<[Member]>,
    /// The place of this node.
    pub(crate) own: usize,
    /// By place.
    pub(crate) streams: Vec<Stream>,
    /// By place, how many packets of this node that member has.
    pub(crate) acked: Vec<u64>,
    /// By place, how many packets of that member this node has acknowledged; at its own, what it said that everybody has.
    pub(crate) told: Vec<u64>,
    /// By place, the loss that the member reported last.
    pub(crate) loss_percent: Vec<u8>,
    /// This node's last uniform packet.
    pub(crate) uniform: u64,
    /// A packet whose way to all and back is timed, and when it was sent.
    pub(crate) timed: Option<(u64, Instant)>,
    /// Who keeps the others waiting, and for how many heartbeats.
    slowest: (usize, u64),
    /// By place, how often this node has asked for that member's packets since it had this many.
    asked: Vec<(u64, u32)>,
    /// By place, how far the sequencer, if it is this node, has put that member's packets in order.
    ordered: Vec<u64>,
    /// By place, the last causal packet that was delivered, and whether this node's next one has to name it.
    causes: Vec<(u64, bool)>,
    /// The sequencer's packets are read up to this one.
    read: u64,
    /// What comes next in total order.
    agreed: VecDeque<Range>,
    /// The number of total-order packets that were delivered.
    total_count: u64,
    /// By place, the last total-order packet that was delivered.
    last_total: Vec<u64>,
}

/// The next packets in total order are those of one member, up to a number.
#[derive(Clone, Copy, Hash, Debug)]
struct Range {
    of: usize,
    through: u64,
    /// The sequencer's packet that says so.
    said_in: u64,
}

impl Group {
    /// A view that begins. It comes after another, if it is not a node's first.
    pub(crate) fn new(id: ViewId, members: Arc<[Member]>, own: usize, last: Option<&Self>) -> Self {
        let told = |member: &Member| {
            let last = last?;
            let place = last.members.binary_search(member).ok()?;
            Some(last.streams[place].told())
        };
        let streams = members.iter().map(|member| Stream::after(told(member).unwrap_or(0)));
        let streams: Vec<_> = streams.collect();
        let count = members.len();
        Self {
            id,
            members,
            own,
            streams,
            acked: alloc::vec![0; count],
            told: alloc::vec![0; count],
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

    /// The place of a member.
    pub(crate) fn place(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&node, |member| member.node).ok()
    }

    /// The places of all others.
    pub(crate) fn others(&self) -> impl Iterator<Item = usize> + use<> {
        let own = self.own;
        (0..self.members.len()).filter(move |place| *place != own)
    }

    /// Whether this node puts messages in order, and speaks for the group to those who are not in it.
    pub(crate) fn is_first(&self) -> bool {
        self.own == SEQUENCER
    }

    /// What this node said.
    pub(crate) fn mine(&mut self) -> &mut Stream {
        &mut self.streams[self.own]
    }

    /// The number of this node's last packet.
    pub(crate) fn sent(&self) -> u64 {
        self.streams[self.own].have()
    }

    /// By place, how many packets of that member are here.
    pub(crate) fn have(&self) -> Vec<u64> {
        self.streams.iter().map(Stream::have).collect()
    }

    /// This node says something more.
    pub(crate) fn append(&mut self, packet: Arc<Packet>) {
        if packet.uniform {
            self.uniform = packet.number;
        }
        let bounds = Bounds { window: u64::MAX / 4, gaps: 0 };
        let taken = self.mine().take(packet, bounds, Instant::START);
        debug_assert_eq!(taken, Taken::New, "its own packets follow each other");
    }

    /// Counts how often this node asks for the packets of a member in vain.
    pub(crate) fn turn(&mut self, of: usize) -> u32 {
        let have = self.streams[of].have();
        let (had, turn) = self.asked[of];
        let turn = if had == have { turn + 1 } else { 0 };
        self.asked[of] = (have, turn);
        turn
    }

    /// Who has kept the others waiting for just so many heartbeats, and how far it is behind.
    pub(crate) fn hold_up(&mut self, window_packets: u64, heartbeats: u64) -> Option<(usize, u64)> {
        let sent = self.sent();
        let others = self.acked.iter().enumerate().filter(|(place, _)| *place != self.own);
        let (slowest, acked) = others.clone().min_by_key(|(_, acked)| **acked)?;
        let rest = others.filter(|(place, _)| *place != slowest).map(|(_, acked)| *acked).min();
        let is_behind = rest.unwrap_or(sent) >= acked + window_packets / 2;
        let is_waited_for = is_behind && sent >= acked + window_packets * 3 / 4;
        let waited = if self.slowest.0 == slowest { self.slowest.1 } else { 0 };
        self.slowest = (slowest, if is_waited_for { waited + 1 } else { 0 });
        (self.slowest.1 == heartbeats.max(1)).then_some((slowest, sent - acked))
    }

    /// Everybody has what the slowest has.
    pub(crate) fn settle(&mut self) {
        let sent = self.sent();
        let others = self.acked.iter().enumerate().filter(|(place, _)| *place != self.own);
        self.streams[self.own].stable = others.map(|(_, acked)| *acked).min().unwrap_or(sent);
    }

    /// What the sequencer says next: how far each other member's messages are in order now, and whether a uniform one
    /// is among them.
    pub(crate) fn put_in_order(&mut self) -> (Vec<(u8, u64)>, bool) {
        let (mut ranges, mut is_uniform) = (Vec::new(), false);
        if self.own != SEQUENCER {
            return (ranges, is_uniform);
        }
        for (place, stream) in self.streams.iter_mut().enumerate().skip(1) {
            if stream.ordered > self.ordered[place] {
                self.ordered[place] = stream.ordered;
                ranges.push((place as u8, stream.ordered));
                is_uniform |= core::mem::take(&mut stream.awaits_order);
            }
        }
        (ranges, is_uniform)
    }

    /// Whether everybody has the causal messages that this node has delivered: what rests on them can be uniform then.
    pub(crate) fn is_past_stable(&self) -> bool {
        self.others().all(|place| self.causes[place].0 <= self.streams[place].stable)
    }

    /// The causes of this node's next packet; see [`Packet::causes`].
    pub(crate) fn take_causes(&mut self, order: Order) -> Vec<(u8, u64)> {
        match order {
            Order::Unordered | Order::Fifo => return Vec::new(),
            Order::Total => return alloc::vec![(SEQUENCER as u8, self.total_count)],
            Order::Causal => {}
        }
        let causes = self.causes.iter_mut().enumerate().filter(|(_, (_, is_new))| *is_new);
        let causes = causes.map(|(place, (number, is_new))| {
            *is_new = false;
            (place as u8, *number)
        });
        causes.collect()
    }

    /// Delivers what may be delivered. When the view ends, what is here is all that there will be.
    pub(crate) fn deliver<R: Rules>(&mut self, rules: R, is_last: bool, out: &mut Vec<Event>) {
        let waits = !is_last && rules.uniform_waits_for_all();
        for (stream, member) in self.streams.iter_mut().zip(&*self.members) {
            stream.deliver_ahead(is_last, member.node, out);
            for order in [Order::Unordered, Order::Fifo] {
                let stable = if waits { stream.stable } else { u64::MAX };
                while stream.next(order).is_some_and(|it| !it.uniform || it.number <= stable) {
                    stream.deliver(order, member.node, out);
                }
            }
        }
        while self.deliver_causal(rules, waits, out) {}
        self.read_ranges(is_last);
        self.deliver_total(rules, waits, is_last, out);
        self.streams.iter_mut().for_each(Stream::forget);
    }

    /// Delivers what has all of its causes; whether there was any.
    fn deliver_causal<R: Rules>(&mut self, rules: R, waits: bool, out: &mut Vec<Event>) -> bool {
        let mut has_moved = false;
        for place in 0..self.streams.len() {
            while let Some(packet) = self.streams[place].next(Order::Causal).cloned() {
                let Packet { number, uniform, causes, .. } = &*packet;
                let is_caused = causes.iter().all(|(of, number)| {
                    self.streams.get(usize::from(*of)).is_none_or(|of| of.has_caused(*number))
                });
                if !is_caused && rules.causes_come_first()
                    || *uniform && waits && *number > self.streams[place].stable
                {
                    break;
                }
                self.streams[place].deliver(Order::Causal, self.members[place].node, out);
                self.causes[place] = (*number, place != self.own);
                has_moved = true;
            }
        }
        has_moved
    }

    /// Reads what the sequencer says. Its own messages are in order where they stand.
    fn read_ranges(&mut self, is_last: bool) {
        let sequencer = &self.streams[SEQUENCER];
        while self.read < sequencer.have() {
            self.read += 1;
            let Some(packet) = sequencer.get(self.read) else { continue };
            let said_in = self.read;
            let ranges = packet.ranges.iter().map(|(of, through)| (usize::from(*of), *through));
            let own = (packet.order == Order::Total).then_some((SEQUENCER, said_in));
            let ranges = ranges.filter(|(of, _)| *of < self.streams.len()).chain(own);
            self.agreed.extend(ranges.map(|(of, through)| Range { of, through, said_in }));
        }
        if is_last {
            // What the sequencer did not come to is in order of the members, as everybody can see.
            let rest =
                (0..self.streams.len()).map(|of| Range { of, through: u64::MAX, said_in: 0 });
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
        while let Some(Range { of, through, said_in }) = self.agreed.front().copied() {
            if said_in == 0 {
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
                if uniform && waits && !self.is_stable_through(of, number, said_in) {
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
    fn is_stable_through(&self, of: usize, number: u64, said_in: u64) -> bool {
        number <= self.streams[of].stable
            && said_in <= self.streams[SEQUENCER].stable
            && self
                .last_total
                .iter()
                .zip(&self.streams)
                .all(|(last, stream)| *last <= stream.stable)
    }
}
