//! Watches the free space of the directory's file system, and that the directory is there, sweeps blobs that nobody
//! needs, and writes down what is committed, off the core thread.
//!
//! Below the reserve the node refuses proposals and takes no entries from a leader, and writes snapshots if they
//! shorten its log; half of the reserve stays for votes ([`Room`]). It is [`Disk::Ample`] again a little above
//! the reserve.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::fs::StatVfsMountFlags;
use tracing::{info, warn};

use crate::blobs::Store;
use crate::directory::Home;
use crate::inbox::{Inbox, Stop};
use crate::marks::Marks;
use crate::metrics::Metrics;
use crate::{Disk, Limits};

/// How often a disk that stays low is told again: the last snapshots may have failed.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// How free space is found out: of the real file system, or of one that a test makes up.
#[derive(Clone)]
pub struct FreeSpace(Arc<Measure>);

type Measure = dyn Fn(&Path) -> io::Result<u64> + Send + Sync;

impl FreeSpace {
    /// What `bytes` says is free.
    pub fn of(bytes: impl Fn(&Path) -> io::Result<u64> + Send + Sync + 'static) -> Self {
        Self(Arc::new(bytes))
    }

    pub(crate) fn measure(&self, dir: &Path) -> io::Result<u64> {
        (self.0)(dir)
    }
}

impl Default for FreeSpace {
    fn default() -> Self {
        Self::of(|path| {
            let system = rustix::fs::statvfs(path)?;
            if system.f_flag.contains(StatVfsMountFlags::RDONLY) {
                return Err(io::ErrorKind::ReadOnlyFilesystem.into());
            }
            if crate::reserve::lacks_inodes(&system) {
                return Ok(0);
            }
            Ok(system.f_bavail.saturating_mul(system.f_frsize))
        })
    }
}

impl fmt::Debug for FreeSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FreeSpace")
    }
}

/// Room for bulk bytes: they may take half of the reserve, and no more.
#[derive(Clone, Debug, Default)]
pub(crate) struct Room {
    free: FreeSpace,
    kept_bytes: u64,
}

impl Room {
    /// What bulk bytes leave of the free space, given the reserve of these limits.
    pub(crate) fn new(free: FreeSpace, limits: &Limits) -> Self {
        Self { free, kept_bytes: limits.disk_reserve_bytes / 2 }
    }

    /// Whether `bytes` more fit on the file system of `dir`.
    ///
    /// # Errors
    /// If they do not, or if it is not known.
    pub(crate) fn fits(&self, dir: &Path, bytes: u64) -> io::Result<()> {
        let (free, kept) = (self.free.measure(dir)?, self.kept_bytes);
        if free >= kept.saturating_add(bytes) {
            return Ok(());
        }
        let why = format!(
            "{free} bytes are free, {kept} are kept for the log, and it takes {bytes} more"
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }
}

/// Where the log is written: a real directory, or a disk that a test makes fail or stall.
#[derive(Clone)]
pub struct LogDisk(Arc<Open>);

type Open = dyn Fn(&Path) -> io::Result<Arc<dyn synod_wal::disk::Disk>> + Send + Sync;

impl LogDisk {
    /// The disk that `open` makes of the log's directory.
    pub fn of(
        open: impl Fn(&Path) -> io::Result<Arc<dyn synod_wal::disk::Disk>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(open))
    }

    pub(crate) fn open(&self, path: &Path) -> io::Result<Arc<dyn synod_wal::disk::Disk>> {
        (self.0)(path)
    }
}

impl Default for LogDisk {
    fn default() -> Self {
        Self::of(|path| Ok(Arc::new(synod_wal::disk::Directory::open(path)?)))
    }
}

impl fmt::Debug for LogDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogDisk")
    }
}

/// What the watch needs.
pub(crate) struct Watch {
    pub(crate) dir: PathBuf,
    pub(crate) home: Home,
    pub(crate) free: FreeSpace,
    pub(crate) store: Store,
    pub(crate) limits: Limits,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Watch {
    /// The state now, judged from what it was.
    pub(crate) fn look(&self, before: Disk) -> Disk {
        let free = match self.free.measure(&self.dir) {
            Ok(free) => free,
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                let why =
                    format!("{} can only be read: {error}; check the disk", self.dir.display());
                self.leave(Stop::Fatal(why));
                return before;
            }
            Err(error) => {
                warn!("the free space of {} is not known: {error}", self.dir.display());
                return before;
            }
        };
        self.metrics.disk_free_bytes.set(i64::try_from(free).unwrap_or(i64::MAX));
        let needed = match before {
            Disk::Low => self.limits.ample_bytes(),
            Disk::Ample => self.limits.disk_reserve_bytes,
        };
        if free < needed { Disk::Low } else { Disk::Ample }
    }

    fn leave(&self, why: Stop) {
        self.inbox.put(|arrivals| arrivals.leave = Some(why));
    }

    /// The thread; it ends by a word through `stop`, or without anything more if the other end is dropped.
    pub(crate) fn run(self, mut marks: Marks, mut disk: Disk, stop: &Receiver<()>) {
        let pause = Duration::from_millis(self.limits.disk_watch_ms.max(1));
        let mut told: Option<Instant> = None;
        while let Err(waited) = stop.recv_timeout(pause) {
            if waited == RecvTimeoutError::Disconnected {
                return;
            }
            if let Some(why) = self.home.lacks() {
                // Nor may anything be changed in what is there instead.
                return self.leave(Stop::Damaged(format!("{why} while the node ran")));
            }
            self.store.sweep(Instant::now(), disk == Disk::Low);
            marks.write(false);
            let now = self.look(disk);
            let was_told = told.is_some_and(|told| told.elapsed() < REMIND_EVERY);
            if now == disk && (now == Disk::Ample || was_told) {
                continue;
            }
            let reserve = self.limits.disk_reserve_bytes;
            match now {
                Disk::Low => warn!("less than {reserve} bytes are free: proposals are refused"),
                Disk::Ample => info!("the disk has room again: proposals are taken"),
            }
            (disk, told) = (now, Some(Instant::now()));
            self.inbox.put(|arrivals| arrivals.disk = Some(now));
        }
        marks.write(true);
    }
}
