//! Gives back the disk space of deleted and replaced rows.
//!
//! fjall compacts only as new tables arrive, deletes replaced tables only at the next rotation, and
//! keeps a journal until it has 64 MB. Reclaiming therefore rewrites all tables on a thread of its
//! own, if they hold enough garbage, and then reopens the database with an empty journal. Without
//! room for that, it rewrites one [`Piece`] at a time. Both slow writes down, so they wait until little
//! is written, or room gets short.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Keyspace};
use synod_io::panic::tolerate;
use synod_store_core::Fault;

use super::piece::Piece;
use super::{Failure, MAX_RUNS, Tables, fault, journal};
use crate::space::{Allowance, Compactions, HELD_BYTES};

/// Less garbage is left alone, unless the disk is full.
const MIN_GARBAGE_BYTES: u64 = 4 << 20;
/// The tables count as quiet if less was written since the last step.
const QUIET_BYTES: u64 = 128 << 10;
/// Minimum time after an attempt that has freed nothing.
const PAUSE: Duration = Duration::from_secs(5);
/// Size of the tables that a rewrite leaves. It is fjall's usual size.
const TABLE_BYTES: u64 = 64_000_000;

/// The progress of reclaiming one database.
#[derive(Default)]
pub(crate) struct Reclaimer {
    phase: Phase,
    /// The end of the pause after the last attempt.
    resumes_at: Option<Instant>,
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
    /// A thread has looked for a piece since this time.
    Searching(JoinHandle<fjall::Result<Option<Piece>>>, Instant),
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

    /// Whether a thread has the database open.
    pub(crate) fn has_thread(&self) -> bool {
        matches!(self.phase, Phase::Rewriting(_) | Phase::Searching(..))
    }

    /// Takes the next step, if one is due. Call it about twice a second. `release` tries to make
    /// room for so many bytes beyond the allowance.
    pub(crate) fn step(
        &mut self,
        tables: &mut Tables,
        live_bytes: u64,
        allowance: Allowance,
        release: &dyn Fn(u64) -> bool,
    ) -> Result<(), Failure> {
        let written_before = std::mem::replace(&mut self.written_bytes, tables.written_bytes);
        let is_wanted = tables.written_bytes - written_before < QUIET_BYTES
            || allowance.space.room_bytes < self.garbage_bytes(tables, live_bytes);
        let is_rested = self.resumes_at.is_none_or(|at| at <= Instant::now());
        // Closing the database would wait for a running compaction.
        let may_reopen = tables.database().active_compactions() == 0;
        let fits = |bytes| bytes <= allowance.scratch_bytes || release(bytes);

        self.phase = match std::mem::take(&mut self.phase) {
            Phase::Idle if may_reopen && tables.compactions != allowance.compactions => {
                tables.reopen(allowance.compactions)?;
                Phase::Idle
            }
            Phase::Idle if may_reopen && is_wanted && is_rested => {
                self.begin(tables, live_bytes, allowance, &fits)?
            }
            Phase::Rewriting(thread) if thread.is_finished() => {
                if join(thread).is_some() {
                    // Rows deleted during the rewrite are garbage, not overhead.
                    let overhead_bytes = tables.table_bytes().saturating_sub(live_bytes);
                    self.overhead_bytes = overhead_bytes.min(live_bytes / 8);
                }
                let has_helped = tables.table_bytes() < self.kept_bytes(live_bytes) + QUIET_BYTES;
                self.resumes_at = (!has_helped).then(|| Instant::now() + PAUSE);
                Phase::Reopening
            }
            Phase::Searching(thread, since) if thread.is_finished() && may_reopen => {
                let buffered_bytes = tables.buffered_bytes();
                match join(thread).flatten().filter(|piece| fits(piece.copy_bytes + buffered_bytes))
                {
                    Some(piece) => tables.rewrite_piece(piece)?,
                    // A search may read all tables, so a large store repeats it less often.
                    None => self.resumes_at = Some(Instant::now() + PAUSE.max(4 * since.elapsed())),
                }
                Phase::Idle
            }
            Phase::Reopening if may_reopen && is_wanted => {
                if !(fits(tables.buffered_bytes()) && tables.empty_journal()?) {
                    tables.reopen(allowance.compactions)?;
                    self.resumes_at = Some(Instant::now() + PAUSE);
                }
                Phase::Idle
            }
            phase => phase,
        };
        Ok(())
    }

