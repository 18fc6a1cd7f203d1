//! Congestion control for the path to one receiver: the window of blocks in flight.
//!
//! Random loss, as on a radio link, must not slow the sender. Loss at a full queue must. Two
//! signs distinguish them:
//!
//! 1. A long queue delays blocks before it drops them. Loss while the round trip stays above its
//!    minimum reduces the window, as in TCP.
//! 2. A short queue adds no measurable delay, but stops dropping when the window is small. The
//!    loss that remains with a small window is the *baseline*. Only loss above it reduces the window.
//!
//! A rate limiter without a queue shows neither sign, and is left to [`Limiter`].
//!
//! On loopback the only queues are the receivers' buffers, whose sizes are known.

use std::time::Duration;

use super::limiter::Limiter;
use super::message::BlockCounts;

/// Minimum window, in blocks. Two reports are then in flight.
const MIN_WINDOW: u64 = 4;

/// The window at the start and while the baseline is measured, in blocks. Nearly any queue holds it.
const SMALL_WINDOW: u64 = 8;

/// Minimum number of blocks per loss sample.
const SAMPLE_BLOCKS: u64 = 256;

/// Minimum number of blocks that show an overflow before the sample is full. Fewer are too often
/// lost together by chance.
const OVERFLOW_BLOCKS: u64 = 32;

/// Loss up to this multiple of the baseline may be an error of the baseline.
const BASELINE_MARGIN: f64 = 1.5;

/// A round trip that exceeds the minimum by this much has waited in a queue.
const QUEUE_DELAY: Duration = Duration::from_millis(5);

/// A queue is *standing* if it delayed every report for this long, as in CoDel (RFC 8289). The
/// pauses of a busy receiver delay only some reports.
const STANDING_TIME: Duration = Duration::from_millis(100);

/// On a path with random loss, the window grows fast up to this delay. A receiver that is short of
/// processor time needs such a window, and TCP cannot use that path anyway.
const BUSY_DELAY: Duration = Duration::from_millis(50);

/// A standing delay above this is a long queue that is filling. A busy receiver is seldom that late
/// several times in a row.
const LONG_QUEUE_DELAY: Duration = Duration::from_millis(25);

/// The window does not grow at a longer delay, so that replies arrive within the timeouts.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(500);

/// A lower baseline may be the work of other senders at the same queue, and excuses no loss there.
const MIN_RANDOM_LOSS: f64 = 0.025;

/// Loss above this share always counts as congestion.
const MAX_BASELINE: f64 = 0.5;

/// The congestion state of the path to one receiver.
#[derive(Clone, Debug)]
pub(crate) struct Congestion {
    is_local: bool,
    window: u64,
    phase: Phase,
    round: Option<Round>,
    /// The rounds since the last loss sample or reduction.
    sample: Loss,
    /// The latest rounds of the steady phase, for as long as their total loss is above the margin
    /// of the baseline.
    lossy_rounds: Loss,
    /// The rounds with a small window since the baseline was last taken from such rounds.
    small_rounds: Loss,
    /// The share of blocks that the path loses at any rate.
    baseline: f64,
    /// The shortest round trip so far.
    base_trip: Duration,
    /// The time since which every report has waited in a queue.
    queued_since: Option<Duration>,
    /// The time since which every report has waited in a long queue.
    long_queued_since: Option<Duration>,
    pub(crate) limiter: Limiter,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The window doubles in each round.
    SlowStart,
    Steady,
    /// The loss was above the baseline, and the window was reduced.
    Reduced,
    /// The reduction did not help. The window stays small for one sample, which gives the baseline.
    Measuring,
}

/// A round lasts one round trip. It ends with the first report of a block that was sent after it began.
#[derive(Clone, Copy, Debug)]
struct Round {
    /// The receiver's counts and the sender's stamp at the beginning.
    counts: BlockCounts,
    stamp: u64,
    shortest_trip: Option<Duration>,
    /// Whether the round's blocks were sent before the last reduction, and so do not show its effect.
    is_outdated: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Loss {
    sent: u64,
    lost: u64,
}

impl Loss {
    fn share(self) -> f64 {
        self.lost as f64 / self.sent.max(1) as f64
    }

