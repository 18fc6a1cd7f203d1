//! The disk of a replica: fjall's log-structured merge tree (decision 21).
//!
//! This file rotates the memtable itself. Left alone, fjall queues a rotation request for every
//! insert into a full memtable. While its worker compacts, those requests fill its bounded queue,
//! and the worker then blocks for ever when it adds the flush to that same queue. Rotating on the
//! writer's thread leaves at most one request for each memtable.

mod cache;
mod creation;
mod piece;
mod reclaim;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io::{self, ErrorKind};
use std::iter::successors;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Slice};
use synod_store_core::{Backlog, Disk, Fault, Visitor};

use crate::space::Compactions;
use cache::EntryCache;
pub(crate) use reclaim::Reclaimer;

/// Size of the cache of blocks and of the cache of entries, each.
const CACHE_BYTES: u64 = 32 << 20;
/// Size beyond which fjall requests a rotation. It is stored in the database.
const MEMTABLE_BYTES: u64 = 16 << 20;
/// Size at which the writer rotates the memtable.
const ROTATE_BYTES: u64 = MEMTABLE_BYTES - (1 << 20);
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

/// fjall cuts a journal that it cannot read to the end, as if a crash had torn it. To detect other
/// damage, a counter is written under this key and, once it is durable, to a file of this name.
const MARK: &str = "synced";
const MARK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Tables {
    dir: PathBuf,
    /// `None` only while the database is reopened, or after that failed.
    handles: Option<(Keyspace, Database)>,
    compactions: Compactions,
    cache: EntryCache,
    is_dirty: bool,
    /// Bytes of keys and values written since the tables were opened.
    written_bytes: u64,
    mark: u64,
    marked_at: Option<Instant>,
    congested_since: Option<Instant>,
}

impl Tables {
    pub(crate) fn open(dir: &Path) -> Result<Self, Fault> {
        Self::open_with(dir, Compactions::Running)
    }

    pub(crate) fn open_with(dir: &Path, compactions: Compactions) -> Result<Self, Fault> {
        creation::begin(dir).map_err(|error| fault(error.into()))?;
        let (rows, database) = open_database(dir, compactions)?;
        creation::finish(dir).map_err(|error| fault(error.into()))?;
        let number = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_le_bytes);
        let mark = rows.get(MARK).map_err(fault)?.map_or(0, |bytes| number(&bytes));
        if std::fs::read(dir.join(MARK)).is_ok_and(|bytes| number(&bytes) > mark) {
            return Err(Fault::Broken("it is damaged: writes that were synced are missing".into()));
        }
        Ok(Self {
            dir: dir.into(),
            handles: Some((rows, database)),
            compactions,
            cache: EntryCache::new(cache_bytes()),
            is_dirty: false,
            written_bytes: 0,
            mark,
            marked_at: None,
            congested_since: None,
        })
    }

    fn rows(&self) -> &Keyspace {
        &self.handles.as_ref().expect("tables are not used after a fault").0
    }

    fn database(&self) -> &Database {
        &self.handles.as_ref().expect("tables are not used after a fault").1
    }

    /// Size of the current tables.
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
    fn flush(&self) -> Result<bool, Fault> {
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
    fn reopen(&mut self, compactions: Compactions) -> Result<(), Fault> {
        self.handles = None;
        self.handles = Some(open_database(&self.dir, compactions)?);
        self.compactions = compactions;
        Ok(())
    }

    fn active_bytes(&self) -> u64 {
        self.rows().tree.active_memtable().size()
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> fjall::Result<()> {
        self.written_bytes += (key.len() + value.map_or(0, <[u8]>::len)) as u64;

        // The memtable and the cache share one copy.
        let key = Slice::from(key);
        let value = value.map(Slice::from);
        match &value {
            Some(value) => self.rows().insert(key.clone(), value.clone())?,
            None => self.rows().remove(key.clone())?,
        }
        self.cache.update(key, value);

        if self.active_bytes() >= ROTATE_BYTES {
            self.rows().rotate_memtable()?;
        }
        Ok(())
    }
}

fn cache_bytes() -> u64 {
    CACHE_BYTES.min(synod_io::capacity::own_memory_bytes() as u64 / 128)
}

fn open_database(dir: &Path, compactions: Compactions) -> Result<(Keyspace, Database), Fault> {
    // With two workers, the first spins, passing a compaction on, while the second is busy.
    let workers = usize::from(compactions == Compactions::Running);
    let builder =
        Database::builder(dir).cache_size(cache_bytes()).worker_threads_unchecked(workers);
    let database = builder.max_journaling_size(JOURNAL_BYTES).open().map_err(fault)?;
    let options = KeyspaceCreateOptions::default().manual_journal_persist(true);
    let rows = database.keyspace("rows", || options.max_memtable_size(MEMTABLE_BYTES));
    Ok((rows.map_err(fault)?, database))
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
        self.cache.get(key, || self.rows().get(key)).map_err(fault)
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
        if self.congested_since.is_some() {
            // If fjall's worker has failed, no write gets through to find out. This call does.
            self.database().persist(PersistMode::Buffer).map_err(fault)?;
        }
        if !std::mem::take(&mut self.is_dirty) {
            return Ok(());
        }
        let marks =
            self.written_bytes > 0 && self.marked_at.is_none_or(|at| at.elapsed() > MARK_INTERVAL);
        if marks {
            (self.mark, self.marked_at) = (self.mark + 1, Some(Instant::now()));
            self.write(MARK.as_bytes(), Some(&self.mark.to_le_bytes())).map_err(fault)?;
        }
        self.database().persist(PersistMode::SyncData).map_err(fault)?;
        if marks {
            // An old or empty file causes no false alarm, so a failure does not matter.
            std::fs::write(self.dir.join(MARK), self.mark.to_le_bytes()).ok();
        }
        Ok(())
    }

    fn backlog(&mut self) -> Backlog {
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
