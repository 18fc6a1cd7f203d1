//! Batches in memory, with lookup by index, slicing, and a total size in bytes.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_consensus::{Batch, Index};

/// Batches in index order. They never overlap, but there may be gaps.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Runs {
    pub(crate) batches: VecDeque<Batch>,
    size_bytes: usize,
}

impl Runs {
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub fn iter(&self) -> impl Iterator<Item = &Batch> {
        self.batches.iter()
    }

    pub fn last(&self) -> Option<&Batch> {
        self.batches.back()
    }

    /// The batch that holds `index`.
    pub fn at(&self, index: Index) -> Option<&Batch> {
        self.batches.get(self.position(index)).filter(|batch| batch.first() <= index)
    }

    /// The batches that end at `index` or later.
    pub fn reaching(&self, index: Index) -> impl Iterator<Item = &Batch> {
        self.batches.range(self.position(index)..)
    }

    /// The entries from `from` on that fit into one message: all of one epoch, at least one entry,
    /// otherwise at most `max_bytes`. Small batches are joined, so that a lagging follower needs
    /// few messages.
    pub fn run_from(&self, from: Index, max_bytes: usize) -> Option<Batch> {
        let batch = self.at(from)?;
        let run = batch.slice(from..=batch.last())?.head(max_bytes);
        let mut last = run.last();
        let mut size_bytes = run.size_bytes();

        // A membership entry is recognised only in a batch of its own.
        let is_alone = |batch: &Batch| batch.members().is_some();
        if last < batch.last() || is_alone(&run) {
            return Some(run);
        }

        let more = self.reaching(last.next()).take_while(|batch| {
            size_bytes += batch.size_bytes();
            let follows = batch.first() == last.next() && batch.epoch() == run.epoch();
            last = batch.last();
            follows && size_bytes <= max_bytes && !is_alone(batch)
        });
        let more: Vec<&Batch> = more.collect();
        if more.is_empty() {
            return Some(run);
        }

        let payloads = core::iter::once(&run).chain(more).flat_map(Batch::payloads);
        Some(Batch::new(from, run.epoch(), payloads.cloned().collect::<Vec<_>>()))
    }

    /// The entries from `first` to `last`, in batches.
    pub fn range(&self, first: Index, last: Index) -> impl Iterator<Item = Batch> {
        self.reaching(first).map_while(move |batch| batch.slice(first..=last))
    }

    /// Total size of the entries after `index`, in bytes.
    pub fn size_behind(&self, index: Index) -> usize {
        let from = index.next();
        let size = |batch: &Batch| match batch.first() < from {
            true => batch.slice(from..=batch.last()).map_or(0, |part| part.size_bytes()),
            false => batch.size_bytes(),
        };
        self.reaching(from).map(size).sum()
    }

    /// Inserts a batch, replacing any entries at the same indices.
    pub fn put(&mut self, batch: Batch) {
        self.size_bytes += batch.size_bytes();

        // Nearly every batch is appended at the end.
        if self.last().is_none_or(|last| last.last() < batch.first()) {
            return self.batches.push_back(batch);
        }

        // Only the first overlapping batch can reach out in front, and only the last one behind.
        // These parts are kept.
        let mut position = self.position(batch.first());
        let mut before = None;
        while let Some(old) = self.batches.get(position).filter(|old| old.first() <= batch.last()) {
            let old = old.clone();
            self.batches.remove(position);
            self.size_bytes -= old.size_bytes();
            let front = batch.first().previous().and_then(|last| old.slice(old.first()..=last));
            let back = old.slice(batch.last().next()..=old.last());
            self.size_bytes +=
                [&front, &back].into_iter().flatten().map(Batch::size_bytes).sum::<usize>();
            before = before.or(front);
            if let Some(back) = back {
                self.batches.insert(position, back);
                break;
            }
        }

        if let Some(front) = before {
            self.batches.insert(position, front);
            position += 1;
        }
        self.batches.insert(position, batch);
    }

    /// Removes the entries from `from` on.
    pub fn truncate(&mut self, from: Index) {
        while let Some(batch) = self.batches.pop_back_if(|batch| batch.last() >= from) {
            self.size_bytes -= batch.size_bytes();
            if let Some(kept) = from.previous().and_then(|last| batch.slice(batch.first()..=last)) {
                self.size_bytes += kept.size_bytes();
                self.batches.push_back(kept);
            }
        }
    }

