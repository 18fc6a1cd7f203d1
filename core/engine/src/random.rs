//! The seeded random number generator that the driver provides. Engines have no other source of
//! randomness.

use core::time::Duration;

use rand_core::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// A seeded random number generator (PCG, 128-bit state). A seed gives the same values on every
/// platform.
#[derive(Clone, Debug)]
pub struct Random(Pcg64Mcg);

impl Random {
    /// Creates a generator that is fully determined by `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Pcg64Mcg::seed_from_u64(seed))
    }

    /// 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A draw from `0..bound`, unbiased to within 2^-64 of `bound`.
    ///
    /// # Panics
    /// If `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound of a random number must be above 0");

        // Scaling takes exactly one draw. Rejection sampling would take a varying number.
        ((u128::from(self.bits()) * u128::from(bound)) >> 64) as u64
    }

    /// A draw from `low..=high`.
    ///
    /// # Panics
    /// If `low > high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "the range of a random number must not be empty");
        match (high - low).checked_add(1) {
            Some(bound) => low + self.below(bound),
            // The range covers all of `u64`, so its size does not fit into one.
            None => self.bits(),
        }
    }

    /// A duration from `low..=high`, in whole nanoseconds.
    ///
    /// # Panics
    /// If `low > high`.
    pub fn duration(&mut self, low: Duration, high: Duration) -> Duration {
        Duration::from_nanos(self.between(low.as_nanos() as u64, high.as_nanos() as u64))
    }

    /// Returns true with a probability of `per_million` in a million.
    pub fn chance(&mut self, per_million: u32) -> bool {
        per_million > 0 && self.below(1_000_000) < u64::from(per_million)
    }

    /// Creates a new generator, independent of this one's later values.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self::new(self.bits())
    }
}