    /// Whether a random loss of `baseline` cannot explain this loss.
    fn exceeds(self, baseline: f64) -> bool {
        // The margins cover the error of the baseline, and four standard deviations of chance.
        let expected = self.sent as f64 * baseline;
        self.lost as f64
            > expected * BASELINE_MARGIN + expected.sqrt() * 4.0 + self.sent as f64 / 100.0
    }
}

impl Congestion {
    pub(crate) fn new(is_local: bool) -> Self {
        Self {
            is_local,
            window: SMALL_WINDOW,
            phase: Phase::SlowStart,
            round: None,
            sample: Loss::default(),
            lossy_rounds: Loss::default(),
            small_rounds: Loss::default(),
            baseline: 0.0,
            base_trip: Duration::MAX,
            queued_since: None,
            long_queued_since: None,
            limiter: Limiter::default(),
        }
    }

    /// Starts again after a time in which the window did not apply. The loss of that time is ignored.
    pub(crate) fn resume(&mut self) {
        let Self { baseline, base_trip, .. } = *self;
        let limiter = self.limiter.continued();
        *self = Self { baseline, base_trip, limiter, ..Self::new(self.is_local) };
    }

    /// The state for the next segment of a stream, whose counts and times begin at 0.
    pub(crate) fn continued(&self) -> Self {
        let limiter = self.limiter.continued();
        Self { round: None, queued_since: None, long_queued_since: None, limiter, ..self.clone() }
    }

    /// Starts again on another path.
    pub(crate) fn reset(&mut self) {
        *self = Self::new(self.is_local);
    }

    /// Maximum number of blocks in flight.
    pub(crate) fn window(&self) -> u64 {
        if self.is_local { u64::MAX } else { self.window }
    }

    /// The number of copies to send of an important datagram, given the baseline.
    pub(crate) fn copies(&self) -> usize {
        match self.baseline {
            ..0.02 => 1,
            ..0.1 => 2,
            _ => 3,
        }
    }

    /// Handles a receiver's report, which arrived `trip` after the latest block that it covers was
    /// sent. `stamp` is the number of blocks sent so far.
    pub(crate) fn on_report(
        &mut self,
        now: Duration,
        counts: BlockCounts,
        stamp: u64,
        trip: Duration,
    ) {
        self.base_trip = self.base_trip.min(trip);
        let is_queued = trip > self.base_trip + QUEUE_DELAY;
        self.queued_since = is_queued.then(|| self.queued_since.unwrap_or(now));
        let is_long_queued = trip > self.base_trip + LONG_QUEUE_DELAY;
        self.long_queued_since = is_long_queued.then(|| self.long_queued_since.unwrap_or(now));
        if self.long_queued_since.is_some_and(|since| now >= since + STANDING_TIME) {
            self.limiter.on_queue();
        }
        if !self.is_local {
            self.limiter.on_report(now, counts, stamp);
        }

        let next = Round { counts, stamp, shortest_trip: None, is_outdated: false };
        let round = self.round.get_or_insert(next);
        let shortest_trip = round.shortest_trip.map_or(trip, |shortest| shortest.min(trip));
        round.shortest_trip = Some(shortest_trip);
        if counts.sent <= round.stamp {
            return;
        }

        let round = std::mem::replace(round, next);
        let sent = counts.sent - round.counts.sent;
        let arrived = counts.arrived.saturating_sub(round.counts.arrived);
        if !round.is_outdated {
            self.end_round(now, shortest_trip, Loss { sent, lost: sent.saturating_sub(arrived) });
        }
    }

    fn end_round(&mut self, now: Duration, round_trip: Duration, loss: Loss) {
        // A queue that another sender keeps full, as TCP with BBR does, drops at any window. That
        // loss is not random, and a larger window would add to it.
        if self.long_queued_since.is_none_or(|since| now < since + STANDING_TIME) {
            self.learn_from_small_round(loss);
        }

        let queue_delay = round_trip.saturating_sub(self.base_trip);
        let is_standing = self.queued_since.is_some_and(|since| now >= since + STANDING_TIME);
        // On a lossy path, one round is too short to distinguish an overflow from chance. Several decide.
        let is_random = self.has_random_loss();
        if is_standing && loss.lost > 0 && !is_random && !self.is_local {
            // The part of the window that is not in the queue keeps the link busy.
            let unqueued = (self.base_trip + QUEUE_DELAY).div_duration_f64(round_trip);
            self.phase = Phase::Steady;
            return self.reduce(loss.sent, unqueued.clamp(0.5, 0.7));
        }

        // A window that is not used, because another receiver is slower, has not been tested.
        let may_grow = loss.sent * 3 > self.window && queue_delay < MAX_QUEUE_DELAY;
        let tolerated_delay = if is_random { BUSY_DELAY } else { QUEUE_DELAY };
        match self.phase {
            Phase::SlowStart if queue_delay > tolerated_delay => self.phase = Phase::Steady,
            Phase::SlowStart if may_grow => self.window *= 2,
            Phase::Steady if may_grow => self.window += 1,
            Phase::SlowStart | Phase::Steady | Phase::Reduced | Phase::Measuring => {}
        }

        // The steady window passes the size of a short queue in the middle of a sample. The earlier
        // rounds hide that loss, and the window would keep growing until the end of the next sample.
        self.track_lossy_rounds(loss);
        let has_overflowed =
            self.lossy_rounds.sent >= OVERFLOW_BLOCKS && self.lossy_rounds.exceeds(self.baseline);
        if has_overflowed && is_random && !self.is_local {
            return self.reduce_after_overflow(loss);
        }

        self.sample.sent += loss.sent;
        self.sample.lost += loss.lost;
        // A doubling window overflows a short queue long before the sample is full.
        let has_overshot =
            is_random && self.phase == Phase::SlowStart && self.sample.exceeds(self.baseline);
        if self.sample.sent >= SAMPLE_BLOCKS || has_overshot {
            self.end_sample(loss, may_grow && (!is_standing || queue_delay <= tolerated_delay));
        }
    }

