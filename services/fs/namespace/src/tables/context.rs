//! The numbers, clocks and features with which a command is applied.
//!
//! 1. Numbers and the uptime only rise, so no inode, chunk, lease or deletion repeats a number.
//! 2. The inherited leases, and the inodes of unknown age, have numbers that were given out.

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;

use crate::InodeId;
use crate::chunks::Version;
use crate::features::{Feature, Features};

/// The smallest step back of the entries' clock that is noticed. Entries may overtake each other.
const STEP_BACK_MS: u64 = 60_000;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    /// The epoch of the current leader. Duties of earlier epochs are refused.
    epoch: Epoch,
    /// Leases up to this one were granted under earlier leaders.
    inherited: Version,
    /// The last number given to an inode, chunk, lease or deletion.
    last: u64,
    /// The sum of all ticks.
    uptime_ms: u64,
    /// The time in the entry that is being applied.
    now_ms: u64,
}

/// The record of the entries' clock. After a step back, a file of any age may seem young.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct EntryClock {
    /// The time in the last entry that had one.
    last_ms: u64,
    /// The last number that was given out before the latest step back.
    last_before_step: u64,
}

#[derive(Clone)]
pub(crate) struct Context {
    counters: Counters,
    entry_clock: EntryClock,
    features: Features,
}

impl Default for Context {
    fn default() -> Self {
        // The root directory has the first number.
        let counters = Counters { last: 1, ..Counters::default() };
        Self { counters, entry_clock: EntryClock::default(), features: Features::default() }
    }
}

impl Context {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    pub(crate) fn enable(&mut self, feature: Feature) {
        self.features.enable(feature);
    }

    /// The time in the entry that is being applied, since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.counters.now_ms
    }

    pub(crate) fn set_time(&mut self, now_ms: u64) {
        self.counters.now_ms = now_ms;
        // The entries of duties have no time.
        if now_ms == 0 || !self.has(Feature::EntryClock) {
            return;
        }
        if self.entry_clock.last_ms.saturating_sub(now_ms) > STEP_BACK_MS {
            self.entry_clock.last_before_step = self.counters.last;
        }
        self.entry_clock.last_ms = now_ms;
    }

    /// Whether the entries' clock has not stepped back since this inode got its number.
    pub(crate) fn knows_age_of(&self, id: InodeId) -> bool {
        id.0 > self.entry_clock.last_before_step
    }

    /// The sum of all ticks. Everything that expires counts by it.
    pub(crate) fn uptime_ms(&self) -> u64 {
        self.counters.uptime_ms
    }

    pub(crate) fn tick(&mut self, elapsed_ms: u64) {
        self.counters.uptime_ms += elapsed_ms;
    }

    pub(crate) fn last_number(&self) -> u64 {
        self.counters.last
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.counters.last += 1;
        self.counters.last
    }

    /// Leaves the next numbers to a client.
    pub(crate) fn skip_numbers(&mut self, count: u16) {
        self.counters.last += u64::from(count);
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.counters.epoch
    }

    pub(crate) fn begin_epoch(&mut self, epoch: Epoch) {
        self.counters.epoch = epoch;
        self.counters.inherited = Version(self.counters.last);
    }

    /// Whether an earlier leader has granted the lease with this version.
    pub(crate) fn is_inherited(&self, version: Version) -> bool {
        version <= self.counters.inherited
    }

    pub(crate) fn rows(&self) -> (Counters, EntryClock) {
        (self.counters, self.entry_clock)
    }

    pub(crate) fn restore_counters(&mut self, counters: Counters) {
        self.counters = counters;
    }

    pub(crate) fn restore_entry_clock(&mut self, clock: EntryClock) {
        self.enable(Feature::EntryClock);
        self.entry_clock = clock;
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(
            self.counters.inherited.0.max(self.entry_clock.last_before_step) <= self.counters.last
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_back_of_the_clock_counts_only_with_its_feature() {
        let mut context = Context::default();
        let file = InodeId(context.next_number());
        for is_enabled in [false, true] {
            if is_enabled {
                context.enable(Feature::Delegations);
            }
            context.set_time(2 * STEP_BACK_MS);
            context.set_time(1);
            assert_eq!(context.knows_age_of(file), !is_enabled);
        }
        assert!(!context.has(Feature::Objects), "a later flag raises no earlier one");
        context.assert_invariants();
    }
}
