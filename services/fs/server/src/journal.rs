//! The file of a chunk directory's journal: its shared syncs, and the task that makes checkpoints.
//!
//! `core/src/server/journal.rs` has the format and the invariants. The journal only saves time. Without
//! it, and after its first failure, each new chunk is synced in its own file.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_fs_client::wire::fault;
use synod_fs_core::server::journal::{self, Journal, Record, Shape};
use synod_fs_core::server::replicas::{Directory, Mode};
use synod_fs_namespace::chunks::{Fault, Handle, Medium, Stamp};
use synod_io::random;
use synod_io::sync::lock;
use tokio::sync::{Notify, SemaphorePermit};
use tokio::time::{sleep, timeout};

use crate::directory::{ChunkDirectory, ChunkFile};
use crate::disk_queue::DiskQueue;
use crate::yielding::{Turns, Yielding};

const FILE: &str = "journal";
const FILE_BYTES: usize = 2 * Shape::REAL.half_bytes;
/// A disk with less room than this keeps it for chunks, and gets no journal.
pub(crate) const MIN_ROOM_BYTES: u64 = 1 << 30;
/// The longest time between a record and the start of its checkpoint.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// A disk is fast if a sync has ever taken less.
const FAST_SYNC: Duration = Duration::from_millis(1);

pub(crate) struct JournalFile {
    path: PathBuf,
    /// Set once the file has its whole size.
    file: OnceLock<File>,
    state: Mutex<State>,
    sync_ended: Condvar,
    /// Held during a checkpoint, and while the file is made.
    maintenance: Mutex<()>,
    /// Shared by the calls of `settle`, which may learn of a failure that a checkpoint does not see.
    settling: RwLock<()>,
    /// Signals a chunk that the journal takes, or would take if it had a file.
    is_wanted: Notify,
    is_checkpoint_due: Notify,
    /// Outside `state`, which a thread of low priority holds while it writes.
    turns: Turns,
}

struct State {
    journal: Journal,
    /// The number of records that were written, and the number of those that are durable.
    appended: u64,
    durable: u64,
    is_syncing: bool,
    syncs_fast: bool,
    yielding: Option<Yielding>,
    /// Cleared by a successful replay, and set by any failure. The file then stays as it is, for the
    /// replay of the next start.
    is_frozen: bool,
    /// Whether the chunk files were synced after the journal was frozen.
    has_synced_frozen: bool,
}

fn open(path: &Path, create: bool) -> io::Result<File> {
    File::options().read(true).write(true).create(create).mode(0o600).open(path)
}

/// Overwrites the file of a journaled chunk with its own bytes.
fn write_again(handle: Handle, directory: &ChunkDirectory) -> Result<(), Fault> {
    let mut file = match directory.open(handle, Mode::Write) {
        // The chunk was deleted.
        Err(Fault::Stale) => return Ok(()),
        file => file?,
    };
    // A replay also lists chunks that have changed since their record, and may be large. They were synced.
    let length = file.0.metadata().map_err(fault)?.len() as usize;
    if length > Shape::REAL.half_bytes {
        return Ok(());
    }
    let mut bytes = vec![0; length];
    match file.read(0, &mut bytes) {
        // Readers meet the same damage, and its repair must not fail here.
        Err(Fault::Damaged) => Ok(()),
        read => read.and_then(|()| file.write(0, &bytes)),
    }
}

impl JournalFile {
    pub(crate) fn new(dir: &Path) -> Self {
        let journal = Journal::new(Shape::REAL, random::u64());
        let state = State {
            journal,
            appended: 0,
            durable: 0,
            is_syncing: false,
            syncs_fast: false,
            yielding: None,
            is_frozen: true,
            has_synced_frozen: false,
        };
        Self {
            path: dir.join(FILE),
            file: OnceLock::new(),
            state: Mutex::new(state),
            sync_ended: Condvar::new(),
            maintenance: Mutex::default(),
            settling: RwLock::default(),
            is_wanted: Notify::new(),
            is_checkpoint_due: Notify::new(),
            turns: Turns::new(std::thread::available_parallelism().map_or(1, usize::from)),
        }
    }

    pub(crate) fn syncs_fast(&self) -> bool {
        lock(&self.state).syncs_fast
    }

    /// Leaves turns at the disk to the log.
    pub(crate) fn yield_to(&self, yielding: Yielding) {
        lock(&self.state).yielding = Some(yielding);
    }

