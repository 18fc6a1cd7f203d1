//! The sender's record of one receiver: what it has, whether it answers, and whether blocks reach it.
//!
//! A receiver is *active* while it sets the pace. It is *stalled* while it does not answer, and
//! *deaf* while it answers but no block reaches it, by multicast or by unicast. Neither delays the
//! others, and both are given up after the timeout. A receiver is *stuck* while the sender waits for
//! its disk or output, and these do no work. It delays the others until the stall timeout, if any.

use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::Without;

use super::bits::Bits;
use super::congestion::Congestion;
use super::message::BlockCounts;
use super::rules::Rules;
use super::timing::Timing;
use super::transfer::LINGER;

/// The silence after which the sender stops waiting for a receiver, not counting round trips.
const STALL_TIMEOUT: Duration = Duration::from_millis(300);

/// The round trip that is assumed until `FIRST_BLOCKS` have arrived. One block takes 0.2 s at 64 kbit/s.
const FIRST_ROUND_TRIP: Duration = Duration::from_millis(500);
const FIRST_BLOCKS: u64 = 16;

/// Maximum silence of an unfinished receiver on a fast link before it is sent a keepalive.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(50);

/// A path has failed once it has lost every block for this long, and at least `FAILED_BLOCKS`.
const FAILED_TIME: Duration = Duration::from_secs(1);
const FAILED_BLOCKS: u64 = 16;

/// While a path seems to fail, it gets this many blocks in each `KEEPALIVE_INTERVAL`.
const TRICKLE_BLOCKS: u64 = 2;

/// Interval between the test blocks for a deaf receiver.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The sender's record of one receiver.
#[derive(Clone, Debug)]
pub(crate) struct Recipient {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    /// Whether an offer has reached the receiver by IP multicast.
    pub(crate) received_multicast: bool,
    /// Whether blocks sent by IP multicast have failed to reach the receiver.
    lost_multicast: bool,
    pub(crate) joined_at: Duration,
    last_seen: Duration,
    /// The time of the last keepalive or report.
    keepalive_at: Duration,
    /// Number of keepalives since the last report that covered new blocks.
    keepalives: u32,
    /// The latest round trips of blocks, newest first.
    trips: [Duration; 4],
    /// The round trip that is assumed at least, so that keepalives fit the sender's rate limit.
    pub(crate) min_round_trip: Duration,
    /// The capacity of the receiver's socket buffer, in datagrams.
    room: u64,
    counts: BlockCounts,
    /// The time of the last report that a block had arrived.
    arrived_at: Duration,
    /// The time and the sender's stamp at the first report without an arrival, if all since were without.
    starved_since: Option<(Duration, u64)>,
    /// The stamp from which the receiver's window has applied. Earlier blocks may have flooded its link.
    paced_from: u64,
    deafness: Option<Deafness>,
    /// The last reported count of the receiver's work.
    steps: u64,
    /// The time since which the sender has been waiting for the receiver without a sign of progress.
    pub(crate) awaited_since: Option<Duration>,
    pub(crate) congestion: Congestion,
    /// The sections that the receiver has completely.
    pub(crate) has: Bits,
    /// Number of blocks that the receiver reported missing after they had been sent.
    pub(crate) missed: u64,
    pub(crate) end: Option<(Duration, End)>,
}

#[derive(Clone, Copy, Debug)]
struct Deafness {
    since: Duration,
    probed_at: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// The receiver finished, possibly with failed files.
    Done { whole: u32, failed: u32, why: String },
    /// The receiver was silent until the timeout.
    Lost,
    /// The receiver was deaf until the timeout.
    Deaf,
    /// The receiver was stuck until the stall timeout.
    Stuck,
}

