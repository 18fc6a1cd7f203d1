//! The disk monitor thread. Checks free space and that the directory exists, removes unclaimed
//! blobs, and saves commit marks.
//!
//! Below the reserve, the disk is [`Disk::Low`]: see [`super::pressure`]. It is [`Disk::Ample`] again
//! two segments of the log above the reserve.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::fs::StatVfsMountFlags;
use synod_engine::{GroupId, SmallMap};
use synod_io::sync::lock;
use tracing::{info, warn};

use super::budget::{Budget, LastSnapshot, Resource};
use super::space::Need;
use crate::blobs::Store;
use crate::core::inbox::{Inbox, Stop};
use crate::metrics::Metrics;
use crate::storage::commit_marks::CommitMarks;
use crate::storage::directory::Home;
use crate::{Disk, Limits};

/// Longest interval between repeated reports of a low disk. The last snapshots may have failed.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// The first such interval on a node without a budget. Each later one is twice as long.
const FIRST_REMINDER: Duration = Duration::from_secs(1);

/// Minimum interval between requests for the snapshot of a state that has shrunk.
const SHRUNK_PAUSE: Duration = Duration::from_secs(2);

/// Measures free space, on the real file system or on a test's fake one.
#[derive(Clone)]
pub struct FreeSpace {
    measure: Arc<Measure>,
    /// The budget that divides this space. It is here because the fields of `NodeConfig` are fixed.
    pub(super) budget: Option<Budget>,
}

type Measure = dyn Fn(&Path) -> io::Result<u64> + Send + Sync;

impl FreeSpace {
    /// Uses `bytes` to measure free space.
    pub fn of(bytes: impl Fn(&Path) -> io::Result<u64> + Send + Sync + 'static) -> Self {
        Self { measure: Arc::new(bytes), budget: None }
    }

    pub(crate) fn measure(&self, dir: &Path) -> io::Result<u64> {
        (self.measure)(dir)
    }

    /// Frees room that is held in advance, until `bytes` are free. Returns whether they are.
    pub(crate) fn release(&self, bytes: u64, need: Need) -> bool {
        self.budget.as_ref().and_then(Budget::space).is_some_and(|space| space.release(bytes, need))
    }

    /// The floor: free space that is kept for votes, and for the snapshots that shorten the log. A
    /// node with a budget holds that room in advance.
    fn floor_bytes(&self, limits: &Limits) -> u64 {
        if self.budget.is_some() { 0 } else { limits.disk_reserve_bytes / 2 }
    }
}

