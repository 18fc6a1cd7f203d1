//! Divides the free disk space among values, deletions and compactions.
//!
//! Values and hints stay within the store's share of the disk, and leave room above the node's
//! reserve for the compactions that they cause. Deletions, and the rewrites that free their space,
//! may use the reserve and the room that the node holds in advance.

use std::path::PathBuf;

use synod_runtime::{DiskReserve, InodeUse, NodeConfig};
use synod_store_core::Space;

/// Copies of a value that may be on disk at once: in the journal, in a table, and in the output of
/// a compaction.
const COPIES: u64 = 3;
/// The free space that a batch of deletions needs.
const DELETION_BYTES: u64 = 512 << 10;
/// Maximum part of the room held in advance that a rewrite takes. The rest stays for the log.
pub(crate) const HELD_BYTES: u64 = 24 << 20;
/// Maximum size of a rewrite that uses the reserve, which pauses the writes of other services.
const BORROWED_BYTES: u64 = 64 << 20;

/// The file system of a node.
pub(crate) struct Volume {
    dir: PathBuf,
    /// A reserve of zero bytes, which measures all free space.
    whole: DiskReserve,
    share: DiskReserve,
    reserve_bytes: u64,
}

/// The disk space that the store may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) space: Space,
    /// Room for the output of a rewrite, which frees its input afterwards.
    pub(crate) scratch_bytes: u64,
    pub(crate) compactions: Compactions,
}

/// Whether fjall compacts in the background. After a compaction that has run out of space, it would
/// refuse all writes, deletions included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Compactions {
    Running,
    Paused,
}

impl Volume {
    pub(crate) fn of(node: &NodeConfig) -> Self {
        // The room that the node holds in advance is a part of its reserve, but is not free.
        let reserve_bytes = node.limits.disk_reserve_bytes;
        Self {
            dir: node.dir.clone(),
            whole: DiskReserve::new(node.free_space.clone(), 0),
            share: DiskReserve::of(node).for_service("store").with_inodes(InodeUse::Few),
            reserve_bytes: reserve_bytes - HELD_BYTES.min(reserve_bytes / 2),
        }
    }

    pub(crate) fn store_dir(&self) -> PathBuf {
        self.dir.join("store")
    }

    /// The allowance of a store whose flushes and compactions may write `background_bytes`.
    pub(crate) fn allowance(&self, background_bytes: u64) -> Allowance {
        let free_bytes = self.whole.available(&self.dir).unwrap_or(0);
        let share_bytes = self.share.available(&self.dir).unwrap_or(0);
        let mut allowance = Allowance::new(free_bytes, self.reserve_bytes, background_bytes);

        // A compaction frees its input, so only the values count towards the share.
        let space = &mut allowance.space;
        space.room_bytes = space.room_bytes.min(share_bytes / COPIES);
        space.takes_deletions = space.takes_deletions || self.release(0);
        allowance
    }

    /// Frees room that the node holds in advance. Returns whether `bytes` may then be written.
    pub(crate) fn release(&self, bytes: u64) -> bool {
        bytes <= HELD_BYTES && self.share.release(bytes + 2 * DELETION_BYTES)
    }
}

impl Allowance {
    /// `background_bytes` is what flushes and compactions may write without asking.
    pub(crate) fn new(free_bytes: u64, reserve_bytes: u64, background_bytes: u64) -> Self {
        let spare_bytes = free_bytes.saturating_sub(reserve_bytes);
        let room_bytes = spare_bytes.saturating_sub(background_bytes) / COPIES;
        let may_compact = background_bytes <= free_bytes - reserve_bytes.min(free_bytes) / 2;
        Self {
            space: Space::new(room_bytes, free_bytes >= DELETION_BYTES),
            scratch_bytes: spare_bytes.max(BORROWED_BYTES.min(free_bytes / 2)),
            compactions: if may_compact { Compactions::Running } else { Compactions::Paused },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_above_the_reserve_and_deletions_may_use_it() {
        let of =
            |free: u64, background: u64| Allowance::new(free << 20, 100 << 20, background << 20);
        assert_eq!(of(400, 0).space, Space::new(100 << 20, true));
        assert_eq!(of(400, 150).space, Space::new(50 << 20, true), "room is kept for a compaction");
        assert_eq!(of(1, 0).space, Space::new(0, true));
        assert_eq!(of(0, 0).space, Space::new(0, false));
        assert_eq!(of(100, 150).compactions, Compactions::Paused);
    }
}
