//! Chooses the key of each request.

use std::sync::Arc;

use bytes::Bytes;
use synod_sim::Rng;

/// The key of rank n is drawn in proportion to n^-0.99, as in the YCSB benchmarks.
const EXPONENT: f64 = 0.99;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Distribution {
    Uniform,
    /// Few very often, most rarely: Zipf's law, exponent 0.99.
    Zipf,
}

#[derive(Clone, Debug)]
pub struct Keys {
    pub prefix: Arc<str>,
    count: u64,
    /// The cumulative probability of each key. Empty for the uniform distribution.
    shares: Arc<[f64]>,
}

impl Keys {
    /// Creates `count` keys with a fresh prefix.
    pub fn new(count: u64, distribution: Distribution) -> Self {
        let shares = match distribution {
            Distribution::Uniform => Vec::new(),
            Distribution::Zipf => {
                let mut sum = 0.0;
                let sums = (1..=count).map(|rank| {
                    sum += (rank as f64).powf(-EXPONENT);
                    sum
                });
                let sums: Vec<f64> = sums.collect();
                sums.iter().map(|part| part / sum).collect()
            }
        };
        Self { prefix: prefix().into(), count, shares: shares.into() }
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// The name of a key: 23 bytes.
    pub fn name(&self, key: u64) -> Bytes {
        format!("{}{key:08}", self.prefix).into()
    }

    pub fn draw(&self, rng: &mut Rng) -> Bytes {
        if self.shares.is_empty() {
            return self.name(rng.below(self.count));
        }
        let draw = share(rng);
        let rank = self.shares.partition_point(|share| *share < draw) as u64;
        self.name(rank.min(self.count - 1))
    }
}

/// Returns a fresh key prefix, so that a benchmark's keys collide with no others and can be
/// removed.
pub fn prefix() -> String {
    format!("bench-{:08x}/", synod_io::random::u64() as u32)
}

/// A number from 0 to 1.
pub(crate) fn share(rng: &mut Rng) -> f64 {
    (rng.bits() >> 11) as f64 / (1u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn count(keys: &Keys) -> BTreeMap<Bytes, u32> {
        let mut rng = Rng::new(3);
        let mut counts = BTreeMap::new();
        for _ in 0..100_000 {
            *counts.entry(keys.draw(&mut rng)).or_default() += 1;
        }
        counts
    }

    #[test]
    fn uniform_draws_fall_on_all_keys_alike() {
        let keys = Keys::new(100, Distribution::Uniform);
        let counts = count(&keys);
        assert!(counts.keys().all(|key| key.starts_with(keys.prefix.as_bytes())));
        assert_eq!(counts.len(), 100);
        assert!(counts.values().all(|count| (800..1_200).contains(count)), "{counts:?}");
    }

    #[test]
    fn zipf_draws_follow_the_law() {
        let keys = Keys::new(100, Distribution::Zipf);
        let counts = count(&keys);
        let (first, tenth) = (counts[&keys.name(0)], counts[&keys.name(9)]);
        let ratio = f64::from(first) / f64::from(tenth);
        let law = 10f64.powf(EXPONENT);
        assert!((ratio / law - 1.0).abs() < 0.15, "{ratio} instead of {law}");
    }
}