    fn has_random_loss(&self) -> bool {
        self.baseline >= MIN_RANDOM_LOSS
    }

    /// Adds a round to `lossy_rounds`, and forgets them once the baseline explains their loss.
    fn track_lossy_rounds(&mut self, round: Loss) {
        self.lossy_rounds.sent += round.sent;
        self.lossy_rounds.lost += round.lost;
        let is_explained = self.lossy_rounds.share() <= self.baseline * BASELINE_MARGIN;
        if is_explained || self.phase != Phase::Steady {
            self.lossy_rounds = Loss::default();
        }
    }

    /// Takes the baseline from rounds that were too small to fill a queue. A busy receiver looks like
    /// a standing queue, and its random loss would otherwise hold the window at the minimum.
    fn learn_from_small_round(&mut self, round: Loss) {
        let is_outage = round.lost == round.sent && round.sent >= MIN_WINDOW;
        if self.window.min(round.sent) > SMALL_WINDOW || is_outage {
            return;
        }
        self.small_rounds.sent += round.sent;
        self.small_rounds.lost += round.lost;
        if self.small_rounds.sent >= SAMPLE_BLOCKS {
            let share = std::mem::take(&mut self.small_rounds).share().min(MAX_BASELINE);
            let had_random_loss = self.has_random_loss();
            // A low sample is more often chance than a better path.
            self.baseline = share.max(self.baseline.midpoint(share));

            // The reductions so far were for loss that no queue caused.
            if self.has_random_loss() && !had_random_loss {
                self.phase = Phase::SlowStart;
                self.sample = Loss::default();
            }
        }
    }

    fn end_sample(&mut self, last_round: Loss, may_grow: bool) {
        let sample = std::mem::take(&mut self.sample);
        if self.is_local {
            self.baseline = self.baseline.midpoint(sample.share());
            return;
        }

        match (self.phase, sample.exceeds(self.baseline)) {
            (Phase::Measuring, _) => {
                self.baseline = sample.share().min(MAX_BASELINE);
                self.phase = Phase::SlowStart;
            }
            (Phase::SlowStart | Phase::Steady, true) => self.reduce_after_overflow(last_round),
            (Phase::Reduced, true) => {
                self.phase = Phase::Measuring;
                self.reduce(SMALL_WINDOW, 1.0);
            }
            (Phase::Reduced, false) => self.phase = Phase::Steady,
            (Phase::SlowStart | Phase::Steady, false) => {
                // Growth by one block per round would take too long to fill a fast link.
                self.window += if may_grow { self.window / 8 } else { 0 };
                // The baseline follows slowly when the path has improved.
                if sample.share() < self.baseline / 4.0 {
                    self.baseline *= 0.9;
                }
            }
        }
    }

    fn reduce_after_overflow(&mut self, last_round: Loss) {
        // The blocks that arrived are what the path holds.
        self.phase = Phase::Reduced;
        self.reduce(last_round.sent, (1.0 - last_round.share()) * 0.7);
    }

    /// Sets the window to `factor` times the part of it that a round of `used` blocks filled.
    fn reduce(&mut self, used: u64, factor: f64) {
        let used = self.window.min(used);
        self.window = ((used as f64 * factor) as u64).max(MIN_WINDOW);
        self.sample = Loss::default();
        self.lossy_rounds = Loss::default();
        if let Some(round) = &mut self.round {
            round.is_outdated = true;
        }
    }
}
