//! Positions and ranges of rows, by the hashes of their keys.

use core::fmt;
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// A row's position in the tree: the first 60 bits of its key's hash.
///
/// A collision is harmless: two keys with the same place are compared as one row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Place(u64);

impl Place {
    /// Number of bits in a place.
    pub const BITS: u8 = 60;

    /// The place of a row whose key has this hash.
    pub const fn of(hash: u64) -> Self {
        Self(hash >> (64 - Self::BITS))
    }

    /// The key hashes that map to this place.
    pub const fn hashes(self) -> RangeInclusive<u64> {
        Span { level: Self::BITS, index: self.0 }.hashes()
    }

    pub(super) const fn number(self) -> u64 {
        self.0
    }

    /// The place with this number, or `None` if the number is out of range.
    pub(super) fn numbered(number: u64) -> Option<Self> {
        (number >> Self::BITS == 0).then_some(Self(number))
    }
}

/// All rows whose hashes begin with the same bits: one of 2^`level` equal parts of all places.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "(u8, u64)", into = "(u8, u64)")]
pub struct Span {
    level: u8,
    index: u64,
}

impl Span {
    pub const ALL: Self = Self { level: 0, index: 0 };

    /// Part number `index` of 2^`level`. `None` if either is out of range.
    pub fn part(level: u8, index: u64) -> Option<Self> {
        (level <= Place::BITS && index >> level == 0).then_some(Self { level, index })
    }

    /// The one of 2^`level` parts that `place` lies in.
    ///
    /// # Panics
    /// If there are more parts than places.
    pub fn around(place: Place, level: u8) -> Self {
        assert!(level <= Place::BITS, "there are no 2^{level} places");
        Self { level, index: place.0 >> (Place::BITS - level) }
    }

    /// Number of leading bits that the span's places share.
    pub const fn level(self) -> u8 {
        self.level
    }

    /// The span's index among the spans of its level.
    pub const fn index(self) -> u64 {
        self.index
    }

    pub fn contains(self, place: Place) -> bool {
        Self::around(place, self.level) == self
    }

    /// The two halves of the span, or `None` if it is a single place.
    pub fn halves(self) -> Option<[Self; 2]> {
        let part = |half| Self::part(self.level + 1, self.index << 1 | half);
        Some([part(0)?, part(1)?])
    }

    /// The key hashes in the span.
    pub const fn hashes(self) -> RangeInclusive<u64> {
        if self.level == 0 {
            return 0..=u64::MAX;
        }
        let below = 64 - self.level;
        let first = self.index << below;
        first..=(first | ((1 << below) - 1))
    }

    /// The span's parts at a finer level.
    pub(super) fn parts(self, level: u8) -> impl ExactSizeIterator<Item = Self> {
        let finer = level - self.level;
        (0..1_u32 << finer)
            .map(move |part| Self { level, index: self.index << finer | u64::from(part) })
    }
}

impl From<Span> for (u8, u64) {
    fn from(span: Span) -> Self {
        (span.level, span.index)
    }
}

impl TryFrom<(u8, u64)> for Span {
    type Error = &'static str;

    fn try_from((level, index): (u8, u64)) -> Result<Self, Self::Error> {
        Self::part(level, index).ok_or("there is no such span")
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/2^{}", self.index, self.level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_divide_the_hashes_without_gaps() {
        assert_eq!(Span::ALL.hashes(), 0..=u64::MAX);
        let parts: [Span; 4] = [0, 1, 2, 3].map(|index| Span::part(2, index).unwrap());
        assert_eq!(Span::ALL.parts(2).collect::<alloc::vec::Vec<_>>(), parts);
        for pair in parts.windows(2) {
            assert_eq!(pair[0].hashes().end() + 1, *pair[1].hashes().start());
        }
        assert_eq!(*parts[3].hashes().end(), u64::MAX);
        let place = Place::of(0xC000_0000_0000_001F);
        assert!(parts[3].contains(place) && !parts[2].contains(place));
        assert_eq!(place.hashes(), 0xC000_0000_0000_0010..=0xC000_0000_0000_001F);
        assert_eq!([Span::part(2, 4), Span::part(61, 0)], [None, None]);
    }
}
