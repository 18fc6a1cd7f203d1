//! Writes zeros ahead of the journal's end, so that a sync is one flush of the device.
//!
//! A sync that allocates a block or extends the file also commits the file system's own journal,
//! which is a second flush. A journal that fjall creates is sparse, and can be filled in advance.
//! One that it recovers is opened for appending, and must be replaced first.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use fjall::PersistMode;
use rustix::fs::SeekFrom;

use super::journal::{self, FULL_BYTES};
use super::{FLUSH_WAIT, MARK, Tables, wait_until};
use crate::space::Compactions;

/// Size of one fill. The sync that follows it takes two flushes.
const FILL_BYTES: u64 = 512 << 10;
/// Size of one write of zeros. A larger one makes the page cache use large pages, which slow small writes.
const PIECE_BYTES: usize = 16 << 10;
/// A larger sync causes no fill, because writing its bytes twice would cost more than a flush.
const SMALL_SYNC_BYTES: u64 = 128 << 10;
/// Number of syncs before the first fill. A store that is barely used leaves its files as they are.
const FIRST_SYNCS: u64 = 16;

/// The journal to which fjall writes.
pub(super) struct ActiveJournal {
    pub(super) file: Arc<File>,
    next: PathBuf,
    syncs: u64,
    pub(super) unsynced_bytes: u64,
    /// Bytes that can be written before the next fill is due.
    filled_bytes: u64,
}

impl ActiveJournal {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let path = journal::list(dir)?.pop().ok_or(io::ErrorKind::NotFound)?;
        let number = journal::number(&path).ok_or(io::ErrorKind::InvalidFilename)?;
        let file = Arc::new(File::options().read(true).write(true).open(path)?);
        let next = dir.join(format!("{}.jnl", number + 1));
        Ok(Self { file, next, syncs: 0, unsynced_bytes: 0, filled_bytes: 0 })
    }

    /// The journal that has followed this one, if any. fjall's worker begins a journal without notice,
    /// and may have deleted several since.
    fn successor(&self, dir: &Path) -> io::Result<Option<Self>> {
        if !self.next.try_exists()? && self.file.metadata()?.nlink() > 0 {
            return Ok(None);
        }
        let newest = Self::open(dir)?;
        if journal::number(&newest.next) <= journal::number(&self.next) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Some(Self { syncs: self.syncs, unsynced_bytes: self.unsynced_bytes, ..newest }))
    }

    /// Fills the start of the first hole.
    fn fill(&self, size_bytes: u64) -> io::Result<()> {
        let start = rustix::fs::seek(&*self.file, SeekFrom::Hole(0))?;
        let mut zeros = vec![0; FILL_BYTES.min(size_bytes.saturating_sub(start)) as usize];

        // Some file systems have reported holes in place of data that is not synced yet.
        self.file.read_exact_at(&mut zeros, start)?;
        if zeros.iter().fold(0, |all, byte| all | byte) != 0 {
            return Ok(());
        }
        let mut pieces = (start..).step_by(PIECE_BYTES).zip(zeros.chunks(PIECE_BYTES));
        pieces.try_for_each(|(offset, piece)| self.file.write_all_at(piece, offset))
    }
}

impl Tables {
    /// Passes all changes to the kernel. They are then durable once `self.journal` is synced.
    /// Returns `false` if that is not the active journal, so that fjall has synced them instead.
    pub(super) fn write_out(&mut self) -> fjall::Result<bool> {
        loop {
            // After a switch, this waits until the worker has sized the file, and reports its failed syncs.
            self.database().persist(PersistMode::Buffer)?;
            match self.journal.successor(&self.dir) {
                Ok(None) => return Ok(true),
                Ok(Some(successor)) => self.journal = successor,
                // Someone has removed the journal or locked its directory. The scrub reports that, and
                // the rows in memory must stay until then.
                Err(_) => return self.database().persist(PersistMode::SyncData).map(|()| false),
            }
        }
    }

    /// Allows or forbids [`Self::prefill`]. An older program takes a torn write among zeros for damage.
    pub(crate) fn allow_prefill(&mut self, is_allowed: bool) {
        self.may_prefill = is_allowed;
    }

    /// Prepares the journal for the syncs to come, if that is due. Call it after [`Self::write_out`].
    pub(super) fn prefill(&mut self) -> fjall::Result<()> {
        let journal = &mut self.journal;
        let written_bytes = std::mem::take(&mut journal.unsynced_bytes);
        journal.filled_bytes = journal.filled_bytes.saturating_sub(written_bytes);
        journal.syncs += 1;
        let is_due = self.may_prefill && journal.filled_bytes == 0 && journal.syncs > FIRST_SYNCS;
        // Compactions pause when the disk is nearly full.
        if !is_due || written_bytes > SMALL_SYNC_BYTES || self.compactions == Compactions::Paused {
            return Ok(());
        }

        journal.filled_bytes = FILL_BYTES;
        let size_bytes = journal.file.metadata()?.len();
        if size_bytes < FULL_BYTES {
            return self.replace_journal(size_bytes);
        }
        // Without the zeros, syncs are only slower.
        journal.fill(size_bytes).ok();
        Ok(())
    }

    /// Makes fjall begin a new journal in place of a recovered one of `size_bytes`.
    ///
    /// fjall does so at a flush, if its last write has ended beyond [`FULL_BYTES`]. One write is therefore
    /// appended behind a hole, and cut off again. It changes no value, and a recovery stops at the hole.
    fn replace_journal(&mut self, size_bytes: u64) -> fjall::Result<()> {
        // A busy worker would flush only after the next write.
        if self.database().active_compactions() > 0 || self.rows().sealed_memtable_count() > 0 {
            return Ok(());
        }

        self.journal.file.set_len(FULL_BYTES + size_bytes)?;
        self.write(MARK.as_bytes(), Some(&self.mark.to_le_bytes()))?;
        self.database().persist(PersistMode::Buffer)?;
        self.journal.file.set_len(size_bytes)?;

        self.rotate()?;
        wait_until(Instant::now() + FLUSH_WAIT, || self.journal.next.exists());
        self.write_out().map(drop)
    }
}
