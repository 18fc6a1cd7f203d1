//! Gives back the disk space of deleted and replaced rows.
//!
//! fjall compacts only as new tables arrive, deletes replaced tables only at the next rotation, and
//! keeps a journal until it has 64 MB. Reclaiming therefore rewrites all tables on a thread of its
//! own, if they hold enough garbage, and then reopens the database with an empty journal. Flushes
//! wait for the rewrite, so it begins only while little is written.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fjall::AbstractTree;
use synod_store_core::Fault;

use super::{FLUSH_WAIT, Tables, fault, open_database, wait_until};
use crate::space::Allowance;

/// Less garbage is left alone, unless the disk is full.
const MIN_GARBAGE_BYTES: u64 = 4 << 20;
/// The tables count as quiet if less was written since the last step.
const QUIET_BYTES: u64 = 128 << 10;
/// Minimum time between the end of one rewrite and the start of the next.
const PAUSE: Duration = Duration::from_secs(5);
/// Time for which a rewrite waits for the flush of the latest deletions.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The progress of reclaiming one database.
#[derive(Default)]
pub(crate) struct Reclaimer {
    phase: Phase,
    ended_at: Option<Instant>,
    /// The value of `Tables::written_bytes` at the last step.
    written_bytes: u64,
    /// Space beyond the live rows that the last rewrite left: indexes, filters and estimation error.
    overhead_bytes: u64,
}

#[derive(Default)]
enum Phase {
    #[default]
    Idle,
    Rewriting(JoinHandle<fjall::Result<()>>),
    /// The journal is still to be emptied.
    Reopening,
}

impl Reclaimer {
    /// An estimate of the space that reclaiming would free.
    pub(crate) fn garbage_bytes(&self, tables: &Tables, live_bytes: u64) -> u64 {
        tables.used_bytes().saturating_sub(self.kept_bytes(live_bytes))
    }

    /// Whether reclaiming has begun and needs further steps.
    pub(crate) fn is_active(&self) -> bool {
        !matches!(self.phase, Phase::Idle)
    }

    /// Takes the next step, if one is due. Call it about twice a second.
    pub(crate) fn step(
        &mut self,
        tables: &mut Tables,
        live_bytes: u64,
        allowance: Allowance,
    ) -> Result<(), Fault> {
        let written_before = std::mem::replace(&mut self.written_bytes, tables.written_bytes);
        let is_quiet = tables.written_bytes - written_before < QUIET_BYTES;
        match &self.phase {
            Phase::Idle if is_quiet && self.ended_at.is_none_or(|at| at.elapsed() >= PAUSE) => {
                self.phase = self.begin(tables, live_bytes, allowance)?;
            }
            Phase::Rewriting(thread) if thread.is_finished() => {
                if self.finish_rewrite() {
                    // Rows deleted during the rewrite are garbage, not overhead.
                    let overhead_bytes = tables.table_bytes().saturating_sub(live_bytes);
                    self.overhead_bytes = overhead_bytes.min(live_bytes / 8);
                }
                self.phase = Phase::Reopening;
            }
            Phase::Reopening if is_quiet => {
                if tables.empty_journal()? {
                    (self.phase, self.ended_at) = (Phase::Idle, Some(Instant::now()));
                }
            }
            Phase::Idle | Phase::Rewriting(_) | Phase::Reopening => {}
        }
        Ok(())
    }

    /// The first phase of the work that is due. Garbage must be a fixed share of the whole, so that
    /// rewriting costs no more than a multiple of what was deleted.
    fn begin(
        &self,
        tables: &Tables,
        live_bytes: u64,
        allowance: Allowance,
    ) -> Result<Phase, Fault> {
        let used_bytes = tables.used_bytes();
        let threshold_bytes = match allowance.space.room_bytes {
            0 => (used_bytes / 16).max(MIN_GARBAGE_BYTES / 4),
            _ => (used_bytes / 4).max(MIN_GARBAGE_BYTES),
        };
        let (kept_bytes, buffered_bytes) = (self.kept_bytes(live_bytes), tables.buffered_bytes());
        let row_bytes = tables.table_bytes() + buffered_bytes;
        let fits = |bytes| bytes <= allowance.scratch_bytes;
        Ok(if row_bytes >= kept_bytes + threshold_bytes && fits(kept_bytes + buffered_bytes) {
            Phase::Rewriting(tables.rewrite()?)
        } else if used_bytes >= row_bytes + threshold_bytes && fits(buffered_bytes) {
            Phase::Reopening
        } else {
            Phase::Idle
        })
    }

    /// The space that a rewrite would leave.
    fn kept_bytes(&self, live_bytes: u64) -> u64 {
        live_bytes + self.overhead_bytes.min(live_bytes / 8)
    }

    /// Waits for a running rewrite, which holds the database's lock. Returns whether one succeeded.
    pub(crate) fn finish_rewrite(&mut self) -> bool {
        let Phase::Rewriting(thread) = std::mem::take(&mut self.phase) else { return false };
        let outcome = thread.join();
        if let Ok(Err(error)) = &outcome {
            tracing::warn!("the store could not give back disk space: {error}");
        }
        matches!(outcome, Ok(Ok(())))
    }
}

impl Tables {
    /// Size of the journals and of all table files, including replaced ones.
    pub(crate) fn used_bytes(&self) -> u64 {
        let tables = std::fs::read_dir(self.rows().path().join("tables")).into_iter().flatten();
        let journals = journals(&self.dir).unwrap_or_default();
        let paths = tables.flatten().map(|entry| entry.path()).chain(journals);
        // A journal is a sparse file, so its length does not show its disk usage.
        paths.flat_map(std::fs::metadata).map(|file| 512 * file.blocks()).sum()
    }

    /// Starts to merge all tables, which drops deleted and replaced entries.
    fn rewrite(&self) -> Result<JoinHandle<fjall::Result<()>>, Fault> {
        let rows = self.rows().clone();
        rows.rotate_memtable().map_err(fault)?;
        let thread = std::thread::Builder::new().name("store-reclaim".into()).spawn(move || {
            wait_until(Instant::now() + FLUSH_TIMEOUT, || rows.sealed_memtable_count() == 0);
            rows.major_compact()
        });
        thread.map_err(|error| fault(error.into()))
    }

    /// Flushes every change and reopens the database with an empty journal, which also deletes the
    /// tables that compactions have replaced. Returns `false` if fjall's worker is busy.
    fn empty_journal(&mut self) -> Result<bool, Fault> {
        let is_idle = || {
            self.rows().sealed_memtable_count() == 0 && self.database().active_compactions() == 0
        };
        if !is_idle() {
            return Ok(false);
        }
        self.rows().rotate_memtable().map_err(fault)?;
        if !wait_until(Instant::now() + FLUSH_WAIT, is_idle) {
            return Ok(false);
        }
        assert!(self.rows().tree.active_memtable().is_empty(), "every change is in a table");
        self.handles = None;
        // The files stay, because fjall restores its sequence numbers only if it finds a journal.
        let truncate = |path: &PathBuf| File::create(path)?.sync_all();
        let truncated = journals(&self.dir).and_then(|paths| paths.iter().try_for_each(truncate));
        truncated.map_err(|error| fault(error.into()))?;
        self.handles = Some(open_database(&self.dir)?);
        Ok(true)
    }
}

fn journals(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths =
        std::fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "jnl"));
    Ok(paths)
}
