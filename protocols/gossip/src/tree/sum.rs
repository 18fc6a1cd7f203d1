//! The sum of a set of rows. The difference of two sums identifies a single differing row.
//!
//! A row at place x whose version hashes to h adds h, hx and hx² to three numbers modulo a prime.
//! If two sets differ in one row, by d, their sums differ by d, dx and dx². The second divided by
//! the first is x, and the third confirms it. With two differing rows this check always fails,
//! because d₁d₂(x₁ - x₂)² is not zero in a field. With more it passes only by chance.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::Place;

/// 2⁶¹ - 1, a Mersenne prime: reduction takes a shift and an addition.
const PRIME: u64 = (1 << 61) - 1;

/// The sum of a set of rows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(from = "[u64; 3]")]
pub struct Sum([u64; 3]);

/// Reduces the values, because a peer may send any numbers.
impl From<[u64; 3]> for Sum {
    fn from(values: [u64; 3]) -> Self {
        Self(values.map(reduce))
    }
}

impl Sum {
    /// The sum of the empty set.
    pub const ZERO: Self = Self([0; 3]);

    /// The sum of a single row.
    pub(super) fn of(place: Place, version: u64) -> Self {
        let hash = reduce(scatter(version ^ scatter(place.number()))).max(1);
        let first = times(hash, place.number());
        Self([hash, first, times(first, place.number())])
    }

    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// The sum of the rows of both sets.
    pub fn plus(self, other: Self) -> Self {
        let [a, b, c] = self.0;
        let [d, e, f] = other.0;
        Self([plus(a, d), plus(b, e), plus(c, f)])
    }

    /// The sum of this set's rows without those of `other`.
    pub fn minus(self, other: Self) -> Self {
        self.plus(Self(other.0.map(|value| PRIME - value)))
    }

    /// For a difference of two sums, the place of the differing row, if there is exactly one.
    pub(super) fn single(self) -> Option<Place> {
        let [difference, first, second] = self.0;
        if difference == 0 || times(difference, second) != times(first, first) {
            return None;
        }
        Place::numbered(times(first, inverse(difference)))
    }
}

impl fmt::Display for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}", self.0[0] >> 45)
    }
}

/// Mixes the bits of a possibly weak hash (the finalizer of `SplitMix64`).
fn scatter(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    bits ^ (bits >> 31)
}

/// Any number modulo the prime.
fn reduce(value: u64) -> u64 {
    let folded = (value & PRIME) + (value >> 61);
    if folded >= PRIME { folded - PRIME } else { folded }
}

fn plus(a: u64, b: u64) -> u64 {
    reduce(a + b)
}

fn times(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    plus(product as u64 & PRIME, (product >> 61) as u64)
}

/// The multiplicative inverse: `value` to the power of `PRIME - 2` (Fermat).
fn inverse(value: u64) -> u64 {
    let (mut result, mut power, mut exponent) = (1, value, PRIME - 2);
    while exponent > 0 {
        if exponent & 1 == 1 {
            result = times(result, power);
        }
        power = times(power, power);
        exponent >>= 1;
    }
    result
}

#[cfg(test)]
mod tests {
    use synod_engine::Random;

    use super::*;

    #[test]
    fn a_single_difference_is_identified_and_two_never_are() {
        let mut random = Random::new(1);
        for _ in 0..2000 {
            let [one, other] = [0; 2].map(|_| Place::of(random.bits()));
            let [old, new] = [0; 2].map(|_| random.bits());
            let written = Sum::of(one, new).minus(Sum::of(one, old));
            let [here, there] = [Sum::of(one, old), Sum::ZERO.minus(Sum::of(one, old))];
            assert_eq!([written, here, there].map(Sum::single), [Some(one); 3]);
            assert_eq!(written.plus(Sum::of(other, old)).single(), None);
        }
        assert_eq!(Sum::ZERO.single(), None);
    }

    #[test]
    fn out_of_range_numbers_are_reduced_modulo_the_prime() {
        let sum = Sum::of(Place::of(7 << 4), 7);
        assert_eq!(Sum::from(sum.0.map(|value| value + PRIME)), sum);
        assert_eq!(Sum::from([u64::MAX; 3]), Sum([u64::MAX % PRIME; 3]));
        assert_eq!(Sum::from([PRIME; 3]), Sum::ZERO);
        for value in [1, 2, 12345, PRIME - 1] {
            assert_eq!(times(value, inverse(value)), 1);
        }
    }
}
