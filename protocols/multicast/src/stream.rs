//! One member's packets in a view, from the oldest that some member may still need.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_engine::{Instant, NodeId};

use crate::packet::split;
use crate::repair::RepairWindow;
use crate::{Event, Framing, Order, Packet, Runs};

/// The packets of one member, as far as this node knows them.
#[derive(Clone)]
pub(crate) struct Stream {
    /// The number of the first slot.
    front: u64,
    slots: VecDeque<Slot>,
    /// All packets up to this number have been received.
    have: u64,
    /// Number of runs of received packets beyond a gap.
    islands: usize,
    /// All members have the packets up to this number.
    pub(crate) stable: u64,
    /// The last total-order packet up to `have`.
    pub(crate) ordered: u64,
    /// Whether the sender awaits an immediate acknowledgement.
    pub(crate) is_urgent: bool,
    /// Whether a uniform message waits for its place in the total order.
    pub(crate) awaits_order: bool,
    lanes: [Lane; Order::ALL.len()],
    /// Undelivered packets that need not wait for earlier ones.
    ahead: Vec<Arc<Packet>>,
    /// The number of the last message that was delivered.
    delivered: u64,
}

#[derive(Clone)]
enum Slot {
    /// Requested `asked` times, last at `at`. If `asked` is 0, the first request is due at `at`.
    Missing { at: Instant, asked: u32 },
    /// Received. Last retransmitted at `at`, to the members whose bits are set in `to`.
    Here { packet: Arc<Packet>, at: Instant, to: u32 },
    /// Permanently lost: no remaining member has the packet.
    Void,
}

/// The delivery progress of one order.
#[derive(Clone)]
struct Lane {
    /// The sequence number of the next packet to examine.
    next: u64,
    /// The fragments so far of a fragmented message.
    pieces: Vec<u8>,
}

/// Limits on the packets that a stream accepts.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    /// Maximum number of packets beyond those received without a gap.
    pub(crate) window: u64,
    /// Number of further gaps allowed.
    pub(crate) gaps: usize,
}

/// The outcome of offering a packet to a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Taken {
    New,
    Known,
    /// The stream has no room for the packet yet.
    Refused,
}

/// The recipients of a retransmission: one member by index, or all.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Again {
    To(u8),
    ToAll,
}

impl Stream {
    /// Creates the stream of a member whose messages up to number `delivered` were delivered in earlier
    /// views.
    pub(crate) fn after(delivered: u64) -> Self {
        Self {
            delivered,
            front: 1,
            slots: VecDeque::new(),
            have: 0,
            islands: 0,
            stable: 0,
            ordered: 0,
            is_urgent: false,
            awaits_order: false,
            lanes: [(); Order::ALL.len()].map(|()| Lane { next: 1, pieces: Vec::new() }),
            ahead: Vec::new(),
        }
    }

    /// The number of the last message that was delivered.
    pub(crate) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// The sequence number up to which all packets have been received.
    pub(crate) fn have(&self) -> u64 {
        self.have
    }

    /// The number of the last packet known to exist.
    pub(crate) fn end(&self) -> u64 {
        self.front + self.slots.len() as u64 - 1
    }

    fn slot(&self, number: u64) -> Option<&Slot> {
        self.slots.get(usize::try_from(number.checked_sub(self.front)?).ok()?)
    }

    fn slot_mut(&mut self, number: u64) -> Option<&mut Slot> {
        self.slots.get_mut(usize::try_from(number.checked_sub(self.front)?).ok()?)
    }

    /// Returns a stored packet.
    pub(crate) fn get(&self, number: u64) -> Option<&Arc<Packet>> {
        match self.slot(number)? {
            Slot::Here { packet, .. } => Some(packet),
            Slot::Missing { .. } | Slot::Void => None,
        }
    }

    fn is_here(&self, number: u64) -> bool {
        matches!(self.slot(number), Some(Slot::Here { .. }))
    }

    /// Whether a packet is known to exist and has not been received.
    pub(crate) fn misses(&self, number: u64) -> bool {
        matches!(self.slot(number), Some(Slot::Missing { .. }))
    }

    /// Whether this node has every packet that can still be obtained.
    pub(crate) fn is_whole(&self) -> bool {
        !(self.have + 1..=self.end()).any(|number| self.misses(number))
    }

    /// Records that packets up to `end` exist, limited to the window. Missing ones are due for a
    /// request at `at`.
    pub(crate) fn reveal(&mut self, end: u64, window: u64, at: Instant) {
        self.extend(end.min(self.reach(window)), at);
    }

    /// The highest acceptable packet number: one window beyond those received without a gap, and
    /// two beyond those discarded. The latter covers packets that others have delivered and this
    /// node has not; see `send`.
    fn reach(&self, window: u64) -> u64 {
        self.have.saturating_add(window).min(self.front.saturating_add(2 * window - 1))
    }

    fn extend(&mut self, end: u64, at: Instant) {
        while self.end() < end {
            self.slots.push_back(Slot::Missing { at, asked: 0 });
        }
    }