impl Recipient {
    /// A receiver that joins after `stamp` blocks, and has none of the transfer's `sections`.
    pub(crate) fn new(
        now: Duration,
        address: SocketAddr,
        room: u64,
        stamp: u64,
        sections: usize,
        congestion: Congestion,
    ) -> Self {
        Self {
            name: String::new(),
            address,
            received_multicast: false,
            lost_multicast: false,
            joined_at: now,
            last_seen: now,
            keepalive_at: now,
            keepalives: 0,
            trips: [Duration::ZERO; 4],
            min_round_trip: Duration::ZERO,
            room: room.max(1),
            counts: BlockCounts { sent: stamp, arrived: 0 },
            arrived_at: now,
            starved_since: None,
            paced_from: stamp,
            deafness: None,
            steps: 0,
            awaited_since: None,
            congestion,
            has: Bits::none(sections),
            missed: 0,
            end: None,
        }
    }

    /// Whether IP multicast reaches the receiver. If not, it gets unicast copies.
    pub(crate) fn gets_multicast(&self) -> bool {
        self.received_multicast && !self.lost_multicast
    }

    /// Whether blocks are sent to the receiver: it is unfinished, and not deaf.
    pub(crate) fn gets_blocks(&self) -> bool {
        self.end.is_none() && self.deafness.is_none()
    }

    /// Whether the receiver is active: unfinished, and neither stalled nor deaf.
    pub(crate) fn is_active(&self, now: Duration) -> bool {
        self.gets_blocks() && !self.is_stalled(now)
    }

    fn is_stalled(&self, now: Duration) -> bool {
        let assumed =
            if self.counts.arrived < FIRST_BLOCKS { FIRST_ROUND_TRIP } else { Duration::ZERO };
        now > self.last_seen + STALL_TIMEOUT + self.round_trip().max(assumed) * 2
    }

    /// The current round trip of blocks, including queues. Single samples are too long if a reply
    /// was lost, and would make the timeouts grow each other.
    pub(crate) fn round_trip(&self) -> Duration {
        self.trips.into_iter().min().unwrap_or_default().max(self.min_round_trip)
    }

    /// Maximum number of blocks in flight to the receiver.
    pub(crate) fn window(&self) -> u64 {
        self.room.min(self.congestion.window())
    }

    /// The number of blocks that may be sent after the first `stamp`.
    pub(crate) fn room(&self, now: Duration, stamp: u64) -> u64 {
        let room = self.window().saturating_sub(stamp - self.counts.sent);
        let Some((since, first)) = self.starved_since else { return room };

        // Keepalives open the window although no block arrives. Sending at that rate would be useless.
        let intervals = now.saturating_sub(since).div_duration_f64(KEEPALIVE_INTERVAL) as u64;
        room.min((first + FAILED_BLOCKS + intervals * TRICKLE_BLOCKS).saturating_sub(stamp))
    }

    /// Records that a message arrived. Returns whether the receiver is back after an absence, and
    /// may lack sections that the others have.
    pub(crate) fn on_message(
        &mut self,
        now: Duration,
        counts: BlockCounts,
        stamp: u64,
        is_join: bool,
    ) -> bool {
        if matches!(self.end, Some((_, End::Done { .. } | End::Deaf | End::Stuck))) {
            return false;
        }

        // A receiver closes a transfer whose sender seems gone, and joins again with nothing but
        // its saved parts. No message reports that, but its counts start again.
        let may_have_closed =
            now > self.last_seen + LINGER || is_join && counts.arrived < self.counts.arrived;
        if may_have_closed {
            self.has = Bits::none(self.has.bound());
            self.awaited_since = None;
            self.counts.arrived = self.counts.arrived.min(counts.arrived);
        }

        let is_back = may_have_closed || self.end.is_some() || self.is_stalled(now);
        if is_back {
            (self.end, self.starved_since, self.paced_from) = (None, None, stamp);
            self.congestion.resume();
            // Silence has its own timeout, and is no evidence that the receiver's disk hangs.
            self.awaited_since = self.awaited_since.map(|_| now - self.stuck_for(now));
        }
        self.last_seen = now;
        // The reply to an offer covers no new blocks, so it cannot stand in for a keepalive's.
        if !is_join {
            self.keepalive_at = now;
        }
        is_back
    }

