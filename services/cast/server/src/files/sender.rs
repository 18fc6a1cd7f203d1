//! The sender's decisions, as a pure state machine without sockets, files or a clock.
//!
//! The transfer proceeds by sections. The sender asks all receivers which blocks of a section they
//! lack, sends each such block once for all, and asks again until none is missing. Where receivers
//! lack different blocks, it sends parity instead (see [`Repair`]). Several sections are in flight
//! at a time, which hides the round trips. A receiver that joins late or resumes a transfer is asked
//! like any other.
//!
//! The slowest receiver sets the pace: the blocks in flight must fit its buffer and its congestion
//! window. A receiver that is stalled or deaf (see [`Recipient`]) delays no other, and gets the
//! missed blocks later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::Without;

use super::bits::Bits;
use super::congestion::Congestion;
use super::list::Layout;
use super::message::{
    BlockCounts, FromReceiver, FromSender, PROGRESS_BLOCKS, SECTION, is_same_folder,
};
use super::parity::Piece;
use super::recipient::{End, KEEPALIVE_INTERVAL, Recipient};
use super::repair::{Repair, Request};
use super::rules::Rules;
use super::timing::Timing;

/// Maximum number of sections in flight.
const MAX_OPEN_SECTIONS: usize = 16;

/// Under high loss, a round of at most this many blocks is sent in several copies.
const FEW: usize = 64;

/// Number of reports that the sender wants per window, so that one lost report stops nothing.
const REPORTS_PER_WINDOW: u64 = 4;

/// The unused time that a sender behind a rate limiter makes up for. Timers are up to 2 ms late.
const MAX_BURST: Duration = Duration::from_millis(3);

#[derive(Clone)]
pub(crate) struct Sender {
    layout: Layout,
    timeout: Duration,
    is_local: bool,
    pub(crate) receivers: BTreeMap<u64, Recipient>,
    /// Receivers whose place was taken by a later process with the same folder.
    replaced: BTreeSet<u64>,
    open: BTreeMap<u32, Section>,
    /// Every active receiver has all sections before this one.
    settled: u32,
    active_count: usize,
    /// Number of blocks sent, including parity.
    pub(crate) stamp: u64,
    /// The stamp at which all receivers were last asked for a report.
    polled_stamp: u64,
    timing: Timing,
    /// The time that the rate limit allows for one block. Zero without a limit.
    pub(crate) block_time: Duration,
    /// The time after which a stuck receiver is dropped.
    pub(crate) stall_timeout: Option<Duration>,
    /// The time for one block behind the slowest detected rate limiter, and the earliest time for the next block.
    limited_time: Option<Duration>,
    next_block_at: Duration,
    pub(crate) rules: Without,
}

/// A section in flight.
#[derive(Clone)]
struct Section {
    /// Number of rounds in which the section was sent.
    round: u32,
    /// The blocks still to send in this round.
    todo: Bits,
    next: usize,
    /// Extra copies of this round's blocks. A few blocks cost less than another round.
    again: Vec<Bits>,
    /// The parity blocks still to send in this round.
    parity: VecDeque<u32>,
    repair: Repair,
    answered: BTreeSet<u64>,
    /// The time of the last query, and the number of queries in this round.
    queried: Option<(Duration, u32)>,
}

impl Section {
    fn is_being_sent(&self) -> bool {
        self.todo.count() > 0 || !self.again.is_empty() || !self.parity.is_empty()
    }
}

/// The time after which a query is repeated that was sent `times` times.
fn backed_off(timeout: Duration, times: u32) -> Duration {
    // A short timeout keeps growing, because it may have been measured on a faster receiver's link.
    let growing = (timeout * times).min(KEEPALIVE_INTERVAL * 2);
    (timeout * (1 << (times - 1).min(2))).max(growing)
}

/// An outgoing message and its receiver's id. `None` means all receivers.
pub(crate) type Outgoing = (Option<u64>, FromSender);