    /// Waits until a new chunk of this length may be written. Hold the result until it is durable.
    pub(crate) async fn take_turn(&self, length: usize) -> Option<SemaphorePermit<'_>> {
        if Shape::REAL.takes(length) { self.turns.take(Instant::now()).await } else { None }
    }

    /// Brings back the chunks that a power cut has left only in the journal, and syncs them.
    pub(crate) fn recover(&self, directory: &ChunkDirectory) {
        lock(&self.state).is_frozen = false;
        let file = match open(&self.path, false) {
            Err(error) if error.kind() == ErrorKind::NotFound => return,
            file => file
                .inspect_err(|error| directory.damage.add_inaccessible(self.path.clone(), error)),
        };
        let recovered = file.map_err(fault).and_then(|file| {
            lock(&self.state).journal.replay(&ChunkFile(&file), directory)?;
            while self.checkpoint_in(&file, directory)? {}

            // The creation of a shorter file was interrupted, and begins again.
            if file.metadata().map_err(fault)?.len() >= FILE_BYTES as u64 {
                self.file.get_or_init(|| file);
            }
            Ok(())
        });
        if let Err(fault) = recovered {
            lock(&self.state).is_frozen = true;
            tracing::error!(
                %fault,
                "{} cannot be replayed, and is kept. After a power cut, the newest chunks may be \
                 only there: remove the cause, and restart",
                self.path.display()
            );
        }
    }

    /// The records, for a reader of a stopped server's directory.
    pub(crate) fn records(&self) -> io::Result<Vec<Record>> {
        match File::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            file => journal::records(Shape::REAL, &ChunkFile(file?))
                .map_err(|fault| io::Error::other(fault.to_string())),
        }
    }

    /// Makes the file. Its blocks are written, because a sync is slower in a hole or reserved space.
    pub(crate) fn create(&self, directory: &ChunkDirectory) {
        let Ok(_maintenance) = self.maintenance.try_lock() else { return };
        if self.file.get().is_some() || lock(&self.state).is_frozen {
            return;
        }
        let created = open(&self.path, true).map_err(fault).and_then(|file| {
            // Small writes keep the pages of the cache small, and so a sync writes little.
            let zeros = [0; 64 << 10];
            for offset in (0..FILE_BYTES).step_by(zeros.len()) {
                ChunkFile(&file).write(offset, &zeros)?;
            }
            file.sync_all().map_err(fault)?;
            directory.sync()?;
            self.file.get_or_init(|| file);
            Ok(())
        });
        self.check(created);
    }

    /// Makes the first state of a chunk durable. Returns `false` if the caller must do that.
    pub(crate) fn append(&self, handle: Handle, stamp: Stamp, contents: &Bytes) -> bool {
        if !Shape::REAL.takes(contents.len()) {
            return false;
        }
        self.is_wanted.notify_one();
        let Some(file) = self.file.get() else { return false };
        let appended = self.write_and_sync(file, handle, stamp, contents);
        self.check(appended) == Some(true)
    }

    fn write_and_sync(
        &self,
        file: &File,
        handle: Handle,
        stamp: Stamp,
        contents: &Bytes,
    ) -> Result<bool, Fault> {
        let mut state = lock(&self.state);
        if state.is_frozen
            || !state.journal.append(&mut ChunkFile(file), handle, stamp, contents)?
        {
            return Ok(false);
        }
        if state.journal.is_checkpoint_due() {
            self.is_checkpoint_due.notify_one();
        }
        state.appended += 1;
        let number = state.appended;

        // The first writer syncs for all that have written. Later ones share the next sync.
        while state.is_syncing && state.durable < number {
            state = self.sync_ended.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        if state.durable >= number || state.is_frozen {
            return Ok(state.durable >= number);
        }
        state.is_syncing = true;
        let pause = state
            .yielding
            .as_ref()
            .map_or(Duration::ZERO, |yielding| yielding.pause(Instant::now()));
        drop(state);
        std::thread::sleep(pause);
        let covered = lock(&self.state).appended;
        let began_at = Instant::now();
        let synced = file.sync_data().and_then(|()| self.require_in_place(file)).map_err(fault);

        // The kernel reports a failure once, so the waiters must not sync again.
        let mut state = lock(&self.state);
        state.is_syncing = false;
        state.syncs_fast |= began_at.elapsed() < FAST_SYNC;
        let records = covered - state.durable;
        let time = began_at..Instant::now();
        let is_shared =
            state.yielding.as_mut().is_some_and(|yielding| yielding.synced(records, time));
        if is_shared && state.syncs_fast {
            self.turns.limit(Instant::now());
        }
        match synced {
            Ok(()) => state.durable = covered,
            Err(_) => state.is_frozen = true,
        }
        self.sync_ended.notify_all();
        synced.map(|()| true)
    }

    /// Fails if someone has removed, replaced or emptied the file, so that no start would replay it.
    fn require_in_place(&self, file: &File) -> io::Result<()> {
        let found = fs::metadata(&self.path)?;
        let is_in_place = found.ino() == file.metadata()?.ino() && found.len() >= FILE_BYTES as u64;
        if is_in_place { Ok(()) } else { Err(io::Error::other("the file was replaced")) }
    }

    /// Syncs the file of a chunk that may be durable only in the journal.
    pub(crate) fn settle(&self, handle: Handle, directory: &ChunkDirectory) -> Result<(), Fault> {
        if !lock(&self.state).journal.is_unsynced(handle) {
            return Ok(());
        }
        let _settling = self.settling.read().unwrap_or_else(PoisonError::into_inner);
        // The kernel reports a failed write once, and then treats its pages as written. A sync alone
        // would therefore prove nothing.
        let synced = write_again(handle, directory).and_then(|()| directory.sync_chunks(&[handle]));

        // After a failure the record may be all that is left, so no checkpoint must free it.
        synced.inspect_err(|fault| self.fail(fault))?;
        lock(&self.state).journal.synced(handle);
        Ok(())
    }

    /// Frees a half of the journal. Returns whether records are left.
    pub(crate) fn checkpoint(&self, directory: &ChunkDirectory) -> bool {
        let Ok(_maintenance) = self.maintenance.try_lock() else { return false };
        let Some(file) = self.file.get() else { return false };
        if lock(&self.state).is_frozen {
            // The records stay, but may be beyond a replay, so the files are synced. They still need
            // `settle`, because the failure may have been that of their own sync.
            if !lock(&self.state).has_synced_frozen {
                let handles = lock(&self.state).journal.unsynced();
                let is_synced = directory.sync_chunks(&handles).is_ok();
                lock(&self.state).has_synced_frozen = is_synced;
            }
            return false;
        }
        self.check(self.checkpoint_in(file, directory)) == Some(true)
    }

    fn checkpoint_in(&self, file: &File, directory: &ChunkDirectory) -> Result<bool, Fault> {
        let Some(handles) = lock(&self.state).journal.begin_checkpoint() else {
            return Ok(false);
        };
        directory.sync_chunks(&handles)?;

        // A failure to write one of these files may have gone to a `settle` that is still running.
        drop(self.settling.write());
        let mut state = lock(&self.state);
        if state.is_frozen {
            return Ok(false);
        }
        state.journal.end_checkpoint(&mut ChunkFile(file))?;
        Ok(!state.journal.is_empty())
    }

    fn check<T>(&self, result: Result<T, Fault>) -> Option<T> {
        result.inspect_err(|fault| self.fail(fault)).ok()
    }

    fn fail(&self, fault: &Fault) {
        lock(&self.state).is_frozen = true;
        let file = self.path.display();
        tracing::warn!(%file, %fault, "small files are written more slowly until the next start");
    }
}

/// Makes the journal when it is first wanted, and then its checkpoints.
pub(crate) async fn keep_journal(disk: DiskQueue) {
    let journal = disk.store().journal();
    while journal.file.get().is_none() {
        journal.is_wanted.notified().await;
        disk.run(crate::Store::create_journal).await.ok();
        if journal.file.get().is_none() {
            sleep(CHECKPOINT_INTERVAL).await;
        }
    }

    let mut has_records = false;
    loop {
        if !has_records {
            journal.is_wanted.notified().await;
        }
        // A signal may be left from a half that has had its checkpoint.
        let is_due = async {
            while !lock(&journal.state).journal.is_checkpoint_due()
                || lock(&journal.state).is_frozen
            {
                journal.is_checkpoint_due.notified().await;
            }
        };
        drop(timeout(CHECKPOINT_INTERVAL, is_due).await);
        has_records = disk.run(|store| Ok(store.checkpoint())).await == Ok(true);
    }
}

#[cfg(test)]
pub(crate) mod tests;