    /// The first phase of the work that is due. Garbage must be a fixed share of the whole, so that
    /// rewriting costs no more than a multiple of what was deleted.
    fn begin(
        &self,
        tables: &Tables,
        live_bytes: u64,
        allowance: Allowance,
        fits: &dyn Fn(u64) -> bool,
    ) -> Result<Phase, Fault> {
        // A memtable that is being flushed counts as full, so even a tiny one would pass for garbage.
        let is_flushing =
            tables.compactions == Compactions::Running && tables.rows().sealed_memtable_count() > 0;
        if is_flushing && allowance.space.room_bytes > 0 {
            return Ok(Phase::Idle);
        }

        let used_bytes = tables.used_bytes();
        let threshold_bytes = match allowance.space.room_bytes {
            0 => (used_bytes / 16).max(MIN_GARBAGE_BYTES / 4),
            _ => (used_bytes / 4).max(MIN_GARBAGE_BYTES),
        };
        let kept_bytes = self.kept_bytes(live_bytes);
        let buffered_bytes = tables.buffered_bytes();
        let row_bytes = tables.table_bytes() + buffered_bytes;
        let has_garbage = row_bytes >= kept_bytes + threshold_bytes;
        if has_garbage && fits(kept_bytes + buffered_bytes) {
            // Changes that are not flushed wait for the next rewrite.
            tables.flush()?;
            let seqno = tables.database().visible_seqno();
            let merge = move |rows: &Keyspace| Ok(rows.tree.major_compact(TABLE_BYTES, seqno)?);
            return tables.spawn(merge).map(Phase::Rewriting);
        }

        // Each of the smaller steps adds a run to level 0.
        if tables.rows().tree.l0_run_count() >= MAX_RUNS {
            return Ok(Phase::Idle);
        }
        let is_journal_large = used_bytes >= row_bytes + threshold_bytes
            || has_garbage && buffered_bytes >= MIN_GARBAGE_BYTES / 4;
        Ok(if is_journal_large && fits(buffered_bytes) {
            Phase::Reopening
        } else if has_garbage {
            let room_bytes = allowance.scratch_bytes.max(HELD_BYTES).saturating_sub(buffered_bytes);
            Phase::Searching(
                tables.spawn(move |rows| Piece::find(rows, room_bytes))?,
                Instant::now(),
            )
        } else {
            Phase::Idle
        })
    }

    /// The space that a rewrite would leave.
    fn kept_bytes(&self, live_bytes: u64) -> u64 {
        live_bytes + self.overhead_bytes.min(live_bytes / 8)
    }

    /// Waits for a running thread, which holds the database's lock.
    pub(crate) fn finish(self) {
        match self.phase {
            Phase::Rewriting(thread) => _ = join(thread),
            Phase::Searching(thread, _) => _ = join(thread),
            Phase::Idle | Phase::Reopening => {}
        }
    }
}

fn join<T>(thread: JoinHandle<fjall::Result<T>>) -> Option<T> {
    // The panic may have left the tables half changed, so the worker must stop too.
    let outcome = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
    outcome
        .inspect_err(|error| tracing::warn!("the store could not give back disk space: {error}"))
        .ok()
}

impl Tables {
    /// Size of the journals and of all table files, including replaced ones.
    pub(crate) fn used_bytes(&self) -> u64 {
        let tables = std::fs::read_dir(self.rows().path().join("tables")).into_iter().flatten();
        let journals = journal::list(&self.dir).unwrap_or_default();
        let paths = tables.flatten().map(|entry| entry.path()).chain(journals);
        // A journal is a sparse file, so its length does not show its disk usage.
        paths.flat_map(std::fs::metadata).map(|file| 512 * file.blocks()).sum()
    }

    fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Keyspace) -> T + Send + 'static,
    ) -> Result<JoinHandle<T>, Fault> {
        let rows = self.rows().clone();
        let thread = std::thread::Builder::new().name("store-reclaim".into());
        let run = move || {
            tolerate(AssertUnwindSafe(|| work(&rows))).unwrap_or_else(|panic| resume_unwind(panic))
        };
        thread.spawn(run).map_err(|error| fault(error.into()))
    }

    fn rewrite_piece(&mut self, piece: Piece) -> Result<(), Failure> {
        // A compaction could move entries that were not copied into the range before it is dropped.
        let compactions = std::mem::replace(&mut self.compactions, Compactions::Paused);
        if self.empty_journal()? {
            piece.rewrite(self.rows()).map_err(fault)?;
        }
        self.reopen(compactions)
    }

    /// Flushes every change and reopens the database with an empty journal. Returns `false` if the
    /// changes cannot be flushed now.
    pub(super) fn empty_journal(&mut self) -> Result<bool, Failure> {
        if !self.flush()? {
            return Ok(false);
        }
        assert_eq!(self.buffered_bytes(), 0, "every change is in a table");
        self.handles = None;
        // The files stay, because fjall restores its sequence numbers only if it finds a journal.
        // The oldest goes first, so that a crash leaves no gap in the changes.
        let truncate = |path: &PathBuf| File::create(path)?.sync_all();
        let truncated =
            journal::list(&self.dir).and_then(|paths| paths.iter().try_for_each(truncate));
        truncated.map_err(|error| fault(error.into()))?;
        self.reopen(self.compactions)?;
        Ok(true)
    }
}