impl Sender {
    pub(crate) fn new(layout: Layout, timeout: Duration, is_local: bool) -> Self {
        Self {
            layout,
            timeout,
            is_local,
            receivers: BTreeMap::new(),
            replaced: BTreeSet::new(),
            open: BTreeMap::new(),
            settled: 0,
            active_count: 0,
            stamp: 0,
            polled_stamp: 0,
            timing: Timing::default(),
            block_time: Duration::ZERO,
            stall_timeout: None,
            limited_time: None,
            next_block_at: Duration::ZERO,
            rules: Without::default(),
        }
    }

    /// The active receivers: unfinished, and neither stalled nor deaf.
    fn active(&self, now: Duration) -> impl Iterator<Item = (&u64, &Recipient)> {
        self.receivers.iter().filter(move |(_, receiver)| receiver.is_active(now))
    }

    /// Whether at least one receiver joined and all have ended.
    pub(crate) fn is_done(&self) -> bool {
        !self.receivers.is_empty() && self.receivers.values().all(|receiver| receiver.end.is_some())
    }

    /// The share of the transfer that a receiver has confirmed, in thousandths.
    pub(crate) fn progress(&self, receiver: &Recipient) -> u64 {
        match receiver.end {
            Some((_, End::Done { .. })) => 1_000,
            _ => receiver.has.count() as u64 * 1_000 / u64::from(self.layout.sections().max(1)),
        }
    }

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
        let Some(receiver) = self.receivers.get_mut(&id) else { return };
        let is_join = matches!(content, FromReceiver::Join { .. });
        if receiver.on_message(now, counts, self.stamp, is_join) {
            self.settled = 0;
        }
        receiver.on_counts(now, counts, self.stamp, &self.timing, self.rules);

