//! Longer election timeouts while elections take longer than the configured ones.
//!
//! A vote is sent only after it is synced. If syncs outlast the timeout, every election is abandoned before its answers
//! arrive, and no leader is ever elected. Only such *late* answers raise the timeout. A partition or a split vote does
//! not, so recovery from those is as quick as without backoff.

use core::hash::{Hash, Hasher};

use synod_consensus::Epoch;
use synod_engine::Instant;

use crate::Timing;

/// Doubling raises the timeout to at most 64 times the configured one.
const MAX_DOUBLINGS: u32 = 6;
/// A measured delay raises it to at most 256 times.
const MAX_MEASURED_DOUBLINGS: u32 = 8;
/// The longest timeout covers the delay of a late answer this many times. An election takes two syncs
/// in a row, and no other node may time out meanwhile.
const DELAYS_PER_TIMEOUT: u32 = 6;

/// Counts the elections that were too slow since a leader was last known.
#[derive(Clone, Default, Debug)]
pub struct Backoff {
    /// The newest epoch at the last election timeout.
    timed_out: Epoch,
    /// Elections up to this epoch began before the last change of the count, and do not change it again.
    counted: Epoch,
    slow_elections: u32,
    /// The first election after `counted` that timed out, and when.
    overdue: Option<(Epoch, Instant)>,
}

impl Backoff {
    /// The election timer fired while `newest` was the newest epoch.
    pub fn timed_out(&mut self, newest: Epoch) {
        self.timed_out = newest;
    }

    /// An answer in the election for `epoch` arrived while `newest` was the newest epoch.
    pub fn answered(&mut self, epoch: Epoch, newest: Epoch) {
        // An answer is late if its election has already timed out. Only the first late answer
        // counts, so that one slow election adds at most one doubling.
        if self.counted < epoch && epoch <= self.timed_out {
            self.counted = newest;
            self.slow_elections += u32::from(self.slow_elections <= MAX_DOUBLINGS);
        }
    }

    /// Like [`Self::timed_out`], for an engine that calls [`Self::answered_at`].
    #[doc(hidden)]
    pub fn timed_out_at(&mut self, newest: Epoch, now: Instant) {
        self.timed_out(newest);
        if self.overdue.is_none_or(|(epoch, _)| epoch <= self.counted) {
            self.overdue = Some((newest, now));
        }
    }

    /// Like [`Self::answered`], and raises the timeout at once as far as the answer's delay requires.
    /// Each doubling alone would cost another election.
    #[doc(hidden)]
    pub fn answered_at(&mut self, epoch: Epoch, newest: Epoch, now: Instant, timing: &Timing) {
        let overdue = self.overdue.filter(|(first, _)| self.counted < epoch && *first == epoch);
        self.answered(epoch, newest);

        let Some((_, since)) = overdue.filter(|_| self.factor() > 1) else { return };
        let needed = now.since(since) * DELAYS_PER_TIMEOUT;
        while self.slow_elections <= MAX_MEASURED_DOUBLINGS
            && timing.election_timeout_max() * self.factor() < needed
        {
            self.slow_elections += 1;
        }
    }

    /// `epoch` has a leader.
    pub fn reset(&mut self, epoch: Epoch) {
        self.counted = epoch;
        self.slow_elections = 0;
    }

    /// The multiplier of the timeout. One slow election does not raise it: a single stall explains that.
    pub fn factor(&self) -> u32 {
        1 << self.slow_elections.saturating_sub(1)
    }
}

/// Only the factor is hashed. The other fields affect nothing but the length of later timeouts, and would multiply the
/// explorer's states.
impl Hash for Backoff {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.factor().hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn only_late_answers_raise_the_factor_and_a_leader_resets_it() {
        let mut backoff = Backoff::default();
        for epoch in (1..10).map(Epoch) {
            backoff.answered(epoch, epoch);
            backoff.timed_out(epoch);
        }
        assert_eq!(backoff.factor(), 1, "split votes");
        for (epoch, factor) in (10..).map(Epoch).zip([1, 2, 4, 8, 16, 32, 64, 64]) {
            backoff.timed_out(epoch);
            backoff.answered(epoch, epoch);
            backoff.answered(epoch, epoch);
            assert_eq!(backoff.factor(), factor);
        }
        backoff.reset(Epoch(20));
        assert_eq!(backoff.factor(), 1);
    }

    #[test]
    fn the_second_late_answer_raises_the_timeout_to_cover_its_delay() {
        let mut backoff = Backoff::default();
        let mut now = Instant::START;
        for (epoch, factor) in [(Epoch(1), 1), (Epoch(2), 64)] {
            backoff.timed_out_at(epoch, now);
            now = now + Duration::from_secs(4);
            backoff.answered_at(epoch, epoch, now, &Timing::default());
            assert_eq!(backoff.factor(), factor);
        }
    }
}
