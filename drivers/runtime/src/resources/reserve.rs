//! The disk space that all services of a node leave free for the replicated log.

use std::io;
use std::path::Path;

use rustix::fs::StatVfs;

use super::budget::{Account, Budget};
use super::space::Need;
use crate::{FreeSpace, NodeConfig};

/// A file system with fewer free inodes counts as full. The log needs a few for segments and snapshots.
const MIN_FREE_INODES: u64 = 64;

/// A share of inodes is this fraction of a file system's, within the bounds below.
const SHARES: u64 = 64;
const MIN_SHARE_INODES: u64 = 64;
const MAX_SHARE_INODES: u64 = 16 << 10;

/// With more room than this, the monitor's last measurement is recent enough.
const AMPLE_ROOM_BYTES: u64 = 4 << 30;

/// The files that a service creates. One with more files leaves more inodes free, so that it is
/// refused while the log and the other services still work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InodeUse {
    /// The service has the file system to itself.
    Alone,
    /// A few large files, such as tables.
    Few,
    /// Files that end with their work, such as those of sandboxes.
    Temporary,
    /// A file for each item that clients store.
    PerItem,
}

impl InodeUse {
    /// File systems that allocate inodes on demand report a total of 0.
    pub(crate) fn is_refused(self, system: &StatVfs) -> bool {
        let shares = match self {
            Self::Alone => 0,
            Self::Few => 1,
            Self::Temporary => 2,
            Self::PerItem => 4,
        };
        let share = (system.f_files / SHARES).clamp(MIN_SHARE_INODES, MAX_SHARE_INODES);
        system.f_files > 0 && system.f_favail < MIN_FREE_INODES + shares * share
    }
}

/// The limit on what services write beside the log: chunks, rows, hints and sandboxes.
///
/// On the disk of a node with a budget, a service stops at its share. Elsewhere it stops two log
/// segments above `disk_reserve_bytes`.
#[derive(Clone, Debug)]
pub struct DiskReserve {
    free: FreeSpace,
    kept_bytes: u64,
    inodes: InodeUse,
    account: Option<Account>,
}

impl DiskReserve {
    pub fn new(free: FreeSpace, kept_bytes: u64) -> Self {
        Self { free, kept_bytes, inodes: InodeUse::Alone, account: None }
    }

    pub fn of(config: &NodeConfig) -> Self {
        let account = config.budget().map(Budget::own_account);
        let reserve = Self::new(config.free_space.clone(), config.limits.ample_bytes());
        Self { account, inodes: InodeUse::Temporary, ..reserve }
    }

    /// This reserve, for a service that creates such files.
    pub fn with_inodes(self, inodes: InodeUse) -> Self {
        Self { inodes, ..self }
    }

    /// This reserve, within the share of `service`.
    pub fn for_service(&self, service: &str) -> Self {
        let account = self.free.budget.as_ref().map(|budget| budget.account(service));
        Self { account, ..self.clone() }
    }

    /// Frees room that the node holds in advance, just before a write that deleting needs. Returns
    /// whether `bytes` are then free on the node's disk; `false` without a budget.
    pub fn release(&self, bytes: u64) -> bool {
        self.free.release(bytes, Need::Other)
    }

    /// The least number of bytes that services leave free.
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes
    }

    /// The number of bytes that services may still write on the file system of `dir`.
    /// Fails if the free space cannot be measured, or the file system is read-only.
    pub fn available(&self, dir: &Path) -> io::Result<u64> {
        let free_bytes = self.free.measure(dir)?;

        // The measurement has applied the log's own threshold of inodes.
        if self.inodes != InodeUse::Alone && self.lacks_inodes(dir) {
            return Ok(0);
        }
        if let Some(account) = &self.account
            && let Some(space) = account.budget().space().filter(|space| space.contains(dir))
        {
            // The budget counts held room as free, but a surplus of it is only freed a moment later.
            // Until then, files must not take the part of the reserve that is not held.
            let free_bytes = free_bytes.saturating_sub(space.unheld_reserve_bytes());
            if account.file_room_bytes().min(free_bytes)
                < AMPLE_ROOM_BYTES.saturating_add(self.kept_bytes)
            {
                space.measure(account.budget())?;
            }
            return Ok(account.file_room_bytes().min(free_bytes));
        }
        Ok(free_bytes.saturating_sub(self.kept_bytes))
    }

    /// Checks that a service may write `bytes` more on the file system of `dir`.
    /// Fails with [`io::ErrorKind::StorageFull`] if not; otherwise as [`available`](Self::available).
    pub fn check(&self, dir: &Path, bytes: u64) -> io::Result<()> {
        if self.available(dir)? >= bytes.max(1) {
            return Ok(());
        }
        let why = match self.lacks_inodes(dir) {
            true => "the disk is full: it has no free inodes beyond its reserve".to_owned(),
            false if self.account.is_some() => {
                "the disk is full up to its reserve for the log and the other services".to_owned()
            }
            false => format!("the disk is full up to its reserve of {} bytes", self.kept_bytes),
        };
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// Whether the file system of `dir` counts as full because its inodes are used up.
    pub fn lacks_inodes(&self, dir: &Path) -> bool {
        rustix::fs::statvfs(dir).is_ok_and(|system| self.inodes.is_refused(&system))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_may_write_down_to_the_reserve() {
        let reserve = |free| DiskReserve::new(FreeSpace::of(move |_| Ok(free)), 1_000);
        let dir = Path::new(".");
        assert!(reserve(1_500).check(dir, 500).is_ok());
        assert_eq!(reserve(1_500).check(dir, 501).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(reserve(900).check(dir, 0).is_err());
    }

    #[test]
    fn a_file_system_without_free_inodes_is_full() {
        let mut system = rustix::fs::statvfs(".").unwrap();
        (system.f_files, system.f_favail) = (10_000, 3);
        assert!(InodeUse::Alone.is_refused(&system));
        (system.f_files, system.f_favail) = (0, 0);
        assert!(!InodeUse::PerItem.is_refused(&system));
    }

    #[test]
    fn the_service_with_the_most_files_is_refused_first() {
        let mut system = rustix::fs::statvfs(".").unwrap();
        let uses = [InodeUse::PerItem, InodeUse::Temporary, InodeUse::Few, InodeUse::Alone];
        for (refused, free) in [5_000, 4_000, 2_000, 1_000, 63].into_iter().enumerate() {
            (system.f_files, system.f_favail) = (64_000, free);
            assert_eq!(uses.partition_point(|inodes| inodes.is_refused(&system)), refused);
        }
    }
}
