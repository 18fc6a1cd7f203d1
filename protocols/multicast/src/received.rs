//! The set of message numbers that a member has received from one sender, across views.

use alloc::collections::BTreeMap;
use core::ops::RangeInclusive;

/// Maximum number of gaps that are tracked per sender. Beyond it, the oldest gap counts as received.
const MAX_GAPS: usize = 1024;

/// All numbers up to `highest`, except for the gaps.
#[derive(Clone, Default, Hash)]
pub(crate) struct Received {
    /// The highest number that is known to exist.
    highest: u64,
    /// First and last number of each run that was not received.
    gaps: BTreeMap<u64, u64>,
    /// Messages up to this number were sent before this member joined, and do not count as missed.
    baseline: Option<u64>,
    /// Messages up to this number were sent in earlier views, so only catch-up can bring them.
    reported: Option<u64>,
}

impl Received {
    pub(crate) fn highest(&self) -> u64 {
        self.highest
    }

    pub(crate) fn baseline(&self) -> u64 {
        self.baseline.unwrap_or(self.highest)
    }

    /// Whether a summary has listed this sender.
    pub(crate) fn is_reported(&self) -> bool {
        self.reported.is_some()
    }

    /// Adds a number. Returns whether it is new.
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        if number > self.highest {
            self.extend(number - 1);
            self.highest = number;
            return true;
        }
        let gap = self.gaps.range(..=number).next_back().filter(|(_, last)| number <= **last);
        let Some((&first, &last)) = gap else { return false };
        self.gaps.remove(&first);
        if first < number {
            self.add_gap(first, number - 1);
        }
        if number < last {
            self.add_gap(number + 1, last);
        }
        true
    }

    /// Adds the number of a message that was delivered in its own view. All later messages are expected too.
    pub(crate) fn deliver(&mut self, number: u64) {
        self.baseline = Some(self.baseline.unwrap_or(u64::MAX).min(number));
        self.insert(number);
    }

    /// Records a summary's claim that messages up to `highest` exist. Only the first summary sets the baseline.
    pub(crate) fn report(&mut self, baseline: u64, highest: u64) {
        if self.reported.is_none() {
            self.baseline = Some(self.baseline.unwrap_or(u64::MAX).min(baseline));
        }
        self.reported = self.reported.max(Some(highest));
        self.extend(highest);
    }

    /// The runs of messages that were sent in earlier views after this member joined, and were not received.
    pub(crate) fn missed(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let (low, high) = (self.baseline().saturating_add(1), self.reported.unwrap_or(0));
        let runs = self.gaps.iter().map(move |(first, last)| low.max(*first)..=high.min(*last));
        runs.filter(|run| !run.is_empty())
    }

    fn extend(&mut self, highest: u64) {
        if highest > self.highest {
            self.add_gap(self.highest + 1, highest);
            self.highest = highest;
        }
    }

    fn add_gap(&mut self, first: u64, last: u64) {
        self.gaps.insert(first, last);
        if self.gaps.len() > MAX_GAPS {
            self.gaps.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn gaps_are_filled_once_and_count_only_above_the_baseline() {
        let mut received = Received::default();
        received.report(3, 3);
        received.deliver(9);
        received.report(0, 12);
        assert_eq!([6, 6, 9].map(|number| received.insert(number)), [true, false, false]);
        assert_eq!(received.missed().collect::<Vec<_>>(), [4..=5, 7..=8, 10..=12]);
    }
}