        match content {
            FromReceiver::Join { .. } | FromReceiver::Progress | FromReceiver::Retired => {}
            FromReceiver::Working { steps } => receiver.on_steps(steps),
            FromReceiver::Done { whole, failed, why } => {
                if !matches!(receiver.end, Some((_, End::Done { .. }))) {
                    receiver.end = Some((now, End::Done { whole, failed, why }));
                }
                self.settle_all(now);
            }
            FromReceiver::Needs { section, round, missing, needs } => {
                self.answer(now, id, section, round, &missing, needs);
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
        let receiver = self.receivers.entry(id).or_insert_with(|| {
            self.settled = 0;
            let congestion = Congestion::new(self.is_local || !self.rules.obey_congestion_window());
            Recipient::new(now, address, room, self.stamp, sections, congestion)
        });
        (receiver.name, receiver.address) = (name, address);
        receiver.received_multicast = gets_multicast;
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

    fn answer(
        &mut self,
        now: Duration,
        id: u64,
        number: u32,
        round: u32,
        missing: &[u8],
        needs: Vec<u16>,
    ) {
        let Some(section) = self.open.get_mut(&number).filter(|open| open.round == round) else {
            return;
        };
        let Some(receiver) = self.receivers.get_mut(&id) else { return };
        // A deaf receiver may get the queries for the others, and would request every block for ever.
        if !receiver.gets_blocks() || !section.answered.insert(id) {
            return;
        }
        receiver.awaited_since = None;
        if let Some((at, 1)) = section.queried {
            self.timing.answered_after(now.saturating_sub(at));
        }
        let missing = Bits::from_bytes(missing, self.layout.blocks_of(number).len());
        if missing.count() == 0 {
            receiver.has.put(number as usize);
        } else {
            let request = Request { missing, needs };
            receiver.missed += if round > 0 { request.least_pieces() as u64 } else { 0 };
            section.repair.add(request);
        }
        self.settle(now, number);
    }

    /// Once all active receivers have replied, closes the section or begins a round with its
    /// missing blocks.
    fn settle(&mut self, now: Duration, number: u32) {
        let Some(section) = self.open.get(&number) else { return };
        let waits = |(id, receiver): (&u64, &Recipient)| {
            !receiver.has.has(number as usize) && !section.answered.contains(id)
        };
        if section.is_being_sent() || section.queried.is_none() || self.active(now).any(waits) {
            return;
        }
        let copies = self.copies(now);
        let section = self.open.get_mut(&number).expect("it is open");
        if section.repair.is_empty() {
            self.open.remove(&number);
            return;
        }

        let round = section.repair.round(copies - 1);
        section.todo = round.blocks;
        section.parity = round.parity.into();
        let extra_copies = if (1..=FEW).contains(&section.todo.count()) { copies - 1 } else { 0 };
        section.again = vec![section.todo.clone(); extra_copies];
        section.answered.clear();
        (section.round, section.next, section.queried) = (section.round + 1, 0, None);
    }

    fn settle_all(&mut self, now: Duration) {
        let open: Vec<_> = self.open.keys().copied().collect();
        open.into_iter().for_each(|number| self.settle(now, number));
    }

    /// The number of copies to send of an important datagram.
    fn copies(&self, now: Duration) -> usize {
        self.active(now).map(|(_, receiver)| receiver.congestion.copies()).max().unwrap_or(1)
    }

    /// The number of blocks after which the receivers are asked for a report. `None` if the reports
    /// that they send by themselves are frequent enough for the smallest window.
    fn poll_blocks(&self, now: Duration) -> Option<u64> {
        let window = self.active(now).map(|(_, receiver)| receiver.window()).min()?;
        Some((window / REPORTS_PER_WINDOW).max(2)).filter(|blocks| *blocks < PROGRESS_BLOCKS)
    }

    /// Returns the queries and keepalives that are due.
    pub(crate) fn due_messages(&mut self, now: Duration) -> Vec<Outgoing> {
        let mut messages = Vec::new();
        self.time_progress(now);
        self.give_up(now);
        self.open_more(now);

        // This keepalive takes the same path as the blocks, so its reply measures their queue.
        if self.poll_blocks(now).is_some_and(|blocks| self.stamp >= self.polled_stamp + blocks) {
            self.polled_stamp = self.stamp;
            messages.push((None, FromSender::Keepalive));
        }

        // On a slow link, a query waits behind the blocks that were sent before it.
        let trips = self.active(now).map(|(_, receiver)| receiver.round_trip());
        let wait = trips.fold(self.timing.timeout(), Duration::max);
        let copies = self.copies(now);
        for (number, section) in &mut self.open {
            if section.is_being_sent() {
                continue;
            }
            let ask = || FromSender::Query { section: *number, round: section.round };
            match &mut section.queried {
                None => {
                    section.queried = Some((now, 1));
                    messages.extend((0..copies).map(|_| (None, ask())));
                }
                Some((at, times)) if now >= *at + backed_off(wait, *times) => {
                    (*at, *times) = (now, *times + 1);
                    let silent = self.receivers.iter().filter(|(id, receiver)| {
                        receiver.gets_blocks()
                            && !receiver.has.has(*number as usize)
                            && !section.answered.contains(id)
                    });
                    messages.extend(silent.map(|(id, _)| (Some(*id), ask())));
                }
                Some(_) => {}
            }
        }

        for (id, receiver) in &mut self.receivers {
            if receiver.take_keepalive(now, self.timing.timeout(), self.timeout) {
                messages.push((Some(*id), FromSender::Keepalive));
            }
        }
        messages
    }

    /// Returns the deaf receivers that are due for a test block of full size.
    pub(crate) fn due_probes(&mut self, now: Duration) -> Vec<SocketAddr> {
        let receivers = self.receivers.values_mut();
        receivers.filter_map(|deaf| deaf.take_probe(now).then_some(deaf.address)).collect()
    }

    /// Times the receivers that owe an answer or their result, and drops those that are stuck for too long.
    fn time_progress(&mut self, now: Duration) {
        for (id, receiver) in &mut self.receivers {
            // A receiver that has answered only waits for the others, which is not its fault.
            // One that joined late cannot answer for files before their list has arrived.
            let lists = self.layout.list_sections();
            let has_list = (0..lists).all(|number| receiver.has.has(number as usize));
            let owes_answer = self.open.iter().any(|(number, section)| {
                section.queried.is_some()
                    && (has_list || *number < lists)
                    && !receiver.has.has(*number as usize)
                    && !section.answered.contains(id)
            });
            let owes_result = receiver.has.count() == receiver.has.bound();
            let is_awaited = receiver.gets_blocks() && (owes_answer || owes_result);
            receiver.awaited_since = is_awaited.then(|| receiver.awaited_since.unwrap_or(now));

            if self.stall_timeout.is_some_and(|timeout| receiver.stuck_for(now) > timeout) {
                receiver.end = Some((now, End::Stuck));
            }
        }
    }

    /// Stops waiting for stalled and deaf receivers, and ends those that timed out.
    fn give_up(&mut self, now: Duration) {
        // A deaf receiver gets its next try when it delays no other. Short blocks may reach it
        // although full ones do not.
        let is_idle = self.active(now).next().is_none();
        // Under a rate limit, all receivers together get about one keepalive per block.
        let min_round_trip = self.block_time * 2 * self.receivers.len() as u32;
        for receiver in self.receivers.values_mut() {
            receiver.min_round_trip = min_round_trip;
            if is_idle && receiver.retry(self.stamp) {
                self.settled = 0;
            }
            receiver.check_timeout(now, self.timeout);
        }

        self.active_count = self.active(now).count();
        self.settle_all(now);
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
            // The open sections wait for a receiver that lacks the list, so the list cannot wait for them.
            if self.open.len() >= MAX_OPEN_SECTIONS && number >= self.layout.list_sections() {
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
                        parity: VecDeque::new(),
                        repair: Repair::new(bound),
                        answered: BTreeSet::new(),
                        queried: None,
                    },
                );
            }
        }
    }

    /// The number of blocks that flow control allows now.
    fn room(&self, now: Duration) -> u64 {
        self.active(now).map(|(_, receiver)| receiver.room(now, self.stamp)).min().unwrap_or(0)
    }

    /// The number of blocks that the detected rate limiters let pass now.
    fn paced(&mut self, now: Duration) -> u64 {
        let times = self.active(now).map(|(_, receiver)| receiver.congestion.limiter.block_time());
        self.limited_time = times.max().flatten();
        self.next_block_at = self.next_block_at.max(now.saturating_sub(MAX_BURST));
        match (self.limited_time, now.checked_sub(self.next_block_at)) {
            (None, _) => u64::MAX,
            (Some(_), None) => 0,
            (Some(time), Some(unused)) => 1 + unused.div_duration_f64(time) as u64,
        }
    }

    /// Returns up to `most` pieces to send now, and counts them as sent.
    pub(crate) fn take(&mut self, now: Duration, most: usize) -> Vec<Piece> {
        let until_poll = self.poll_blocks(now).unwrap_or(u64::MAX);
        let most = self.room(now).min(until_poll).min(self.paced(now)).min(most as u64) as usize;
        let mut pieces = Vec::with_capacity(most);
        for (number, section) in &mut self.open {
            while pieces.len() < most {
                if let Some(block) = section.todo.take_from(section.next) {
                    section.next = block + 1;
                    pieces.push(Piece::Block(number * SECTION as u32 + block as u32));
                } else if let Some(parity) = section.parity.pop_front() {
                    pieces.push(Piece::Parity(number * SECTION as u32 + parity));
                } else if let Some(again) = section.again.pop() {
                    (section.todo, section.next) = (again, 0);
                } else {
                    break;
                }
            }
        }
        if !pieces.is_empty() {
            self.stamp += pieces.len() as u64;
            self.timing.sent(now, self.stamp);
            self.next_block_at += self.limited_time.unwrap_or_default() * pieces.len() as u32;
        }
        pieces
    }

    /// The time to sleep when idle, unless a datagram arrives.
    pub(crate) fn rest(&self) -> Duration {
        let rest = self.timing.timeout().min(KEEPALIVE_INTERVAL) / 2;
        self.limited_time.map_or(rest, |time| rest.min(time).min(MAX_BURST))
    }
}
