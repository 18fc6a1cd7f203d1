//! A node's estimate of the keys' clock, which it continues if it becomes the leader.
//!
//! Batches and [`Down::Clock`](crate::Down::Clock) carry readings of the leader's clock. A reading
//! is old when it arrives, so the estimate can only be late, and no key expires early.

use synod_engine::Without;

use crate::Rules;
use crate::driver::Time;
use crate::message::ClockReading;
use crate::record::Stamp;

/// The clocks of two nodes drift apart by at most 1 ms in this time.
const DRIFT_PERIOD_MS: u64 = 1_000;

/// Whether two leaders have the same clock. A node that steps down and leads again without a change
/// of its clock takes the next id, so that the other nodes keep their best readings.
fn is_same_clock(leader: u64, other: u64) -> bool {
    leader.abs_diff(other) < 1 << 16
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The leader whose clock was read. `None` for a guess.
    leader: Option<u64>,
    /// Whether that leader was this node.
    is_own: bool,
    /// Whether a running node has reported that leader's time. A batch's reading can be of any age.
    is_reported: bool,
    /// The [index](ClockReading::index) of that leader's last reading.
    index: u64,
    /// The best reading, and this node's elapsed time at its arrival.
    clock_ms: u64,
    elapsed_ms: u64,
}

impl Clock {
    /// The estimate of a node that has just started. Only its wall clock knows how long it was down.
    pub(crate) fn guess(last: Stamp, time: Time) -> Self {
        let clock_ms = last.clock_ms + time.wall_ms.saturating_sub(last.wall_ms);
        let elapsed_ms = time.elapsed_ms;
        Self { leader: None, is_own: false, is_reported: false, index: 0, clock_ms, elapsed_ms }
    }

    /// Whether another node probably knows the time better.
    pub(crate) fn is_doubtful(self) -> bool {
        self.leader.is_none() || !self.is_reported
    }

    fn follows(self, reading: ClockReading) -> bool {
        self.leader.is_some_and(|known| is_same_clock(known, reading.leader))
    }

    /// Whether a follower's estimate is of use to this node, which has the log up to `index`.
    pub(crate) fn needs(self, reading: ClockReading, index: u64) -> bool {
        // A follower that lacks the last batch may have the clock of an earlier leader.
        let is_current = match self.leader {
            None => reading.index >= index,
            Some(_) => reading.index > index || self.follows(reading),
        };
        is_current && !self.is_reported
    }

    pub(crate) fn now_ms(self, time: Time) -> u64 {
        self.clock_ms + time.elapsed_ms.saturating_sub(self.elapsed_ms)
    }

    /// The estimate, unless it is a guess.
    pub(crate) fn reading(self, time: Time) -> Option<ClockReading> {
        Some(ClockReading { leader: self.leader?, index: self.index, clock_ms: self.now_ms(time) })
    }

    /// Takes a reading that a running node has sent on a link.
    pub(crate) fn take_report(&mut self, reading: ClockReading, time: Time, rules: Without) {
        self.read(reading, time, rules);
        self.is_reported |= self.follows(reading);
    }

    pub(crate) fn read(&mut self, reading: ClockReading, time: Time, rules: Without) {
        let ClockReading { leader, index, clock_ms } = reading;
        // Both nodes round their times down, which could put the reading ahead.
        let clock_ms = clock_ms.saturating_sub(1);

        let is_same = self.follows(reading);
        if is_same && self.is_own {
            return;
        }
        let is_delayed = if is_same {
            // A reading behind the estimate was delayed, as by a pause of this node, unless drift
            // explains the difference.
            self.index = index;
            let drift_ms = time.elapsed_ms.saturating_sub(self.elapsed_ms) / DRIFT_PERIOD_MS;
            clock_ms + drift_ms < self.now_ms(time)
        } else {
            // A later leader's clock may really be behind, so its first reading always counts.
            index < self.index
        };
        if !(is_delayed && rules.delayed_time_is_ignored()) {
            *self = Self {
                leader: Some(leader),
                is_own: false,
                is_reported: is_same && self.is_reported,
                index,
                clock_ms,
                elapsed_ms: time.elapsed_ms,
            };
        }
    }

    /// Makes this the clock of a new leader, and returns that leader's id. The clock never runs back
    /// behind the `last` batch.
    pub(crate) fn lead(&mut self, random_id: u64, last: ClockReading, time: Time) -> u64 {
        let id = self.leader.filter(|_| self.is_own).map_or(random_id, |id| id.wrapping_add(1));
        *self = Self {
            leader: Some(id),
            is_own: true,
            is_reported: true,
            index: last.index + 1,
            clock_ms: self.now_ms(time).max(last.clock_ms),
            elapsed_ms: time.elapsed_ms,
        };
        id
    }
}
