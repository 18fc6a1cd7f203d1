//! The disk space that all services of a node leave free for the replicated log.

use std::io;
use std::path::Path;

use rustix::fs::StatVfs;

use super::budget::{Account, Budget};
use super::space::Need;
use crate::{FreeSpace, NodeConfig};

/// A file system with fewer free inodes counts as full. The log needs a few for segments and snapshots.
const MIN_FREE_INODES: u64 = 64;

/// With more room than this, the monitor's last measurement is recent enough.
const AMPLE_ROOM_BYTES: u64 = 4 << 30;

/// The limit on what services write beside the log: chunks, rows, hints and sandboxes.
///
/// On the disk of a node with a budget, a service stops at its share. Elsewhere it stops two log
/// segments above `disk_reserve_bytes`.
#[derive(Clone, Debug)]
pub struct DiskReserve {
    free: FreeSpace,
    kept_bytes: u64,
    account: Option<Account>,
}

impl DiskReserve {
    /// A reserve that keeps `kept_bytes` free.
    #[must_use]
    pub fn new(free: FreeSpace, kept_bytes: u64) -> Self {
        Self { free, kept_bytes, account: None }
    }

    /// The reserve of the node with this configuration.
    #[must_use]
    pub fn of(config: &NodeConfig) -> Self {
        let account = config.budget().map(Budget::own_account);
        Self { account, ..Self::new(config.free_space.clone(), config.limits.ample_bytes()) }
    }

    /// This reserve, within the share of `service`.
    #[must_use]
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
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes
    }

    /// The number of bytes that services may still write on the file system of `dir`.
    ///
    /// # Errors
    /// If the free space cannot be measured, or the file system is read-only.
    pub fn available(&self, dir: &Path) -> io::Result<u64> {
        let free_bytes = self.free.measure(dir)?;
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
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] if not; otherwise as [`available`](Self::available).
    pub fn check(&self, dir: &Path, bytes: u64) -> io::Result<()> {
        if self.available(dir)? >= bytes.max(1) {
            return Ok(());
        }
        let why = match Self::lacks_inodes(dir) {
            true => "the disk is full: it has no free inodes".to_owned(),
            false if self.account.is_some() => {
                "the disk is full up to its reserve for the log and the other services".to_owned()
            }
            false => format!("the disk is full up to its reserve of {} bytes", self.kept_bytes),
        };
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// Whether the file system of `dir` counts as full because its inodes are used up.
    #[must_use]
    pub fn lacks_inodes(dir: &Path) -> bool {
        rustix::fs::statvfs(dir).is_ok_and(|system| lacks_inodes(&system))
    }
}

/// File systems that allocate inodes on demand report a total of 0.
pub(crate) fn lacks_inodes(system: &StatVfs) -> bool {
    system.f_files > 0 && system.f_favail < MIN_FREE_INODES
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
        assert!(lacks_inodes(&system));
        (system.f_files, system.f_favail) = (0, 0);
        assert!(!lacks_inodes(&system));
    }
}
