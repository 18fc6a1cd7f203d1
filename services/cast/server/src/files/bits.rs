//! A bit set, used for the blocks that a receiver has or lacks.

/// A set of numbers below a fixed bound.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Bits {
    words: Vec<u64>,
    bound: usize,
    count: usize,
}

impl Bits {
    /// The empty set for numbers below `bound`.
    pub(crate) fn none(bound: usize) -> Self {
        Self { words: vec![0; bound.div_ceil(64)], bound, count: 0 }
    }

    /// The set of all numbers below `bound`.
    pub(crate) fn all(bound: usize) -> Self {
        let mut bits = Self { words: vec![u64::MAX; bound.div_ceil(64)], bound, count: bound };
        if let Some(last) = bits.words.last_mut().filter(|_| !bound.is_multiple_of(64)) {
            *last = (1 << (bound % 64)) - 1;
        }
        bits
    }

    /// Reads what [`to_bytes`](Self::to_bytes) wrote; numbers from `bound` on are left out.
    pub(crate) fn from_bytes(bytes: &[u8], bound: usize) -> Self {
        let mut bits = Self::none(bound);
        for (word, bytes) in bits.words.iter_mut().zip(bytes.chunks(8)) {
            let mut whole = [0; 8];
            whole[..bytes.len()].copy_from_slice(bytes);
            *word = u64::from_le_bytes(whole);
        }
        if let Some(last) = bits.words.last_mut().filter(|_| !bound.is_multiple_of(64)) {
            *last &= (1 << (bound % 64)) - 1;
        }
        bits.count = bits.words.iter().map(|word| word.count_ones() as usize).sum();
        bits
    }

    /// Encodes the set with one bit per number.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.words.iter().flat_map(|word| word.to_le_bytes()).collect()
    }

    pub(crate) fn has(&self, number: usize) -> bool {
        self.words.get(number / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }

    /// Like `to_bytes`, but the empty set takes no bytes.
    pub(crate) fn to_report(&self) -> Vec<u8> {
        if self.count == 0 { Vec::new() } else { self.to_bytes() }
    }

    /// The numbers of the set that are in `range`, in ascending order.
    pub(crate) fn within(&self, range: std::ops::Range<usize>) -> impl Iterator<Item = usize> {
        range.filter(|number| self.has(*number))
    }

    pub(crate) fn extend(&mut self, numbers: impl Iterator<Item = usize>) {
        for number in numbers {
            self.put(number);
        }
    }

    /// Inserts a number. Returns whether it is new.
    pub(crate) fn put(&mut self, number: usize) -> bool {
        let word = &mut self.words[number / 64];
        let is_new = *word >> (number % 64) & 1 == 0;
        *word |= 1 << (number % 64);
        self.count += usize::from(is_new);
        is_new
    }

    /// Removes and returns the lowest number from `start` on.
    pub(crate) fn take_from(&mut self, start: usize) -> Option<usize> {
        let first = start / 64;
        for (index, word) in self.words.iter_mut().enumerate().skip(first) {
            let hidden = if index == first { (1 << (start % 64)) - 1 } else { 0 };
            let seen = *word & !hidden;
            if seen != 0 {
                let bit = seen.trailing_zeros() as usize;
                *word &= !(1 << bit);
                self.count -= 1;
                return Some(index * 64 + bit);
            }
        }
        None
    }

    /// Adds all numbers of `other`, which must have the same bound.
    pub(crate) fn unite(&mut self, other: &Self) {
        for (word, more) in self.words.iter_mut().zip(&other.words) {
            self.count += (more & !*word).count_ones() as usize;
            *word |= more;
        }
    }

    /// The exclusive upper bound of the numbers.
    pub(crate) fn bound(&self) -> usize {
        self.bound
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The numbers in `range` that are not in the set, relative to the start of the range.
    pub(crate) fn lacking(&self, range: std::ops::Range<usize>) -> Self {
        let mut lacking = Self::none(range.len());
        for number in range.clone().filter(|number| !self.has(*number)) {
            lacking.put(number - range.start);
        }
        lacking
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_go_in_and_come_out_in_order() {
        let mut bits = Bits::none(200);
        assert!([150, 3, 64].into_iter().all(|number| bits.put(number)) && !bits.put(3));
        assert_eq!((bits.count(), bits.has(64), bits.has(65)), (3, true, false));
        assert_eq!(Bits::from_bytes(&bits.to_bytes(), 200), bits);
        assert_eq!(Bits::from_bytes(&[0xff; 100], 70), Bits::all(70));
        assert_eq!(bits.lacking(1..5).to_bytes()[0], 0b1011);
        let mut both = Bits::all(4);
        both.unite(&Bits::all(4));
        assert_eq!(both.count(), 4);
        let taken = [0, 4, 65, 0].map(|start| bits.take_from(start));
        assert_eq!((taken, bits.count()), ([Some(3), Some(64), Some(150), None], 0));
    }
}
