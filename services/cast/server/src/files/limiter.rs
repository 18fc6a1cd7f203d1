//! Detects a rate limiter that drops blocks without queueing them, and finds its rate.
//!
//! Such a limiter adds no delay, and on a short path even the smallest window exceeds its rate. To
//! [`Congestion`](super::congestion::Congestion), its loss therefore looks random. A *probe*
//! distinguishes the two: the sender slows down to the rate at which blocks arrived. A limiter then
//! stops dropping, while random loss keeps its share.

use std::time::Duration;

use super::message::BlockCounts;

/// A sample has at least this many blocks and this duration.
const SAMPLE_BLOCKS: u64 = 96;
const SAMPLE_TIME: Duration = Duration::from_millis(50);

/// At a low rate, a sample of this duration needs fewer blocks.
const LONG_SAMPLE_TIME: Duration = Duration::from_secs(1);
const LONG_SAMPLE_BLOCKS: u64 = 32;

/// A lower share of loss costs too little to be worth a probe.
const HIGH_LOSS: f64 = 0.12;

/// A probe succeeds if it halves the loss, or brings it below this share. A path may have both kinds of loss.
const LOW_LOSS: f64 = 0.09;

/// Number of probes in a row after which the loss counts as random. The first rate may be too high,
/// because a limiter lets a burst pass after a pause.
const MAX_PROBES: u32 = 2;

/// The probe's rate, relative to that of the arrivals.
const PROBE_FACTOR: f64 = 0.95;

/// The lowest limit, in blocks per second. Below it, the sender is too slow to notice a better path.
const MIN_RATE: f64 = 16.0;

/// The first increase of the limit after a probe. It doubles with each sample, up to the maximum.
const MIN_GAIN: f64 = 1.0 / 128.0;
const MAX_GAIN: f64 = 0.25;

/// The search for a rate limiter on the path to one receiver.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limiter {
    state: State,
    /// The time and the receiver's counts at the beginning of the sample.
    sample: Option<(Duration, BlockCounts)>,
    /// The sender's stamp when the limit was last lowered. Earlier blocks do not show the effect.
    lowered_at: u64,
    /// Number of times that the loss turned out to be random.
    failures: u32,
}

/// Rates are in blocks per second.
#[derive(Clone, Copy, Debug)]
enum State {
    /// No limit applies. The latest `lossy` samples had a high loss.
    Free { lossy: u32 },
    /// Probe number `count` tests whether this rate ends a loss of the share `loss`.
    Probing { rate: f64, loss: f64, count: u32 },
    /// The limit rises until the loss returns.
    Limited { rate: f64, gain: f64 },
}

impl Default for State {
    fn default() -> Self {
        Self::Free { lossy: 0 }
    }
}

impl Limiter {
    /// The minimum time between blocks, if a limit applies.
    pub(crate) fn block_time(&self) -> Option<Duration> {
        match self.state {
            State::Free { .. } => None,
            State::Probing { rate, .. } | State::Limited { rate, .. } => {
                Some(Duration::from_secs_f64(1.0 / rate))
            }
        }
    }

    /// The state after a pause, or for new counts: the same limit, and no sample.
    pub(crate) fn continued(&self) -> Self {
        Self { sample: None, lowered_at: 0, ..self.clone() }
    }

    /// Records that a queue stands on the path. Its loss is a matter for the window.
    pub(crate) fn on_queue(&mut self) {
        // A probe also ends the loss at a queue, and the limit would then take TCP's share of the
        // link. A confirmed limit stays, because a busy receiver can look like a queue.
        if let State::Free { .. } | State::Probing { .. } = self.state {
            (self.state, self.sample) = (State::default(), None);
        }
    }

    /// Handles a receiver's report. `stamp` is the number of blocks sent so far.
    pub(crate) fn on_report(&mut self, now: Duration, counts: BlockCounts, stamp: u64) {
        if counts.sent < self.lowered_at {
            return;
        }
        let (began, first) = *self.sample.get_or_insert((now, counts));
        let time = now.saturating_sub(began);
        let sent = counts.sent.saturating_sub(first.sent);
        let is_full = sent >= SAMPLE_BLOCKS && time >= SAMPLE_TIME
            || sent >= LONG_SAMPLE_BLOCKS && time >= LONG_SAMPLE_TIME;
        if !is_full {
            return;
        }

        self.sample = Some((now, counts));
        let arrived = counts.arrived.saturating_sub(first.arrived).min(sent);
        // An outage shows nothing about rates.
        if arrived == 0 {
            return;
        }
        let loss = 1.0 - arrived as f64 / sent as f64;
        self.state = self.next(loss, arrived as f64 / time.as_secs_f64());
        if let State::Probing { .. } = self.state {
            (self.sample, self.lowered_at) = (None, stamp);
        }
    }

    /// The state after a sample that lost the share `loss`, while blocks arrived at `arrival_rate`.
    fn next(&mut self, loss: f64, arrival_rate: f64) -> State {
        let probe = |floor: f64, count| {
            let rate = (arrival_rate * PROBE_FACTOR).max(floor).max(MIN_RATE);
            State::Probing { rate, loss, count }
        };
        match self.state {
            State::Free { .. } if loss < HIGH_LOSS => State::default(),
            // A single lossy sample may be a full queue, which the window corrects. Probes
            // cost time on a path with random loss, so each failure makes them four times rarer.
            State::Free { lossy } if lossy + 1 < 2 << (2 * self.failures.min(6)) => {
                State::Free { lossy: lossy + 1 }
            }
            State::Free { .. } => probe(0.0, 1),
            State::Probing { rate, loss: before, .. } if loss < LOW_LOSS.max(before / 2.0) => {
                State::Limited { rate, gain: MIN_GAIN }
            }
            State::Probing { rate, count, .. } if count < MAX_PROBES => {
                probe(rate / 4.0, count + 1)
            }
            State::Probing { .. } => {
                self.failures += 1;
                State::default()
            }
            // A short outage within the sample must not bring the rate close to zero.
            State::Limited { rate, .. } if loss >= HIGH_LOSS => probe(rate / 2.0, 1),
            // Something else has been setting the pace for several samples.
            State::Limited { rate, gain } if gain >= MAX_GAIN && rate > arrival_rate * 4.0 => {
                State::default()
            }
            State::Limited { rate, gain } => {
                State::Limited { rate: rate * (1.0 + gain), gain: (gain * 2.0).min(MAX_GAIN) }
            }
        }
    }
}
