//! Syncs the journal on any thread, while the next changes are written.
//!
//! fjall's own sync holds the lock that every change needs. This one uses a second descriptor.

use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use synod_io::sync::lock;
use synod_store_core::Fault;

use super::fault;
use super::mark::MarkFile;

/// A disk is fast if one of its last [`RECENT_SYNCS`] took less. The others may have waited for a processor.
const FAST_SYNC: Duration = Duration::from_millis(1);
const RECENT_SYNCS: u64 = 8;

pub(super) struct Progress {
    dir: PathBuf,
    /// The last durable mark.
    synced: AtomicU64,
    /// Number of syncs since the last fast one.
    slow_syncs: AtomicU64,
    /// This lock is held for a whole sync.
    mark_file: Mutex<MarkFile>,
    /// The kernel reports a failed write only once, so a later sync would succeed without the data.
    failure: OnceLock<Fault>,
}

impl Progress {
    pub(super) fn new(dir: PathBuf, mark: u64) -> Arc<Self> {
        let (mark_file, failure) = Default::default();
        Arc::new(Self {
            dir,
            synced: mark.into(),
            slow_syncs: RECENT_SYNCS.into(),
            mark_file,
            failure,
        })
    }

    /// Whether the changes up to `mark` are durable. Fails if any sync has.
    pub(super) fn has_synced(&self, mark: u64) -> Result<bool, Fault> {
        let is_synced = self.synced.load(Ordering::Acquire) >= mark;
        self.failure.get().cloned().map_or(Ok(is_synced), Err)
    }

    pub(super) fn is_fast(&self) -> bool {
        self.slow_syncs.load(Ordering::Relaxed) < RECENT_SYNCS
    }

    /// Makes the next sync create the mark's file again.
    pub(super) fn reset_mark_file(&self) {
        *lock(&self.mark_file) = MarkFile::default();
    }

    /// Waits for a running sync, and fails the later ones. The directory may get another database.
    pub(super) fn close(&self) {
        let _running = lock(&self.mark_file);
        self.failure.get_or_init(|| Fault::Broken("the tables were closed".into()));
    }
}

/// The changes up to a mark, which the kernel has but the disk may lack.
pub(crate) struct PendingSync {
    pub(super) progress: Arc<Progress>,
    /// The journal with the mark. fjall has synced all earlier ones.
    pub(super) journal: Arc<File>,
    pub(super) mark: u64,
}

impl PendingSync {
    /// Makes the changes durable. Free if the sync of this or a later mark has ended.
    pub(crate) fn wait(&self) -> Result<(), Fault> {
        let Progress { dir, synced, slow_syncs, mark_file, failure } = &*self.progress;
        let mut mark_file = lock(mark_file);
        if self.progress.has_synced(self.mark)? {
            return Ok(());
        }

        let began = Instant::now();
        if let Err(error) = self.journal.sync_data() {
            return Err(failure.get_or_init(|| fault(error.into())).clone());
        }
        match began.elapsed() < FAST_SYNC {
            true => slow_syncs.store(0, Ordering::Relaxed),
            false => _ = slow_syncs.fetch_add(1, Ordering::Relaxed),
        }

        // An old or empty file causes no false alarm, so a failure does not matter.
        mark_file.write(dir, self.mark).ok();
        synced.store(self.mark, Ordering::Release);
        Ok(())
    }
}