    /// Stores a packet. Missing packets before it are due for a request at `at`.
    pub(crate) fn take(&mut self, packet: Arc<Packet>, bounds: Bounds, at: Instant) -> Taken {
        let number = packet.number;
        if number < self.front || self.is_here(number) {
            return Taken::Known;
        }
        if number > self.end().max(self.reach(bounds.window)) {
            return Taken::Refused;
        }
        let follows = number == self.have + 1;
        let joins = !follows && self.is_here(number - 1);
        let meets = self.is_here(number + 1);
        let gap_opens = !follows && !joins && !meets;
        if gap_opens && bounds.gaps == 0 || matches!(self.slot(number), Some(Slot::Void)) {
            return Taken::Refused;
        }
        self.reveal(number, bounds.window, at);
        self.hurry(number, at);
        self.islands += 1;
        self.islands -= usize::from(follows) + usize::from(joins) + usize::from(meets);
        if packet.goes_ahead() && !packet.content.is_empty() {
            self.ahead.push(packet.clone());
        }
        if let Some(slot) = self.slot_mut(number) {
            *slot = Slot::Here { packet, at: Instant::START, to: 0 };
        }
        self.go_on();
        Taken::New
    }

    /// Moves up the requests for the missing packets just before `number`. They are lost rather
    /// than in flight.
    fn hurry(&mut self, number: u64, now: Instant) {
        let mut before = number - 1;
        while let Some(Slot::Missing { at, asked: 0 }) = self.slot_mut(before)
            && *at > now
        {
            *at = now;
            before -= 1;
        }
    }

    fn go_on(&mut self) {
        while let Some(Slot::Here { packet, .. }) = self.slot(self.have + 1) {
            let (is_ordered, is_uniform) = (packet.order == Order::Total, packet.uniform);
            self.have += 1;
            self.is_urgent |= is_uniform;
            if is_ordered {
                self.ordered = self.have;
                self.awaits_order |= is_uniform;
            }
        }
    }

    /// Returns the packets due for a request, in at most `most` runs, and the time of the next
    /// check. Only the first missing packets are considered, as many as `window` allows.
    pub(crate) fn ask(
        &mut self,
        now: Instant,
        timeout: impl Fn(u32) -> Duration,
        most: usize,
        window: &mut RepairWindow,
    ) -> (Runs, Option<Instant>) {
        let (mut runs, mut soonest) = (Runs::after(self.have), None);
        let mut considered = 0;
        for number in self.have + 1..=self.end() {
            let Some(Slot::Missing { at, asked }) = self.slot_mut(number) else { continue };
            // The earliest gaps come first, because all later packets wait for them.
            if considered >= window.packets() {
                break;
            }
            considered += 1;

            let mut due = if *asked == 0 { *at } else { *at + timeout(*asked) };
            if due <= now {
                if runs.runs.len() >= most && runs.last() + 1 < number {
                    soonest = Some(now);
                    break;
                }
                if *asked > 0 {
                    window.shrink();
                }
                runs.push(number);
                (*at, *asked) = (now, *asked + 1);
                due = now + timeout(*asked);
            }
            soonest = Some(soonest.map_or(due, |soonest: Instant| soonest.min(due)));
        }
        (runs, soonest)
    }

    /// Postpones requests for packets that another member requested from all. The reply will reach
    /// this node too.
    pub(crate) fn others_asked(&mut self, missing: &Runs, now: Instant) {
        for number in self.have + 1..=self.end() {
            if let Some(Slot::Missing { at, asked }) = self.slot_mut(number)
                && missing.contains(number)
            {
                (*at, *asked) = (now, (*asked).max(1));
            }
        }
    }

    /// Returns a packet to retransmit, unless it was sent to the same recipients within the last
    /// round trip.
    pub(crate) fn again(
        &mut self,
        number: u64,
        to: Again,
        now: Instant,
        round_trip: Duration,
        only_once: bool,
    ) -> Option<Arc<Packet>> {
        let Some(Slot::Here { packet, at, to: answered }) = self.slot_mut(number) else {
            return None;
        };
        if now.since(*at) >= round_trip && !only_once {
            *answered = 0;
        }
        let bits = match to {
            Again::To(index) => 1 << index,
            Again::ToAll => u32::MAX,
        };
        if *answered & bits == bits {
            return None;
        }
        (*at, *answered) = (now, *answered | bits);
        Some(packet.clone())
    }

    /// Lists the received packets, for this node's flush.
    pub(crate) fn report(&self) -> Runs {
        let mut runs = Runs::after(self.have);
        let beyond = self.have + 1..=self.end();
        beyond.filter(|number| self.is_here(*number)).for_each(|number| runs.push(number));
        runs
    }

