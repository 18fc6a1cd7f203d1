//! The sender's decisions, as a pure state machine without sockets, files or a clock.
//!
//! The transfer proceeds by sections. The sender asks all receivers which blocks of a section they
//! lack, sends each such block once for all, and asks again until none is missing. Several sections
//! are in flight at a time, which hides the round trips. A receiver that joins late or resumes a
//! transfer is asked like any other.
//!
//! The slowest receiver sets the pace: the blocks in flight must fit its buffer. A briefly silent
//! receiver delays no other, and gets the missed blocks later. One that stays silent is dropped
//! from the transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::bits::Bits;
use super::congestion::Congestion;
use super::list::Layout;
use super::message::{BlockCounts, FromReceiver, FromSender, SECTION, is_same_folder};

/// Maximum number of sections in flight.
const MAX_OPEN_SECTIONS: usize = 16;

/// The silence after which the sender stops waiting for a receiver.
const STALL_TIMEOUT: Duration = Duration::from_millis(300);

/// Maximum silence of an unfinished receiver before it is sent a keepalive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(50);

/// Under high loss, a round of at most this many blocks is sent in several copies.
const FEW: usize = 64;

/// Number of blocks per loss sample.
const SAMPLE_BLOCKS: u64 = 256;

/// The state of a sender.
pub(crate) struct Sender {
    layout: Layout,
    timeout: Duration,
    pub(crate) receivers: BTreeMap<u64, Receiver>,
    /// Receivers whose place was taken by a later process with the same folder.
    replaced: BTreeSet<u64>,
    open: BTreeMap<u32, Section>,
    /// Every active receiver has all sections before this one.
    settled: u32,
    /// Number of active receivers.
    active_count: usize,
    /// Number of blocks sent.
    pub(crate) stamp: u64,
    congestion: Congestion,
}

/// The sender's record of one receiver.
#[derive(Clone, Debug)]
pub(crate) struct Receiver {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    /// Whether IP multicast reaches the receiver. If not, it gets unicast copies.
    pub(crate) gets_multicast: bool,
    pub(crate) joined_at: Duration,
    last_seen: Duration,
    keepalive_at: Duration,
    room: u64,
    counts: BlockCounts,
    /// The block counts at the last loss sample.
    sampled: Option<BlockCounts>,
    /// The sections that the receiver has completely.
    has: Bits,
    /// Number of blocks that the receiver reported missing after they had been sent.
    pub(crate) missed: u64,
    pub(crate) end: Option<(Duration, End)>,
}

impl Receiver {
    /// Whether the receiver is active: unfinished, and not stalled.
    fn is_active(&self, now: Duration) -> bool {
        self.end.is_none() && now <= self.last_seen + STALL_TIMEOUT
    }
}

/// The outcome for a receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// The receiver finished, possibly with failed files.
    Done { whole: u32, failed: u32, why: String },
    /// The receiver timed out.
    Lost,
}

/// A section in flight.
struct Section {
    /// Number of rounds in which the section was sent.
    round: u32,
    /// The blocks still to send in this round.
    todo: Bits,
    next: usize,
    /// Extra copies of this round's blocks. A few blocks cost less than another round.
    again: Vec<Bits>,
    /// The missing blocks, according to the replies so far.
    lacking: Bits,
    answered: BTreeSet<u64>,
    /// The time of the last query, and the number of queries in this round.
    queried: Option<(Duration, u32)>,
}

impl Section {
    fn is_being_sent(&self) -> bool {
        self.todo.count() > 0 || !self.again.is_empty()
    }
}

/// An outgoing message and its receiver's id. `None` means all receivers.
pub(crate) type Outgoing = (Option<u64>, FromSender);

impl Sender {
    pub(crate) fn new(layout: Layout, timeout: Duration, is_local: bool) -> Self {
        let (receivers, open) = (BTreeMap::new(), BTreeMap::new());
        let congestion = Congestion::new(is_local);
        let replaced = BTreeSet::new();
        Self {
            layout,
            timeout,
            receivers,
            replaced,
            open,
            settled: 0,
            active_count: 0,
            stamp: 0,
            congestion,
        }
    }

    /// The active receivers: unfinished, and not stalled.
    fn active(&self, now: Duration) -> impl Iterator<Item = (&u64, &Receiver)> {
        self.receivers.iter().filter(move |(_, receiver)| receiver.is_active(now))
    }

    /// Whether at least one receiver joined and all have ended.
    pub(crate) fn is_done(&self) -> bool {
        !self.receivers.is_empty() && self.receivers.values().all(|receiver| receiver.end.is_some())
    }

