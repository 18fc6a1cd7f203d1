//! The disk of a replica: fjall's log-structured merge tree (`services/store/DESIGN.md`).
//!
//! This file rotates the memtable itself. Left alone, fjall queues a rotation request for every
//! insert into a full memtable. While its worker compacts, those requests fill its bounded queue,
//! and the worker then blocks for ever when it adds the flush to that same queue. Rotating on the
//! writer's thread leaves at most one request for each memtable.

mod cache;
mod creation;
#[cfg(test)]
mod damage_tests;
mod journal;
mod manifest;
mod mark;
mod piece;
mod prefill;
mod reclaim;
mod records;
mod salvage;
pub(crate) mod swap;
mod syncing;
#[cfg(test)]
mod tests;
mod unflushed;
mod verify;

use std::error::Error;
use std::io::{self, ErrorKind};
use std::iter::successors;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Slice};
use synod_store_core::{Backlog, Disk, Fault, Visitor};

use crate::space::Compactions;
use cache::EntryCache;
use mark::MARK;
use prefill::ActiveJournal;
pub(crate) use reclaim::Reclaimer;
pub(crate) use salvage::{Loss, read_into};
pub(crate) use syncing::PendingSync;
use syncing::Progress;
use unflushed::Unflushed;
pub use verify::live_files;
pub(crate) use verify::{Failure, Finding, find_damage, scrub};

/// Size of the cache of blocks and of the cache of entries, each.
const CACHE_BYTES: u64 = 32 << 20;
/// Size beyond which fjall requests a rotation. It is stored in the database.
const MEMTABLE_BYTES: u64 = 16 << 20;
/// Size at which the writer rotates the memtable.
const ROTATE_BYTES: u64 = MEMTABLE_BYTES - (1 << 20);
/// Bytes of keys and values between two checks of the memtable's size, each of which takes a lock.
/// With fjall's overhead, even the smallest entries stay within the gap up to [`MEMTABLE_BYTES`].
const CHECK_BYTES: u64 = 8 << 10;
/// Writes are refused while this many memtables wait for a flush. At four, fjall blocks the
/// writer's thread, and reads with it.
const MAX_SEALED: usize = 3;
/// The writer does not flush if level 0 has this many runs. At 30, fjall blocks the writer's thread.
const MAX_RUNS: usize = 26;
/// The usual size of fjall's level 1. A compaction merges all of level 0 into it.
const LEVEL_1_BYTES: u64 = 256 << 20;
/// Maximum size of the journals that a start replays.
const JOURNAL_BYTES: u64 = 128 << 20;

/// Time for which writes wait for a flush before they are refused. Well below a call's timeout.
const FLUSH_WAIT: Duration = Duration::from_millis(500);
/// Time after which refusing writes counts as a stall.
const STALL_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct Tables {
    dir: PathBuf,
    /// `None` only while the database is reopened, or after that failed.
    handles: Option<(Keyspace, Database)>,
    compactions: Compactions,
    cache: EntryCache,
    unflushed: Unflushed,
    is_dirty: bool,
    /// Bytes of keys and values written since the tables were opened.
    written_bytes: u64,
    mark: u64,
    journal: ActiveJournal,
    may_prefill: bool,
    progress: Arc<Progress>,
    congested_since: Option<Instant>,
    /// Whether the backlog was found clear since the last sync and the last rotation.
    is_known_clear: bool,
}

impl Tables {
    pub(crate) fn open(dir: &Path) -> Result<Self, Failure> {
        Self::open_with(dir, Compactions::Running)
    }

    pub(crate) fn open_with(dir: &Path, compactions: Compactions) -> Result<Self, Failure> {
        swap::clear(dir).and_then(|_| creation::begin(dir)).map_err(Failure::writing(dir))?;
        let (rows, database) = open_database(dir, compactions)?;
        creation::finish(dir).map_err(|error| fault(error.into()))?;
        let mark = last_mark(&rows)?;
        Ok(Self {
            dir: dir.into(),
            unflushed: Unflushed::of(&rows),
            handles: Some((rows, database)),
            compactions,
            cache: EntryCache::new(cache_bytes()),
            is_dirty: false,
            written_bytes: 0,
            mark,
            journal: ActiveJournal::open(dir).map_err(Failure::reading(dir))?,
            may_prefill: true,
            progress: Progress::new(dir.into(), mark),
            congested_since: None,
            is_known_clear: false,
        })
    }

    fn rows(&self) -> &Keyspace {
        &self.handles.as_ref().expect("tables are not used after a fault").0
    }

    fn database(&self) -> &Database {
        &self.handles.as_ref().expect("tables are not used after a fault").1
    }

    fn table_bytes(&self) -> u64 {
        self.rows().disk_space()
    }

    /// Size of the changes that have yet to be flushed to tables.
    fn buffered_bytes(&self) -> u64 {
        // fjall's own figure does not fall when the writer flushes.
        self.active_bytes() + MEMTABLE_BYTES * self.rows().sealed_memtable_count() as u64
    }

