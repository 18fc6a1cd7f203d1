//! Maps instances to the records that hold their values, so that a checkpoint knows what to keep
//! and old values can be read back.
//!
//! Records hold instances in any order, and a later record replaces only the instances that it
//! overlaps. The map is therefore a list in record order, in which the last record that holds an
//! instance wins.

use alloc::collections::VecDeque;
use core::hash::{Hash, Hasher};

use synod_consensus::{Batch, Index};

/// The records of a node, by number: those it replayed and those it persisted.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    count: u64,
    /// The records with values, oldest first.
    stretches: VecDeque<Stretch>,
    max_stretch_bytes: usize,
}

/// Consecutive records, with runs that follow each other.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Stretch {
    /// The first of the records.
    number: u64,
    first: Index,
    last: Index,
    size_bytes: usize,
}

impl Written {
    /// Creates an empty map. Consecutive records are grouped into stretches of up to
    /// `max_stretch_bytes`.
    pub(crate) fn new(max_stretch_bytes: usize) -> Self {
        Self { count: 0, stretches: VecDeque::new(), max_stretch_bytes }
    }

    /// Whether there is no record yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Counts a record without values.
    pub(crate) fn other(&mut self) {
        self.count += 1;
    }

    /// Counts a record with these values.
    pub(crate) fn values(&mut self, batch: &Batch) {
        self.count += 1;
        let first = batch.first();
        let last = batch.last();
        let size_bytes = batch.size_bytes();

        // Joining records keeps the map small when batches are small.
        match self.stretches.back_mut() {
            Some(stretch)
                if stretch.last.next() == first
                    && stretch.size_bytes + size_bytes <= self.max_stretch_bytes =>
            {
                stretch.last = last;
                stretch.size_bytes += size_bytes;
            }
            Some(_) | None => {
                self.stretches.push_back(Stretch { number: self.count, first, last, size_bytes });
            }
        }
    }

    /// Drops the oldest records after a snapshot up to `index`, keeping about `keep_bytes` of the
    /// values that it covers. Returns how many of the newest records a checkpoint must keep, and
    /// the last instance that may have been dropped, if any.
    pub(crate) fn keep(&mut self, index: Index, keep_bytes: usize) -> (u64, Option<Index>) {
        let is_covered = |stretch: &Stretch| stretch.last <= index;
        let covered = self.stretches.iter().take_while(|stretch| is_covered(stretch));
        let mut size_bytes: usize = covered.map(|stretch| stretch.size_bytes).sum();
        let mut given_up = None;
        while size_bytes > keep_bytes
            && let Some(stretch) = self.stretches.pop_front_if(|stretch| is_covered(stretch))
        {
            size_bytes -= stretch.size_bytes;

            // Records are not in the order of their instances, so the last one need not reach
            // furthest.
            given_up = given_up.max(Some(stretch.last));
        }
        (self.stretches.front().map_or(0, |stretch| self.count + 1 - stretch.number), given_up)
    }

    /// Bytes of values in records that reach beyond `index`.
    pub(crate) fn bytes_beyond(&self, index: Index) -> usize {
        let beyond = self.stretches.iter().filter(|stretch| stretch.last > index);
        beyond.map(|stretch| stretch.size_bytes).sum()
    }

    /// The first and last of the records to read for the value at `from` and about `max_bytes` behind it.
    /// Some of what they hold may have been replaced.
    pub(crate) fn holding(&self, from: Index, max_bytes: usize) -> Option<(u64, u64)> {
        let holds = |stretch: &Stretch| (stretch.first..=stretch.last).contains(&from);

        // An instance may be accepted in several ballots. The newest record has the current value.
        let position = self.stretches.iter().rposition(holds)?;
        let mut size_bytes = 0;
        let mut end = position;
        while let Some(stretch) = self.stretches.get(end)
            && (end == position || size_bytes + stretch.size_bytes <= max_bytes)
        {
            size_bytes += stretch.size_bytes;
            end += 1;
        }

        let last = self.stretches.get(end).map_or(self.count, |next| next.number - 1);
        Some((self.stretches[position].number, last))
    }

    /// Only the newest `keeps` records are kept.
    pub(crate) fn retain(&mut self, keeps: u64) {
        let oldest = (self.count + 1).saturating_sub(keeps);
        while self.stretches.pop_front_if(|stretch| stretch.number < oldest).is_some() {}
    }
}

/// Hashes record numbers relative to the newest record, so the number of earlier records does not
/// matter.
impl Hash for Written {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for Stretch { number, first, last, size_bytes } in &self.stretches {
            (self.count - number, first, last, size_bytes).hash(hasher);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_consensus::{Epoch, Payload};

    use super::*;

    /// Creates a batch with 8 bytes per instance.
    fn batch(first: u64, last: u64) -> Batch {
        let count = (last - first + 1) as usize;
        Batch::new(Index(first), Epoch(1), vec![Payload::Noop; count])
    }

    fn keeps(written: &Written, index: u64, keep_bytes: usize) -> (u64, Option<u64>) {
        let (keeps, given_up) = written.clone().keep(Index(index), keep_bytes);
        (keeps, given_up.map(|index| index.0))
    }

    #[test]
    fn a_checkpoint_keeps_every_record_that_reaches_beyond_it() {
        let mut written = Written::new(0);
        written.other();
        for (first, last) in [(1, 10), (21, 30), (11, 20), (31, 40)] {
            written.values(&batch(first, last));
        }
        written.other();
        assert_eq!(keeps(&written, 10, 0), (4, Some(10)));
        assert_eq!(keeps(&written, 20, 0), (4, Some(10)), "21..30 lies before 11..20");
        assert_eq!(keeps(&written, 30, 0), (2, Some(30)));
        assert_eq!(keeps(&written, 30, 80), (3, Some(30)), "80 bytes before it");
        assert_eq!(keeps(&written, 40, 0), (0, Some(40)));
        assert_eq!(keeps(&written, 40, 1000), (5, None));
        assert_eq!((written.bytes_beyond(Index(10)), written.bytes_beyond(Index(30))), (240, 80));
    }

    #[test]
    fn of_the_records_that_hold_an_instance_the_last_one_counts() {
        let mut written = Written::new(1000);
        (1..=5).for_each(|index| written.values(&batch(2 * index - 1, 2 * index)));
        assert_eq!(written.stretches.len(), 1);
        written.other();
        written.values(&batch(3, 4));
        assert_eq!(written.holding(Index(2), 1), Some((1, 6)));
        assert_eq!(written.holding(Index(2), 96), Some((1, 7)));
        assert_eq!(written.holding(Index(3), 1), Some((7, 7)));
        assert_eq!(written.holding(Index(5), 1), Some((1, 6)));
        assert_eq!(written.holding(Index(11), 1), None);
        written.retain(1);
        assert_eq!(written.holding(Index(2), 1), None);
    }

    #[test]
    fn only_the_newest_records_are_retained() {
        let mut written = Written::new(0);
        (1..=4).for_each(|index| written.values(&batch(index, index)));
        assert_eq!(written.count(), 4);
        written.retain(2);
        let held = [1, 2, 3, 4].map(|index| written.holding(Index(index), 1).is_some());
        assert_eq!(held, [false, false, true, true]);
        written.retain(9);
        assert!(written.holding(Index(3), 1).is_some(), "more than there are");
    }
}