    /// Ends the view, given all members' `reports`. Missing packets that some member has are due
    /// for a request. The others will never arrive.
    pub(crate) fn close(&mut self, reports: &[&Runs], window: u64, now: Instant) {
        let end = reports.iter().map(|has| has.last()).max().unwrap_or(0);
        self.extend(end.min(self.have.saturating_add(window)), now);
        for number in self.have + 1..=self.end() {
            let is_there = reports.iter().any(|has| number <= has.after || has.contains(number));
            if let Some(slot) =
                self.slot_mut(number).filter(|slot| !matches!(slot, Slot::Here { .. }))
            {
                *slot = if is_there { Slot::Missing { at: now, asked: 0 } } else { Slot::Void };
            }
        }
    }

    /// The next undelivered packet of this order, if all earlier packets have been received.
    pub(crate) fn next(&mut self, order: Order) -> Option<&Arc<Packet>> {
        let mut next = self.lanes[order as usize].next.max(self.front);
        while let Some(Slot::Here { packet, .. }) = self.slot(next)
            && next <= self.have
            && (packet.order != order || packet.goes_ahead())
        {
            next += 1;
        }
        self.lanes[order as usize].next = next;
        match self.slot(next) {
            Some(Slot::Here { packet, .. }) if next <= self.have => Some(packet),
            _ => None,
        }
    }

    /// The received packets that are not delivered yet, in order.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = &Arc<Packet>> {
        let packets = (self.front..=self.end()).filter_map(|number| self.get(number));
        packets.filter(|packet| {
            !packet.goes_ahead() && packet.number >= self.lanes[packet.order as usize].next
        })
    }

    /// Whether the causal packet of this number is delivered.
    pub(crate) fn has_caused(&self, number: u64) -> bool {
        self.lanes[Order::Causal as usize].next > number
    }

    /// Delivers the next packet of this order.
    pub(crate) fn deliver(&mut self, order: Order, sender: NodeId, out: &mut Vec<Event>) {
        let Some(packet) = self.next(order).cloned() else { return };
        let lane = &mut self.lanes[order as usize];
        lane.next += 1;
        if matches!(packet.part, Framing::Piece | Framing::Last) {
            lane.pieces.extend_from_slice(&packet.content);
        }
        match packet.part {
            Framing::Several | Framing::One => {
                self.delivered = self.delivered.max(emit_messages(&packet, sender, out));
            }
            Framing::Piece => {}
            Framing::Last => {
                let payload = core::mem::take(&mut lane.pieces).into();
                self.delivered = self.delivered.max(packet.first);
                out.push(Event::Delivered { sender, number: packet.first, order, payload });
            }
        }
    }

    /// Delivers the packets that need not wait for earlier ones. When the view ends, also delivers
    /// uniform unordered packets beyond a gap.
    pub(crate) fn deliver_ahead(&mut self, is_last: bool, sender: NodeId, out: &mut Vec<Event>) {
        for packet in self.ahead.drain(..) {
            self.delivered = self.delivered.max(emit_messages(&packet, sender, out));
        }
        if !is_last || self.end() == self.have {
            return;
        }
        for slot in self.slots.iter().skip((self.have + 1 - self.front) as usize) {
            if let Slot::Here { packet, .. } = slot
                && matches!(packet.part, Framing::Several | Framing::One)
                && packet.order == Order::Unordered
                && packet.uniform
            {
                self.delivered = self.delivered.max(emit_messages(packet, sender, out));
            }
        }
    }

    /// Discards the packets that are stable and delivered locally.
    pub(crate) fn forget(&mut self) {
        while self.front <= self.stable && self.front <= self.have {
            let is_delivered = Order::ALL.into_iter().all(|order| {
                self.lanes[order as usize].next > self.front || {
                    self.next(order);
                    self.lanes[order as usize].next > self.front
                }
            });
            if !is_delivered {
                return;
            }
            self.slots.pop_front();
            self.front += 1;
        }
    }

    /// The number of gaps between received packets.
    pub(crate) fn gaps(&self) -> usize {
        self.islands
    }

    /// The number of packets that are stored or known to be missing.
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// At the end of a view, the number of the first message that may never be delivered, if any.
    pub(crate) fn lost_from(&mut self) -> Option<u64> {
        let waits = Order::ALL.into_iter().filter_map(|order| Some(self.next(order)?.first)).min();
        waits.or((self.end() > self.have).then_some(self.delivered + 1))
    }
}

impl Hash for Stream {
    /// Omits the times of requests and replies, which only affect when they are repeated.
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.front, self.have, self.stable, self.delivered).hash(hasher);
        self.report().hash(hasher);
        self.lanes.iter().for_each(|lane| lane.next.hash(hasher));
    }
}

/// Adds a `Delivered` event for each message in a packet. Returns the number of the last message.
fn emit_messages(packet: &Packet, sender: NodeId, out: &mut Vec<Event>) -> u64 {
    let Packet { first, order, content, .. } = packet;
    if packet.part == Framing::One {
        let payload = content.clone();
        out.push(Event::Delivered { sender, number: *first, order: *order, payload });
        return *first;
    }
    let mut next = *first;
    for payload in split(content.clone()) {
        out.push(Event::Delivered { sender, number: next, order: *order, payload });
        next = next.wrapping_add(1);
    }
    next.saturating_sub(1)
}