    /// Handles the block counts of a message. `stamp` is the number of blocks sent so far.
    pub(crate) fn on_counts(
        &mut self,
        now: Duration,
        counts: BlockCounts,
        stamp: u64,
        timing: &Timing,
        rules: Without,
    ) {
        let is_new = counts.sent > self.counts.sent && counts.sent <= stamp;
        let is_paced = counts.sent > self.paced_from;
        if counts.arrived > self.counts.arrived {
            self.counts.arrived = counts.arrived;
            (self.arrived_at, self.starved_since) = (now, None);
        } else if is_new && is_paced {
            self.starved_since.get_or_insert((now, stamp));
        }
        if !is_new {
            return;
        }

        let trip = timing.since(now, counts.sent);
        self.trips.rotate_right(1);
        (self.trips[0], self.counts.sent, self.keepalives) = (trip, counts.sent, 0);
        if self.gets_blocks() && is_paced {
            self.congestion.on_report(now, counts, stamp, trip);
            self.check_path(now, stamp, rules);
        }
    }

    /// Changes from multicast to unicast, and from unicast to deafness, if no block arrives.
    fn check_path(&mut self, now: Duration, stamp: u64, rules: Without) {
        let Some((since, first)) = self.starved_since else { return };
        if now < since + FAILED_TIME || self.counts.sent < first + FAILED_BLOCKS {
            return;
        }
        if self.gets_multicast() {
            self.lost_multicast = true;
        } else if rules.leave_deaf_receivers() {
            self.deafness = Some(Deafness { since: now, probed_at: now });
        }
        (self.starved_since, self.paced_from) = (None, stamp);
        self.congestion.reset();
    }

    /// Makes a deaf receiver active again if a block has reached it. Returns whether it did.
    pub(crate) fn retry(&mut self, stamp: u64) -> bool {
        let has_arrived = self.deafness.is_some_and(|deaf| self.arrived_at > deaf.since);
        if self.end.is_some() || !has_arrived {
            return false;
        }
        (self.deafness, self.starved_since, self.paced_from) = (None, None, stamp);
        true
    }

    /// Gives the receiver up if it has been silent or deaf for `timeout`.
    pub(crate) fn check_timeout(&mut self, now: Duration, timeout: Duration) {
        if self.end.is_some() {
            return;
        }
        if now > self.last_seen + timeout {
            self.end = Some((now, End::Lost));
        } else if self.deafness.is_some()
            && now > self.arrived_at + timeout
            && !self.is_stalled(now)
        {
            self.end = Some((now, End::Deaf));
        }
    }

    /// Records the count of the receiver's work.
    pub(crate) fn on_steps(&mut self, steps: u64) {
        if std::mem::replace(&mut self.steps, steps) != steps {
            self.awaited_since = None;
        }
    }

    /// The time for which the receiver has been stuck. Silence is timed separately.
    pub(crate) fn stuck_for(&self, now: Duration) -> Duration {
        let since = self.awaited_since.filter(|_| self.end.is_none());
        since.map_or(Duration::ZERO, |since| self.last_seen.min(now).saturating_sub(since))
    }

    /// Whether a keepalive is due, which then counts as sent. `reply_timeout` is the time that
    /// queries take, and `timeout` the silence after which the receiver is given up.
    pub(crate) fn take_keepalive(
        &mut self,
        now: Duration,
        reply_timeout: Duration,
        timeout: Duration,
    ) -> bool {
        // Frequent keepalives would take a large share of a slow link.
        let slow_link = (self.round_trip() / 2).min(timeout / 4).min(LINGER / 4);
        let backed_off = reply_timeout * (1 << (self.keepalives / 2).min(4));
        let interval = backed_off.min(KEEPALIVE_INTERVAL).max(slow_link);
        let is_due = self.end.is_none() && now >= self.keepalive_at + interval;
        if is_due {
            (self.keepalive_at, self.keepalives) = (now, self.keepalives.saturating_add(1));
        }
        is_due
    }

    /// Whether a test block for a deaf receiver is due, which then counts as sent.
    pub(crate) fn take_probe(&mut self, now: Duration) -> bool {
        match &mut self.deafness {
            Some(deaf) if self.end.is_none() && now >= deaf.probed_at + PROBE_INTERVAL => {
                deaf.probed_at = now;
                true
            }
            Some(_) | None => false,
        }
    }
}
