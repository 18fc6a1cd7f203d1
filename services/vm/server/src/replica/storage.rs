//! Keeps a replica's stored log within its disk.
//!
//! A guest that takes snapshots has its log *cut* from time to time: a new file that begins with a snapshot replaces
//! the old one. A log that cannot be written *stops*, and the guest runs on. A stopped log resumes with the next cut.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use synod_vm_core::Entry;

use crate::Result;
use crate::log::{Log, Role, draft_path};

/// Minimum size of the entries in a log that is cut for its size.
const CUT_BYTES: u64 = 4 << 20;
/// Minimum processor time that the replay of a log takes when it is cut for its replay time.
const CUT_TIME: Duration = Duration::from_secs(2);
/// The replay time that justifies writing one byte of a snapshot: about 20 times its cost.
const CUT_NS_PER_BYTE: u64 = 100;
/// The guest waits while this much of its log is held in memory for an unfinished cut.
const MAX_PENDING_BYTES: usize = 4 << 20;
/// Minimum time between a failed write and the next cut.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Storage {
    /// The log's file, with symbolic links resolved. `None` for a device or a pipe, which a cut must not replace.
    path: Option<PathBuf>,
    pub(super) log: Log,
    /// The number of the guest's next entry. A stopped log ends earlier.
    next_entry: u64,
    role: Option<Role>,
    cut: Option<Cut>,
    is_cut_requested: bool,
    /// The process's processor time at the last cut. The time since then estimates that of a replay.
    cut_at: Duration,
    retry_at: Instant,
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// The entries since a snapshot was requested. Those after the snapshot go into the new file.
struct Cut {
    entries: Vec<Entry>,
    size_bytes: usize,
}

impl Storage {
    pub(super) fn new(path: &Path, log: Log) -> Self {
        let path = fs::canonicalize(path).ok().filter(|path| path.is_file());
        Self {
            path,
            next_entry: log.end(),
            log,
            role: None,
            cut: None,
            is_cut_requested: false,
            cut_at: processor_time(),
            retry_at: Instant::now(),
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.log.stop_reason().is_some()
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

    /// Returns an error once, when the log stops.
    pub(super) fn append_role(&mut self, role: Role) -> Result<()> {
        self.role = Some(role);
        if self.is_stopped() { Ok(()) } else { self.log.append_role(role) }
    }

    /// Makes a cut due, whatever the size of the log.
    pub(super) fn request_cut(&mut self) {
        self.is_cut_requested = true;
    }

    /// Begins a cut if one is due, and returns the path for the new file. The caller requests a snapshot, creates the
    /// file, runs [`complete_draft`](Self::complete_draft) and calls [`finish_cut`](Self::finish_cut).
    pub(super) fn begin_cut(&mut self) -> Option<PathBuf> {
        // The size of the header keeps the cost of snapshots proportional to the guest's input and work.
        let header_bytes = self.log.header_bytes();
        let is_large = self.log.entry_bytes() >= CUT_BYTES.max(2 * header_bytes);
        let is_slow = || {
            let most = CUT_TIME.max(Duration::from_nanos(CUT_NS_PER_BYTE * header_bytes));
            processor_time() >= self.cut_at + most
        };
        let is_due = is_large || self.is_cut_requested || self.is_stopped() || is_slow();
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

    /// Returns a function that adds the entries after the draft's snapshot and replaces the log's file, for another
    /// thread. Every entry before the snapshot must have been appended, and none may be until the cut is finished.
    pub(super) fn complete_draft(
        &mut self,
        draft: Result<Log>,
    ) -> impl FnOnce() -> Result<Log> + use<> {
        let entries = std::mem::take(&mut self.cut.as_mut().expect("a cut has begun").entries);
        let path = self.path.clone().expect("only a file is cut");
        let (next_entry, role) = (self.next_entry, self.role);
        move || {
            let mut draft = draft?;
            let after_snapshot = (next_entry - draft.end()) as usize;
            role.map_or(Ok(()), |role| draft.append_role(role))?;
            // The draft may use the reserve, because the old file's space is freed next.
            let reserve_bytes = draft.replace_reserve(0);
            draft.append(&entries[entries.len() - after_snapshot..])?;
            draft.replace_reserve(reserve_bytes);
            draft.rename(&path).map(|()| draft)
        }
    }

    /// Switches to the new log. After a failure the old log stays in use.
    pub(super) fn finish_cut(&mut self, replaced: Result<Log>) {
        match replaced {
            Ok(log) => {
                (self.log, self.is_cut_requested, self.cut_at) = (log, false, processor_time());
            }
            Err(_) => {
                self.remove_draft();
                self.retry_at = Instant::now() + RETRY_INTERVAL;
            }
        }
        self.cut = None;
    }

    fn remove_draft(&self) {
        if let (Some(_), Some(path)) = (&self.cut, &self.path) {
            fs::remove_file(draft_path(path)).ok();
        }
    }

    pub(super) fn close(mut self) -> Result<()> {
        self.remove_draft();
        self.log.sync()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::Error;
    use crate::log::Reader;
    use crate::log::tests::{create, entries, read_all};

    const ENTRY_BYTES: usize = 1 << 20;

    fn open(path: &Path) -> Storage {
        let mut storage = Storage::new(path, create(path, 0, None));
        // Other tests in this process use processor time.
        storage.cut_at += Duration::from_secs(3_600);
        storage
    }

    fn append(storage: &mut Storage, numbers: Range<u64>) {
        storage.append(&entries(numbers, ENTRY_BYTES)).unwrap();
    }

    fn finish_cut(storage: &mut Storage, draft_path: &Path, first: u64) {
        let replaced = storage.complete_draft(Ok(create(draft_path, first, None)))();
        storage.finish_cut(replaced);
    }

    #[test]
    fn a_large_log_is_replaced_by_a_snapshot_its_role_and_the_entries_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let (mut storage, role) = (open(&path), Role { replica: 2, epoch: 3, is_primary: true });
        storage.append_role(role).unwrap();
        append(&mut storage, 0..3);
        assert!(storage.begin_cut().is_none());
        append(&mut storage, 3..4);
        let draft_path = storage.begin_cut().unwrap();
        assert!(storage.begin_cut().is_none(), "one cut at a time");
        append(&mut storage, 4..8);
        assert!(storage.is_full());
        finish_cut(&mut storage, &draft_path, 6);
        append(&mut storage, 8..9);
        assert!(!storage.is_full() && storage.log.read(5).is_err());
        assert!(read_all(&path) == (entries(6..9, ENTRY_BYTES), false));
        let (mut reader, _) = Reader::open(&path).unwrap();
        reader.batch().unwrap();
        assert_eq!((reader.role, fs::read_dir(&dir).unwrap().count()), (Some(role), 1));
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
        finish_cut(&mut storage, &draft_path, 3);
        assert!(read_all(&path) == (entries(3..4, ENTRY_BYTES), false));
    }
}
