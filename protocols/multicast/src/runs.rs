//! Run-length encoded sets of packet numbers, used to list received or missing packets.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

/// A run-length encoded set of numbers.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Runs {
    /// All numbers in the set are greater than this.
    pub after: u64,
    /// The runs: a count of numbers to skip, then a count of numbers to include.
    pub runs: Vec<(u32, u32)>,
}

impl Runs {
    /// Creates an empty set for numbers greater than `after`.
    pub fn after(after: u64) -> Self {
        Self { after, runs: Vec::new() }
    }

    /// Creates a set from ascending numbers.
    pub fn of(numbers: impl IntoIterator<Item = u64>) -> Self {
        let mut numbers = numbers.into_iter().peekable();
        let mut runs = Self::after(numbers.peek().map_or(0, |first| first.saturating_sub(1)));
        numbers.for_each(|number| runs.push(number));
        runs
    }

    /// Adds a number above all others.
    pub fn push(&mut self, number: u64) {
        let left_out = number.saturating_sub(self.last() + 1) as u32;
        match self.runs.last_mut() {
            Some((_, taken)) if left_out == 0 => *taken += 1,
            _ => self.runs.push((left_out, 1)),
        }
    }

    /// The highest number, or `after` if the set is empty.
    pub fn last(&self) -> u64 {
        let lengths =
            self.runs.iter().map(|(left_out, taken)| u64::from(*left_out) + u64::from(*taken));
        lengths.fold(self.after, u64::saturating_add)
    }

    pub fn contains(&self, number: u64) -> bool {
        let mut end = self.after;
        self.runs.iter().any(|(left_out, taken)| {
            let begin = end.saturating_add(u64::from(*left_out));
            end = begin.saturating_add(u64::from(*taken));
            begin < number && number <= end
        })
    }

    /// Iterates in ascending order. A set received from a peer can be huge, so limit the iteration.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        let mut end = self.after;
        self.runs.iter().flat_map(move |(left_out, taken)| {
            let begin = end.saturating_add(u64::from(*left_out));
            end = begin.saturating_add(u64::from(*taken));
            (begin..end).map(|before| before + 1)
        })
    }
}

impl fmt::Display for Runs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut end = self.after;
        for (index, (left_out, taken)) in self.runs.iter().enumerate() {
            let begin = end.saturating_add(u64::from(*left_out));
            end = begin.saturating_add(u64::from(*taken));
            f.write_str(if index > 0 { "," } else { "" })?;
            match taken {
                1 => write!(f, "{end}")?,
                _ => write!(f, "{}-{end}", begin.saturating_add(1))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn numbers_round_trip_and_are_found() {
        let numbers = [4, 5, 6, 9, 12, 13];
        let runs = Runs::of(numbers);
        assert_eq!(runs.iter().collect::<Vec<_>>(), numbers);
        assert_eq!(runs.to_string(), "4-6,9,12-13");
        assert_eq!((runs.last(), runs.runs.len()), (13, 3));
        assert!((0..20).all(|number| runs.contains(number) == numbers.contains(&number)));
        assert_eq!(Runs::after(7).last(), 7);
    }

    #[test]
    fn malformed_runs_from_peers_are_harmless() {
        let runs = Runs { after: u64::MAX - 3, runs: [(u32::MAX, u32::MAX); 3].into() };
        assert_eq!((runs.last(), runs.iter().count(), runs.contains(5)), (u64::MAX, 0, false));
    }
}