    /// The share of the transfer that a receiver has confirmed, in thousandths.
    pub(crate) fn progress(&self, receiver: &Receiver) -> u64 {
        match receiver.end {
            Some((_, End::Done { .. })) => 1_000,
            _ => receiver.has.count() as u64 * 1_000 / u64::from(self.layout.sections().max(1)),
        }
    }

    /// Handles a message from a receiver.
    pub(crate) fn on_message(
        &mut self,
        now: Duration,
        from: SocketAddr,
        id: u64,
        counts: BlockCounts,
        content: FromReceiver,
    ) {
        if let FromReceiver::Join { name, room, gets_multicast } = &content {
            self.join(now, from, id, name.clone(), u64::from(*room), *gets_multicast);
        }
        let stamp = self.stamp;
        let Some(receiver) = self.receivers.get_mut(&id) else { return };
        if !receiver.is_active(now) && !matches!(receiver.end, Some((_, End::Done { .. }))) {
            // A stalled or lost receiver is back and needs the remaining sections.
            (receiver.end, self.settled) = (None, 0);
        }
        receiver.last_seen = now;
        if counts.sent > receiver.counts.sent && counts.sent <= stamp {
            receiver.counts = counts;
            let sampled = *receiver.sampled.get_or_insert(counts);
            let sent = counts.sent - sampled.sent;
            if sent >= SAMPLE_BLOCKS {
                receiver.sampled = Some(counts);
                let arrived = counts.arrived.saturating_sub(sampled.arrived);
                self.congestion.lost(now, sent.saturating_sub(arrived), sent);
            }
        }
        match content {
            FromReceiver::Join { .. } | FromReceiver::Progress => {}
            FromReceiver::Done { whole, failed, why } => {
                receiver.end.get_or_insert((now, End::Done { whole, failed, why }));
                self.settle_all(now);
            }
            FromReceiver::Lack { section, round, missing } => {
                self.answer(now, id, section, round, &missing);
            }
        }
    }

    fn join(
        &mut self,
        now: Duration,
        address: SocketAddr,
        id: u64,
        name: String,
        room: u64,
        gets_multicast: bool,
    ) {
        // A replaced receiver that sends again shares the folder with its successor. Both are
        // served then.
        if !self.receivers.contains_key(&id) && !self.replaced.contains(&id) {
            self.remove_predecessors(id, address);
        }
        let sections = self.layout.sections() as usize;
        let (stamp, settled) = (self.stamp, &mut self.settled);
        let receiver = self.receivers.entry(id).or_insert_with(|| {
            *settled = 0;
            Receiver {
                name,
                address,
                gets_multicast,
                joined_at: now,
                last_seen: now,
                keepalive_at: now,
                room: room.max(1),
                counts: BlockCounts { sent: stamp, arrived: 0 },
                sampled: None,
                has: Bits::none(sections),
                missed: 0,
                end: None,
            }
        });
        (receiver.address, receiver.gets_multicast) = (address, gets_multicast);
    }

    /// Forgets the earlier processes of a restarted receiver: the result for its folder is that of the new process.
    fn remove_predecessors(&mut self, id: u64, address: SocketAddr) {
        self.receivers.retain(|other, receiver| {
            let is_replaced = is_same_folder(*other, id) && receiver.address.ip() == address.ip();
            if is_replaced {
                self.replaced.insert(*other);
            }
            !is_replaced
        });
    }

    fn answer(&mut self, now: Duration, id: u64, number: u32, round: u32, missing: &[u8]) {
        let Some(section) = self.open.get_mut(&number).filter(|open| open.round == round) else {
            return;
        };
        let Some(receiver) = self.receivers.get_mut(&id) else { return };
        if !section.answered.insert(id) {
            return;
        }
        if let Some((at, 1)) = section.queried {
            self.congestion.answered_after(now.saturating_sub(at));
        }
        let missing = Bits::from_bytes(missing, self.layout.blocks_of(number).len());
        if missing.count() == 0 {
            receiver.has.put(number as usize);
        } else if round > 0 {
            receiver.missed += missing.count() as u64;
        }
        section.lacking.unite(&missing);
        self.settle(now, number);
    }

    /// Once all active receivers have replied, closes the section or begins a round with its
    /// missing blocks.
    fn settle(&mut self, now: Duration, number: u32) {
        let Some(section) = self.open.get(&number) else { return };
        let waits = |(id, receiver): (&u64, &Receiver)| {
            !receiver.has.has(number as usize) && !section.answered.contains(id)
        };
        if section.is_being_sent() || section.queried.is_none() || self.active(now).any(waits) {
            return;
        }
        let section = self.open.get_mut(&number).expect("it is open");
        if section.lacking.count() == 0 {
            self.open.remove(&number);
            return;
        }
        let none = Bits::none(section.lacking.bound());
        section.todo = std::mem::replace(&mut section.lacking, none);
        let copies = if section.todo.count() <= FEW { self.congestion.copies() - 1 } else { 0 };
        section.again = vec![section.todo.clone(); copies];
        section.answered.clear();
        (section.round, section.next, section.queried) = (section.round + 1, 0, None);
    }

