//! Keeps a replica's stored log within its disk.
//!
//! A guest that takes snapshots has its log *cut* from time to time: a new file that begins with a snapshot replaces
//! the old one. A log that cannot be written *stops*, and the guest runs on. A stopped log resumes with the next cut.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use synod_vm::Entry;

use crate::error::cannot;
use crate::log::{Log, draft_path};
use crate::{Error, Result};

/// Minimum size of the entries in a log that is cut.
const CUT_BYTES: u64 = 32 << 20;
/// The guest waits while this much of its log is held in memory for an unfinished cut.
const MAX_PENDING_BYTES: usize = 8 << 20;
/// Minimum time between a failed write and the next cut.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Storage {
    /// The log's file, with symbolic links resolved. `None` for a device or a pipe, which a cut must not replace.
    path: Option<PathBuf>,
    log: Log,
    /// The number of the guest's next entry. A stopped log ends earlier.
    next_entry: u64,
    cut: Option<Cut>,
    retry_at: Instant,
}

/// The entries since a snapshot was requested. Those after the snapshot go into the new file.
struct Cut {
    entries: Vec<Entry>,
    size_bytes: usize,
}

impl Storage {
    pub(super) fn new(path: &Path, log: Log) -> Self {
        let path = fs::canonicalize(path).ok().filter(|path| path.is_file());
        Self { path, next_entry: log.end(), log, cut: None, retry_at: Instant::now() }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.log.is_stopped()
    }

    /// Whether the guest must wait for a cut to finish.
    pub(super) fn is_full(&self) -> bool {
        self.cut.as_ref().is_some_and(|cut| cut.size_bytes >= MAX_PENDING_BYTES)
    }

    /// Returns an error once, when the log stops.
    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<()> {
        self.next_entry += entries.len() as u64;
        if let Some(cut) = &mut self.cut {
            cut.entries.extend_from_slice(entries);
            cut.size_bytes += entries.iter().map(Entry::size_bytes).sum::<usize>();
        }
        if self.is_stopped() { Ok(()) } else { self.log.append(entries) }
    }

    pub(super) fn read(&self, first: u64) -> Result<Vec<Entry>> {
        self.log.read(first)
    }

    /// Begins a cut if one is due, and returns the path for the new file. The caller requests a snapshot, creates the
    /// file and calls [`finish_cut`](Self::finish_cut).
    pub(super) fn begin_cut(&mut self) -> Option<PathBuf> {
        // Twice the header keeps the cost of snapshots proportional to the input.
        let is_large = self.log.entry_bytes() >= CUT_BYTES.max(2 * self.log.header_bytes());
        let is_due = is_large || self.is_stopped();
        if !is_due || self.cut.is_some() || Instant::now() < self.retry_at {
            return None;
        }
        if !self.log.can_be_replaced_by(self.log.header_bytes() + MAX_PENDING_BYTES as u64) {
            self.retry_at = Instant::now() + RETRY_INTERVAL;
            return None;
        }
        let draft = draft_path(self.path.as_ref()?);
        self.cut = Some(Cut { entries: Vec::new(), size_bytes: 0 });
        Some(draft)
    }

    /// Replaces the log by `draft`. Every entry before the draft's snapshot must have been appended. After a failure
    /// the old log stays in use.
    pub(super) fn finish_cut(&mut self, draft: Result<Log>) {
        let (Some(cut), Some(path)) = (self.cut.take(), &self.path) else { return };
        let replaced = draft.and_then(|mut draft| {
            let after_snapshot = (self.next_entry - draft.end()) as usize;
            // The draft may use the reserve, because the old file's space is freed next.
            let reserve_bytes = draft.replace_reserve(0);
            draft.append(&cut.entries[cut.entries.len() - after_snapshot..])?;
            draft.replace_reserve(reserve_bytes);
            draft.rename(path).map_err(cannot("replace", path))?;
            Ok::<_, Error>(draft)
        });
        match replaced {
            Ok(log) => self.log = log,
            Err(_) => {
                fs::remove_file(draft_path(path)).ok();
                self.retry_at = Instant::now() + RETRY_INTERVAL;
            }
        }
    }

    pub(super) fn close(self) -> Result<()> {
        if let (Some(_), Some(path)) = (&self.cut, &self.path) {
            fs::remove_file(draft_path(path)).ok();
        }
        self.log.sync()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use bytes::Bytes;

    use super::*;
    use crate::log::tests::{entries, image, read_all};

    const ENTRY_BYTES: usize = 1 << 20;

    fn open(path: &Path) -> Storage {
        Storage::new(path, Log::create(path, &image(), None, 0).unwrap())
    }

    fn append(storage: &mut Storage, numbers: Range<u64>) {
        storage.append(&entries(numbers, ENTRY_BYTES)).unwrap();
    }

    fn draft(path: &Path, first: u64) -> Result<Log> {
        Log::create(path, &image(), Some(&Bytes::from("snapshot")), first)
    }

    #[test]
    fn a_large_log_is_replaced_by_a_snapshot_and_the_entries_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut storage = open(&path);
        append(&mut storage, 0..31);
        assert!(storage.begin_cut().is_none());
        append(&mut storage, 31..32);
        let draft_path = storage.begin_cut().unwrap();
        assert!(storage.begin_cut().is_none(), "one cut at a time");
        append(&mut storage, 32..40);
        assert!(storage.is_full());
        storage.finish_cut(draft(&draft_path, 38));
        append(&mut storage, 40..41);
        assert!(!storage.is_full() && storage.read(37).is_err());
        assert!(read_all(&path) == (entries(38..41, ENTRY_BYTES), false));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }

    #[test]
    fn a_stopped_log_survives_a_failed_cut_and_resumes_with_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut storage = open(&path);
        append(&mut storage, 0..1);
        let reserve_bytes = storage.log.replace_reserve(u64::MAX);
        storage.append(&entries(1..2, ENTRY_BYTES)).unwrap_err();
        append(&mut storage, 2..3);
        assert!(storage.begin_cut().is_none(), "there is no room for a cut");

        storage.log.replace_reserve(reserve_bytes);
        storage.retry_at = Instant::now();
        storage.begin_cut().unwrap();
        storage.finish_cut(Err(Error::File("no space".into())));
        assert!(read_all(&path) == (entries(0..1, ENTRY_BYTES), true));

        storage.retry_at = Instant::now();
        let draft_path = storage.begin_cut().unwrap();
        append(&mut storage, 3..4);
        storage.finish_cut(draft(&draft_path, 3));
        assert!(read_all(&path) == (entries(3..4, ENTRY_BYTES), false));
    }
}