    /// The most that the next flush and the next compaction write.
    pub(crate) fn background_bytes(&self) -> u64 {
        let level_0_bytes = self.rows().tree.current_version().l0().size().max(4 * MEMTABLE_BYTES);
        let buffered_bytes = self.buffered_bytes();
        (self.table_bytes() + buffered_bytes).min(level_0_bytes + LEVEL_1_BYTES) + buffered_bytes
    }

    /// Moves every change to a table, on this thread. Returns `false` if level 0 is too deep for that.
    pub(crate) fn flush(&self) -> Result<bool, Fault> {
        let tree = &self.rows().tree;
        if tree.l0_run_count() >= MAX_RUNS {
            return Ok(false);
        }

        // As in fjall's own flush, the tables must not get ahead of the journal.
        self.database().persist(PersistMode::SyncAll).map_err(fault)?;
        tree.rotate_memtable();
        // Only this thread scans, so no reader needs a replaced value.
        let flushed = tree.flush(&tree.get_flush_lock(), self.database().visible_seqno());
        flushed.map(|_| true).map_err(|error| fault(error.into()))
    }

    /// Reopens the database, which also deletes the tables that were replaced.
    fn reopen(&mut self, compactions: Compactions) -> Result<(), Failure> {
        self.handles = None;
        // If the volume has vanished, fjall would create a database in its place.
        verify::verify_version(&self.dir)?;
        self.handles = Some(open_database(&self.dir, compactions)?);
        self.journal = ActiveJournal::open(&self.dir).map_err(Failure::reading(&self.dir))?;
        self.compactions = compactions;
        self.unflushed = Unflushed::of(self.rows());
        self.is_known_clear = false;
        Ok(())
    }

    /// Whether a [rewrite](Self::rewrite) fits into `room_bytes`, and need not wait for a compaction.
    pub(crate) fn can_rewrite(&self, room_bytes: u64) -> bool {
        self.buffered_bytes() <= room_bytes && self.database().active_compactions() == 0
    }

    /// Describes damage in the files that a [rewrite](Self::rewrite) replaces.
    pub(crate) fn find_rewritable_damage(&mut self) -> Result<Finding, Fault> {
        self.sync()?;
        Ok(Finding::of(verify::rewritable(&self.dir, None)))
    }

    /// Replaces the journals, the mark and the manifest from memory. Returns `false` if that is not
    /// possible now.
    pub(crate) fn rewrite(&mut self) -> Result<bool, Failure> {
        // Only a flush of some change writes a manifest.
        self.progress.reset_mark_file();
        self.write_mark().map_err(fault)?;
        self.sync()?;
        self.empty_journal()
    }

    /// Returns the sync that makes all changes so far durable, unless they are.
    pub(crate) fn begin_sync(&mut self) -> Result<Option<PendingSync>, Fault> {
        self.is_known_clear = false;
        self.unflushed.keep_sealed(self.rows().sealed_memtable_count());
        if self.congested_since.is_some() {
            // If fjall's worker has failed, no write gets through to find out. This call does.
            self.database().persist(PersistMode::Buffer).map_err(fault)?;
        }
        if std::mem::take(&mut self.is_dirty) {
            match self.written_bytes {
                0 => self.database().persist(PersistMode::SyncData).map_err(fault)?,
                _ => self.write_mark().map_err(fault)?,
            }
        }

        // A batch without changes may have read those of an earlier one, whose sync still runs.
        Ok((!self.progress.has_synced(self.mark)?).then(|| PendingSync {
            progress: self.progress.clone(),
            journal: self.journal.file.clone(),
            mark: self.mark,
        }))
    }

    /// Whether the disk syncs in less than a millisecond.
    pub(crate) fn syncs_fast(&self) -> bool {
        self.progress.is_fast()
    }

    fn write_mark(&mut self) -> fjall::Result<()> {
        self.mark += 1;
        self.write(MARK.as_bytes(), Some(&self.mark.to_le_bytes()))?;
        if self.write_out()? { self.prefill() } else { Ok(()) }
    }

