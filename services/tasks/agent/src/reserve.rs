//! Passes the service's share of the disk from a node to its agent, which is another process.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use synod_runtime::{DiskReserve, FreeSpace};

use crate::supervisor;

/// The published figure is a multiple of this, so that an idle node does not write it again.
const STEP_BYTES: u64 = 1 << 20;

/// The file with the number of bytes that the agent in `dir` must leave free.
pub(crate) fn path(dir: &Path) -> PathBuf {
    supervisor::home(dir).join("kept-bytes")
}

fn published(dir: &Path) -> Option<u64> {
    let mut bytes = [0; 8];
    File::open(path(dir)).ok()?.read_exact_at(&mut bytes, 0).ok()?;
    Some(u64::from_le_bytes(bytes))
}

/// Makes the agent in `dir` leave as much free as `reserve` does now. Blocks.
/// Fails if `dir` has no agent, or cannot be written. The agent then keeps to the previous figure.
pub fn publish_reserve(dir: &Path, reserve: &DiskReserve) -> io::Result<()> {
    let free_bytes = DiskReserve::new(FreeSpace::default(), 0).available(dir)?;
    let kept_bytes = free_bytes.saturating_sub(reserve.available(dir)?).max(reserve.kept_bytes());
    let kept_bytes = kept_bytes.div_ceil(STEP_BYTES).saturating_mul(STEP_BYTES);
    if published(dir) == Some(kept_bytes) {
        return Ok(());
    }
    // Overwriting in place needs no free space.
    let file = File::options().write(true).create(true).truncate(false).open(path(dir))?;
    file.write_all_at(&kept_bytes.to_le_bytes(), 0)
}

/// A reserve of `min_bytes`, or of the figure that is published in `dir` if that is larger.
pub(crate) fn following(dir: PathBuf, min_bytes: u64) -> DiskReserve {
    let free = FreeSpace::of(move |measured| {
        let more_bytes = published(&dir).unwrap_or(0).saturating_sub(min_bytes);
        DiskReserve::new(FreeSpace::default(), more_bytes).available(measured)
    });
    DiskReserve::new(free, min_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_follows_the_reserve_of_its_node() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(supervisor::home(dir.path())).unwrap();
        let agent = following(dir.path().into(), 1);
        for (kept_bytes, has_room) in [(u64::MAX, false), (0, true)] {
            publish_reserve(dir.path(), &DiskReserve::new(FreeSpace::default(), kept_bytes))
                .unwrap();
            assert_eq!(agent.check(dir.path(), 1).is_ok(), has_room);
        }
    }
}