    fn settle_all(&mut self, now: Duration) {
        let open: Vec<_> = self.open.keys().copied().collect();
        open.into_iter().for_each(|number| self.settle(now, number));
    }

    /// Returns the queries and keepalives that are due.
    pub(crate) fn due_messages(&mut self, now: Duration) -> Vec<Outgoing> {
        let mut messages = Vec::new();
        self.give_up(now);
        self.open_more(now);
        let wait = self.congestion.wait();
        for (number, section) in &mut self.open {
            if section.is_being_sent() {
                continue;
            }
            let ask = || FromSender::Query { section: *number, round: section.round };
            match &mut section.queried {
                None => {
                    section.queried = Some((now, 1));
                    messages.extend((0..self.congestion.copies()).map(|_| (None, ask())));
                }
                Some((at, times)) if now >= *at + wait * (1 << (*times - 1).min(2)) => {
                    (*at, *times) = (now, *times + 1);
                    let silent = self.receivers.iter().filter(|(id, receiver)| {
                        receiver.end.is_none()
                            && !receiver.has.has(*number as usize)
                            && !section.answered.contains(id)
                    });
                    messages.extend(silent.map(|(id, _)| (Some(*id), ask())));
                }
                Some(_) => {}
            }
        }
        for (id, receiver) in &mut self.receivers {
            let last = receiver.last_seen.max(receiver.keepalive_at);
            if receiver.end.is_none() && now >= last + KEEPALIVE_INTERVAL.min(wait) {
                receiver.keepalive_at = now;
                messages.push((Some(*id), FromSender::Keepalive));
            }
        }
        messages
    }

    /// Stops waiting for stalled receivers, and marks those that timed out as lost.
    fn give_up(&mut self, now: Duration) {
        for receiver in self.receivers.values_mut() {
            if receiver.end.is_none() && now > receiver.last_seen + self.timeout {
                receiver.end = Some((now, End::Lost));
            }
        }
        let active_count = self.active(now).count();
        if std::mem::replace(&mut self.active_count, active_count) > active_count {
            self.settle_all(now);
        }
    }

    /// Opens sections that some receiver lacks. The file list goes first, because receivers need it
    /// to store file blocks.
    fn open_more(&mut self, now: Duration) {
        if self.active_count == 0 {
            return;
        }
        let have = |sender: &Self, number: u32| {
            sender.active(now).all(|(_, receiver)| receiver.has.has(number as usize))
        };
        while self.settled < self.layout.sections() && have(self, self.settled) {
            self.settled += 1;
        }
        let end = match self.settled < self.layout.list_sections() {
            true => self.layout.list_sections(),
            false => self.layout.sections(),
        };
        for number in self.settled..end {
            if self.open.len() >= MAX_OPEN_SECTIONS {
                return;
            }
            if !self.open.contains_key(&number) && !have(self, number) {
                let bound = self.layout.blocks_of(number).len();
                self.open.insert(
                    number,
                    Section {
                        round: 0,
                        todo: Bits::none(bound),
                        next: 0,
                        again: Vec::new(),
                        lacking: Bits::none(bound),
                        answered: BTreeSet::new(),
                        queried: None,
                    },
                );
            }
        }
    }

    /// The number of blocks that flow control allows now.
    fn room(&self, now: Duration) -> u64 {
        let room = |receiver: &Receiver| {
            let under_way = self.stamp - receiver.counts.sent;
            receiver.room.min(self.congestion.window()).saturating_sub(under_way)
        };
        self.active(now).map(|(_, receiver)| room(receiver)).min().unwrap_or(0)
    }

    /// Returns up to `most` blocks to send now, and counts them as sent.
    pub(crate) fn take(&mut self, now: Duration, most: usize) -> Vec<u32> {
        let most = self.room(now).min(most as u64) as usize;
        let mut blocks = Vec::with_capacity(most);
        for (number, section) in &mut self.open {
            while blocks.len() < most {
                if let Some(block) = section.todo.take_from(section.next) {
                    section.next = block + 1;
                    blocks.push(number * SECTION as u32 + block as u32);
                } else if let Some(again) = section.again.pop() {
                    (section.todo, section.next) = (again, 0);
                } else {
                    break;
                }
            }
        }
        self.stamp += blocks.len() as u64;
        blocks
    }

    /// The time to sleep when idle, unless a datagram arrives.
    pub(crate) fn rest(&self) -> Duration {
        self.congestion.wait().min(KEEPALIVE_INTERVAL) / 2
    }
}