    /// Removes the entries up to `to`.
    pub fn compact(&mut self, to: Index) {
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.first() <= to) {
            self.size_bytes -= batch.size_bytes();
            if let Some(kept) = batch.slice(to.next()..=batch.last()) {
                self.size_bytes += kept.size_bytes();
                self.batches.push_front(kept);
            }
        }
    }

    /// Removes the first batch, if it ends at or before `to` and the total size exceeds
    /// `max_bytes`.
    pub fn evict(&mut self, to: Index, max_bytes: usize) -> Option<Batch> {
        let is_too_much = self.size_bytes > max_bytes;
        let batch = self.batches.pop_front_if(|batch| is_too_much && batch.last() <= to)?;
        self.size_bytes -= batch.size_bytes();
        Some(batch)
    }

    /// The position of the first batch that ends at `index` or later. The search starts at the end,
    /// where nearly all lookups are. A full binary search would cause cache misses.
    fn position(&self, index: Index) -> usize {
        let count = self.batches.len();
        let mut low = 0;
        let mut high = count;
        let mut step = 1;

        // Doubling steps from the end find a short range, which the binary search then narrows.
        while step <= count {
            if self.batches[count - step].last() < index {
                low = count - step + 1;
                break;
            }
            high = count - step;
            step *= 2;
        }

        while low < high {
            let middle = low.midpoint(high);
            if self.batches[middle].last() < index {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_consensus::{Epoch, Payload};

    use super::*;

    fn batch(first: u64, last: u64) -> Batch {
        let count = (last - first + 1) as usize;
        Batch::new(Index(first), Epoch(1), vec![Payload::Noop; count])
    }

    fn runs(batches: &[(u64, u64)]) -> Runs {
        let mut runs = Runs::default();
        batches.iter().for_each(|(first, last)| runs.put(batch(*first, *last)));
        runs
    }

    #[test]
    fn every_index_is_found_by_searching_from_the_end() {
        let pairs: Vec<_> = (1..=39).step_by(2).map(|first| (first, first + 1)).collect();
        let runs = runs(&pairs);
        for index in 1..=40 {
            assert_eq!(runs.position(Index(index)) as u64, (index - 1) / 2);
            let left = (40 - index) as usize * Payload::Noop.size_bytes();
            assert_eq!(runs.size_behind(Index(index)), left);
        }
        assert_eq!((runs.position(Index(0)), runs.position(Index(41))), (0, 20));
        assert_eq!(Runs::default().position(Index(1)), 0);
    }

    #[test]
    fn truncated_and_evicted_entries_are_not_counted() {
        let mut runs = runs(&[(1, 4), (6, 9), (10, 12)]);
        let noop = Payload::Noop.size_bytes();
        assert_eq!((runs.size_bytes(), runs.at(Index(5))), (11 * noop, None));
        runs.truncate(Index(11));
        runs.compact(Index(2));
        let left: Vec<_> = runs.iter().map(|batch| (batch.first().0, batch.last().0)).collect();
        assert_eq!((left, runs.size_bytes()), (vec![(3, 4), (6, 9), (10, 10)], 7 * noop));
        assert_eq!(runs.evict(Index(3), 0), None, "it reaches beyond");
        assert_eq!(runs.evict(Index(9), 7 * noop), None, "it fits");
        let evicted = [5, 5, 0, 0].map(|max| runs.evict(Index(9), max * noop));
        let evicted = evicted.map(|batch| batch.map(|batch| batch.first().0));
        assert_eq!((evicted, runs.size_bytes()), ([Some(3), None, Some(6), None], noop));
    }

    #[test]
    fn a_message_takes_small_batches_of_one_epoch_together() {
        let (noop, ends) = (Payload::Noop.size_bytes(), |run: Option<Batch>| run.unwrap().last().0);
        let mut runs = runs(&[(1, 2), (3, 3), (4, 6), (9, 9)]);
        runs.put(Batch::new(Index(10), Epoch(2), vec![Payload::Noop]));
        for (from, max_bytes, expected) in
            [(1, 0, 1), (1, 2, 2), (1, 3, 3), (1, 5, 3), (2, 5, 6), (1, 99, 6), (9, 99, 9)]
        {
            let last = ends(runs.run_from(Index(from), max_bytes * noop));
            assert_eq!(last, expected, "from {from}, {max_bytes} entries at most");
        }
        assert_eq!(runs.run_from(Index(7), 99), None, "a gap");
        runs.put(Batch::new(Index(11), Epoch(2), vec![Payload::Members(Default::default())]));
        runs.put(Batch::new(Index(12), Epoch(2), vec![Payload::Noop]));
        assert_eq!([10, 11].map(|from| ends(runs.run_from(Index(from), 1 << 20))), [10, 11]);
    }
}