    fn active_bytes(&self) -> u64 {
        self.rows().tree.active_memtable().size()
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> fjall::Result<()> {
        let checks = self.written_bytes / CHECK_BYTES;
        let size_bytes = (key.len() + value.map_or(0, <[u8]>::len)) as u64;
        self.written_bytes += size_bytes;
        self.journal.unsynced_bytes += size_bytes + journal::FRAME_BYTES;
        self.unflushed.insert(key);

        // The memtable and the cache share one copy.
        let key = Slice::from(key);
        let value = value.map(Slice::from);
        match &value {
            Some(value) => self.rows().insert(key.clone(), value.clone())?,
            None => self.rows().remove(key.clone())?,
        }
        self.cache.update(key, value);

        if self.written_bytes / CHECK_BYTES > checks && self.active_bytes() >= ROTATE_BYTES {
            self.rotate()?;
        }
        Ok(())
    }

    fn rotate(&mut self) -> fjall::Result<()> {
        self.is_known_clear = false;
        self.unflushed.keep_sealed(self.rows().sealed_memtable_count());
        if self.rows().rotate_memtable()? {
            self.unflushed.rotate();
        }
        Ok(())
    }
}

impl Drop for Tables {
    fn drop(&mut self) {
        self.progress.close();
    }
}

fn cache_bytes() -> u64 {
    CACHE_BYTES.min(synod_io::capacity::own_memory_bytes() as u64 / 128)
}

fn open_database(dir: &Path, compactions: Compactions) -> Result<(Keyspace, Database), Failure> {
    let journals = verify::before_opening(dir)?;
    journals.cut_torn_write().map_err(Failure::writing(dir))?;

    // With two workers, the first spins, passing a compaction on, while the second is busy.
    let workers = usize::from(compactions == Compactions::Running);
    let builder =
        Database::builder(dir).cache_size(cache_bytes()).worker_threads_unchecked(workers);
    let database = match builder.max_journaling_size(JOURNAL_BYTES).open() {
        Err(error @ fjall::Error::JournalRecovery(_)) => {
            return Err(Failure::damaged(dir, format!("a journal cannot be read: {error:?}")));
        }
        database => database.map_err(fault)?,
    };
    let options = KeyspaceCreateOptions::default().manual_journal_persist(true);
    let rows = database.keyspace("rows", || options.max_memtable_size(MEMTABLE_BYTES));
    let rows = rows.map_err(fault)?;

    // The journals alone do not show damage in their first batches.
    let mut is_whole = mark::read(dir) <= Some(last_mark(&rows)?);
    if let Some((key, hash)) = journals.first {
        is_whole &= rows.get(key).map_err(fault)?.map(|value| synod_codec::hash(&value)) == hash;
    }
    match is_whole {
        true => Ok((rows, database)),
        false => Err(Failure::damaged(dir, "writes that were synced are missing")),
    }
}

fn last_mark(rows: &Keyspace) -> Result<u64, Fault> {
    Ok(rows.get(MARK).map_err(fault)?.map_or(0, |bytes| mark::number(&bytes)))
}

/// Waits until `is_done`, or until the deadline. Returns whether it is done.
fn wait_until(deadline: Instant, is_done: impl Fn() -> bool) -> bool {
    while !is_done() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    true
}

impl Disk for Tables {
    fn get(&self, key: &[u8]) -> Result<Option<impl AsRef<[u8]>>, Fault> {
        self.cache.get(key, || self.unflushed.get(self.rows(), key)).map_err(fault)
    }

    fn scan(&self, range: Range<Vec<u8>>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
        for row in self.rows().range(range) {
            let (key, value) = row.into_inner().map_err(fault)?;
            if !visit(&key, &value)? {
                break;
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
        self.is_dirty = true;
        // A replica starts by saving its metadata unchanged. That must need no space on a full disk.
        if self.written_bytes == 0 && self.rows().get(key).map_err(fault)?.as_deref() == value {
            return Ok(());
        }
        self.write(key, value).map_err(fault)
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.begin_sync()?.map_or(Ok(()), |sync| sync.wait())
    }

    fn backlog(&mut self) -> Backlog {
        // Every write asks, and only a rotation adds to the backlog. One that fjall makes by itself
        // is noticed in the next batch, for which `MAX_SEALED` leaves room.
        if self.is_known_clear {
            return Backlog::Clear;
        }

        // fjall's only worker does not flush while it compacts, or waits for a rewrite. The writer then
        // flushes for itself, which slows it down. After a failure, it waits for the worker.
        if self.rows().sealed_memtable_count() >= MAX_SEALED
            && self.congested_since.is_none()
            && (self.compactions == Compactions::Paused || self.database().active_compactions() > 0)
            && let Err(fault) = self.flush()
        {
            tracing::warn!("the store could not flush its changes: {fault}");
        }

        let since = self.congested_since.unwrap_or_else(Instant::now);
        let is_clear =
            wait_until(since + FLUSH_WAIT, || self.rows().sealed_memtable_count() < MAX_SEALED);
        self.congested_since = (!is_clear).then_some(since);
        self.is_known_clear = is_clear;
        match () {
            () if is_clear => Backlog::Clear,
            () if since.elapsed() < STALL_AFTER => Backlog::Congested,
            () => Backlog::Stalled,
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is given to map_err")]
fn fault(error: fjall::Error) -> Fault {
    let mut causes = successors(Some(&error as &dyn Error), |&error| error.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(io) if matches!(io.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            Fault::Full
        }
        Some(io) => Fault::Broken(io.to_string()),
        None if matches!(error, fjall::Error::Poisoned) => {
            Fault::Broken("a flush or a compaction has failed".into())
        }
        None => Fault::Broken(format!("it is damaged: {error:?}")),
    }
}