impl Default for FreeSpace {
    fn default() -> Self {
        Self::of(|path| {
            let system = rustix::fs::statvfs(path)?;
            if system.f_flag.contains(StatVfsMountFlags::RDONLY) {
                return Err(io::ErrorKind::ReadOnlyFilesystem.into());
            }

            // Without inodes no segment or snapshot can be created, however many bytes are free.
            if crate::InodeUse::Alone.is_refused(&system) {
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

/// The space check for blobs, which may use the reserve.
#[derive(Clone, Debug, Default)]
pub(crate) struct Room {
    free: FreeSpace,
    floor_bytes: u64,
}

/// The part of the [floor](FreeSpace::floor_bytes) that a blob may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FloorLoan {
    pub(super) bytes: u64,
}

impl FloorLoan {
    pub(crate) const NONE: Self = Self { bytes: 0 };
}

impl Room {
    pub(crate) fn new(free: FreeSpace, limits: &Limits) -> Self {
        Self { floor_bytes: free.floor_bytes(limits), free }
    }

    /// Whether `bytes` more fit on the file system of `dir`.
    /// Fails if they do not, or if it is not known.
    pub(crate) fn fits(&self, dir: &Path, bytes: u64, loan: FloorLoan) -> io::Result<()> {
        let free = self.free.measure(dir)?;
        let kept = self.floor_bytes.saturating_sub(loan.bytes);
        if free >= kept.saturating_add(bytes) || self.free.release(bytes, Need::Compaction) {
            return Ok(());
        }
        let why = format!(
            "{free} bytes are free, {kept} are kept for the log, and it takes {bytes} more"
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }
}

/// The disk of the log: a real directory, or a test's disk that fails or stalls.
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

pub(crate) struct DiskMonitor {
    pub(crate) dir: PathBuf,
    pub(crate) home: Home,
    pub(crate) free: FreeSpace,
    pub(crate) budget: Budget,
    pub(crate) store: Store,
    pub(crate) limits: Limits,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) metrics: Arc<Metrics>,
}

impl DiskMonitor {
    /// Measures the disk. The threshold depends on the previous state.
    pub(crate) fn measure_state(&self, before: Disk) -> Disk {
        let free = match self.free.measure(&self.dir) {
            Ok(free) => free,
            // Linux may remount a file system read-only after an I/O error. Waiting does not help.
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

        let is_below_floor = free < self.free.floor_bytes(&self.limits);
        self.budget.pressure().is_below_floor.store(is_below_floor, Relaxed);
        let free = self.budget.space().map_or(free, |space| {
            let free = space.measure(&self.budget).unwrap_or(free);
            space.size_log(&self.budget);
            free
        });

        // Two thresholds keep the state from flapping while the free space is near the reserve.
        let needed = match before {
            Disk::Low => self.limits.ample_bytes(),
            Disk::Ample => self.limits.disk_reserve_bytes,
        };
        if free < needed { Disk::Low } else { Disk::Ample }
    }

    /// Holds room in advance, and makes the log and the snapshots give back what they do not need.
    /// `asked` has the time of the last request for each group's snapshot.
    fn reclaim(&self, disk: Disk, asked: &mut SmallMap<GroupId, Instant>) {
        let pressure = self.budget.pressure();
        let mut wants_sync = pressure.is_exhausted() || pressure.slows_any();
        if let Some(space) = self.budget.space() {
            space.hold_room();
            if space.is_loaded() {
                self.budget.update_baselines();
            }
            let target_bytes = pressure.log_target_bytes.load(Relaxed);
            wants_sync |=
                self.budget.log_bytes() > target_bytes + 2 * self.limits.log_segment_bytes;
        } else {
            wants_sync |= disk == Disk::Low;
        }

        // The log changes only in a sync, and a node that refuses writes may have none.
        if wants_sync {
            self.inbox.put(|_| pressure.wants_sync.store(true, Relaxed));
        }
        if !pressure.is_tight.load(Relaxed) {
            return;
        }

        // Deleted data stays on the disk until the next snapshot. The estimate of a snapshot may
        // also be too high, so a service without room gets one now and then.
        for account in self.budget.accounts() {
            let LastSnapshot { group, state, .. } = *lock(account.last_snapshot());
            let Some(group) = group else { continue };
            let has_shrunk = account.state().bytes() + (1 << 20) < state.bytes() / 8 * 7;
            let pause = if has_shrunk { SHRUNK_PAUSE } else { REMIND_EVERY };
            let is_due = asked.get(&group).is_none_or(|at| at.elapsed() >= pause);
            if is_due && (has_shrunk || account.room(Resource::Disk) == 0) {
                asked.insert(group, Instant::now());
                self.inbox.put(|arrivals| arrivals.crowding.extend([group]));
            }
        }
    }

    fn leave(&self, why: Stop) {
        self.inbox.put(|arrivals| arrivals.leave = Some(why));
    }

    /// The thread's main loop. A message on `stop` ends it after saving the marks. A closed channel
    /// ends it at once.
    pub(crate) fn run(self, mut marks: CommitMarks, mut disk: Disk, stop: &Receiver<()>) {
        let pause = Duration::from_millis(self.limits.disk_watch_ms.max(1));
        let mut reported_at: Option<Instant> = None;
        let mut asked = SmallMap::new();

        // The first snapshot can fail, or precede the replay of the log. A budget asks for the next
        // one by shrinking the log.
        let first_reminder =
            if self.budget.space().is_some() { REMIND_EVERY } else { FIRST_REMINDER };
        let mut reminder = first_reminder;
        self.reclaim(disk, &mut asked);
        while let Err(waited) = stop.recv_timeout(pause) {
            if waited == RecvTimeoutError::Disconnected {
                return;
            }
            if let Some(why) = self.home.lacks() {
                self.inbox.has_lost_folder.store(true, Relaxed);
                // Do not write to a directory that has taken its place.
                return self.leave(Stop::Damaged(format!("{why} while the node ran")));
            }

            // The sweep comes first, so that the measurement includes the space that it frees.
            self.store.sweep(Instant::now(), disk == Disk::Low);
            marks.write_if_due();

            // The sync thread only reports a low disk. The end of that state is reported here.
            if self.budget.pressure().has_log_entered_reserve.swap(false, Relaxed) {
                (disk, reported_at) = (Disk::Low, None);
            }
            let now = self.measure_state(disk);
            self.reclaim(now, &mut asked);

            // A low disk is reported repeatedly, because each report makes the log try to free
            // space.
            let was_reported = reported_at.is_some_and(|at| at.elapsed() < reminder);
            if now == disk && (now == Disk::Ample || was_reported) {
                continue;
            }

            let reserve = self.limits.disk_reserve_bytes;
            let ample = self.limits.ample_bytes();
            match now {
                Disk::Low => warn!(
                    "less than {reserve} bytes are free: new data is refused until {ample} are"
                ),
                Disk::Ample => info!("the disk has room again: new data is taken"),
            }
            let is_repeated = now == disk && reported_at.is_some();
            reminder = if is_repeated { REMIND_EVERY.min(2 * reminder) } else { first_reminder };
            disk = now;
            reported_at = Some(Instant::now());
            self.inbox.put(|arrivals| arrivals.disk = Some(now));
        }
        marks.write();
    }
}
