//! Longer election timeouts while elections take longer than the configured ones.
//!
//! A vote is sent only after it is synced. If syncs outlast the timeout, every election is abandoned before its answers
//! arrive, and no leader is ever elected. Only such *late* answers raise the timeout. A partition or a split vote does
//! not, so recovery from those is as quick as without backoff.

use core::hash::{Hash, Hasher};

use synod_consensus::Epoch;

/// The timeout grows to at most 64 times the configured one.
const MAX_DOUBLINGS: u32 = 6;

/// Counts the elections that were too slow since a leader was last known.
#[derive(Clone, Default, Debug)]
pub struct Backoff {
    /// The newest epoch at the last election timeout.
    timed_out: Epoch,
    /// Elections up to this epoch began before the last change of the count, and do not change it again.
    counted: Epoch,
    slow_elections: u32,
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
            self.slow_elections = (self.slow_elections + 1).min(MAX_DOUBLINGS + 1);
        }
    }

    /// `epoch` has a leader.
    pub fn reset(&mut self, epoch: Epoch) {
        self.counted = epoch;
        self.slow_elections = 0;
    }

    /// The multiplier of the timeout. One slow election does not raise it: a single stall explains that.
    #[must_use]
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
}
