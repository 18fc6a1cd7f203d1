//! The written bytes of a file that have not been sent yet.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The size of the pieces in which long runs are sent: the largest atomic write.
pub(crate) const PIECE_BYTES: usize = 8 << 20;
/// A run of this length is expected to fill a piece, and gets its memory at once.
const LONG_RUN_BYTES: usize = 512 << 10;
/// A run of this length is not joined to a write that ends where it begins.
const MAX_JOINED_BYTES: usize = 256 << 10;

/// Runs of bytes by their offset. No two overlap.
#[derive(Default)]
pub(crate) struct Extents {
    runs: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
}

impl Extents {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn count(&self) -> usize {
        self.runs.len()
    }

    pub(crate) fn starts_at_or_after(&self, offset: u64) -> bool {
        self.runs.first_key_value().is_none_or(|(start, _)| *start >= offset)
    }

    pub(crate) fn insert(&mut self, offset: u64, bytes: &[u8]) {
        let before = self.runs.range(..=offset).next_back();
        let before = before.filter(|(start, run)| **start + run.len() as u64 >= offset);
        let start = before.map_or(offset, |(start, _)| *start);
        let mut run = self.remove(start).unwrap_or_default();
        let at = (offset - start) as usize;
        if (LONG_RUN_BYTES..PIECE_BYTES).contains(&(at + bytes.len())) && at == run.len() {
            run.reserve_exact(PIECE_BYTES - run.len());
        }
        let (inside, beyond) = bytes.split_at(bytes.len().min(run.len() - at));
        run[at..][..inside.len()].copy_from_slice(inside);
        run.extend_from_slice(beyond);
        let end = offset + bytes.len() as u64;
        // Joining copies the later run, so descending writes would take quadratic time without a limit.
        while let Some((&next, later)) = self.runs.range(start..=end).next()
            && (next < end || later.len() < MAX_JOINED_BYTES)
        {
            let later = self.remove(next).unwrap_or_default();
            run.extend_from_slice(later.get((end - next) as usize..).unwrap_or_default());
        }
        self.put(start, run);
    }

    /// Takes a whole piece from the front of the run that has this offset, if the run is that long.
    pub(crate) fn take_piece(&mut self, offset: u64) -> Option<(u64, Bytes)> {
        let (&start, _) =
            self.runs.range(..=offset).next_back().filter(|(_, run)| run.len() >= PIECE_BYTES)?;
        let mut run = self.remove(start)?;
        self.put(start + PIECE_BYTES as u64, run.split_off(PIECE_BYTES));
        Some((start, run.into()))
    }

    /// Takes all runs, in the order of their offsets.
    pub(crate) fn take(&mut self) -> Vec<(u64, Bytes)> {
        std::mem::take(self).runs.into_iter().map(|(offset, run)| (offset, run.into())).collect()
    }

    fn put(&mut self, offset: u64, run: Vec<u8>) {
        self.bytes += run.len();
        self.runs.extend((!run.is_empty()).then_some((offset, run)));
    }

    fn remove(&mut self, offset: u64) -> Option<Vec<u8>> {
        self.runs.remove(&offset).inspect(|run| self.bytes -= run.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_three_writes_give_the_runs_of_a_model() {
        let ranges: Vec<_> =
            (0..6).flat_map(|start| (start + 1..7).map(move |end| start..end)).collect();
        for number in 0..ranges.len().pow(3) {
            let (mut extents, mut model) = (Extents::default(), [0; 7]);
            for step in 0..3 {
                let range = ranges[number / ranges.len().pow(step) % ranges.len()].clone();
                model[range.clone()].fill(step as u8 + 1);
                extents.insert(range.start as u64, &model[range]);
            }
            assert_eq!(extents.bytes(), model.iter().filter(|byte| **byte != 0).count());
            let runs = extents.take();
            let expected = model.split(|byte| *byte == 0).filter(|run| !run.is_empty());
            assert!(runs.iter().map(|(_, run)| &run[..]).eq(expected), "{model:?}");
            assert!(runs.iter().all(|(offset, run)| model[*offset as usize..].starts_with(run)));
        }
    }

    #[test]
    fn descending_writes_do_not_copy_long_runs() {
        let (mut extents, pages) = (Extents::default(), 0..=u8::MAX);
        for page in pages.clone().rev() {
            extents.insert(u64::from(page) << 12, &[page; 1 << 12]);
        }
        let runs = extents.take();
        assert!(runs.iter().all(|(_, run)| run.len() == MAX_JOINED_BYTES));
        let written = runs.into_iter().flat_map(|(_, run)| run);
        assert!(written.eq(pages.flat_map(|page| [page; 1 << 12])));
    }

    #[test]
    fn a_long_run_gives_a_piece_and_keeps_the_rest() {
        let mut extents = Extents::default();
        extents.insert(5, &vec![1; PIECE_BYTES - 1]);
        assert!(extents.take_piece(5).is_none());
        extents.insert(4 + PIECE_BYTES as u64, &[2, 3]);
        let (offset, piece) = extents.take_piece(4 + PIECE_BYTES as u64).unwrap();
        assert_eq!((offset, piece.len(), piece.last()), (5, PIECE_BYTES, Some(&2)));
        assert_eq!(extents.take(), [(5 + PIECE_BYTES as u64, Bytes::from_static(&[3]))]);
    }
}
