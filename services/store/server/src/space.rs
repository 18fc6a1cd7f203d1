//! Divides the free disk space among values, deletions and compactions.
//!
//! Values and hints stay above the node's disk reserve, and so do the flushes and compactions that
//! they cause. Deletions and the rewrite that frees their space may borrow half of the reserve.

use std::path::PathBuf;

use synod_runtime::{DiskReserve, NodeConfig};
use synod_store_core::Space;

/// The output of a compaction of fjall's first two levels, at their usual size.
const COMPACTION_BYTES: u64 = 320 << 20;

/// Copies of a value that may be on disk at once: in the journal, in a table, and in the output of
/// a compaction.
const COPIES: u64 = 3;

/// The file system of a node.
pub(crate) struct Volume {
    dir: PathBuf,
    /// A reserve of zero bytes, which measures all free space.
    whole: DiskReserve,
    reserve_bytes: u64,
}

/// The disk space that the store may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) space: Space,
    /// Room for the output of a rewrite, which frees its input afterwards.
    pub(crate) scratch_bytes: u64,
}

impl Volume {
    pub(crate) fn of(node: &NodeConfig) -> Self {
        let whole = DiskReserve::new(node.free_space.clone(), 0);
        Self { dir: node.dir.clone(), whole, reserve_bytes: DiskReserve::of(node).kept_bytes() }
    }

    /// The directory of the rows.
    pub(crate) fn store_dir(&self) -> PathBuf {
        self.dir.join("store")
    }

    /// The allowance of a store with tables and unflushed changes of these sizes.
    pub(crate) fn allowance(&self, table_bytes: u64, buffered_bytes: u64) -> Allowance {
        let free_bytes = self.whole.available(&self.dir).unwrap_or(0);
        let background_bytes =
            (table_bytes + buffered_bytes).min(COMPACTION_BYTES) + buffered_bytes;
        Allowance::new(free_bytes, self.reserve_bytes, background_bytes)
    }
}

impl Allowance {
    /// `background_bytes` is what flushes and compactions may write without asking.
    pub(crate) fn new(free_bytes: u64, reserve_bytes: u64, background_bytes: u64) -> Self {
        let scratch_bytes = free_bytes - reserve_bytes.min(free_bytes) / 2;
        let room_bytes = free_bytes.saturating_sub(reserve_bytes + background_bytes) / COPIES;
        Self { space: Space::new(room_bytes, free_bytes > reserve_bytes / 2), scratch_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_above_the_reserve_and_deletions_above_half_of_it() {
        let space = |free, background| Allowance::new(free, 100, background).space;
        assert_eq!(space(400, 0), Space::new(100, true));
        assert_eq!(space(400, 150), Space::new(50, true), "room is kept for a compaction");
        assert_eq!(space(90, 0), Space::new(0, true));
        assert_eq!(space(50, 0), Space::new(0, false));
    }
}
