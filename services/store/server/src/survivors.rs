//! The survivors of a recovery whose rows are not merged yet. Until then those rows read as absent,
//! so a scan does not notice that a backup lacks them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_engine::NodeId;
use synod_service::survivors::recorded;
use synod_store_core::Ring;

use crate::server::Rings;

/// Time within which the manual has survivors join. The store refuses older rows.
const REJOIN_TIME: Duration = Duration::from_hours(7 * 24);

/// The survivors that were recorded when the node started.
pub(crate) struct Survivors(Vec<(NodeId, PathBuf)>);

impl Survivors {
    pub(crate) fn read(node_dir: &Path) -> Self {
        Self(recorded(node_dir))
    }

    /// The ids of those that may still bring rows. An operator gives one up by deleting its file.
    pub(crate) fn awaited(&self) -> Vec<u64> {
        let is_recent = |file: &Path| {
            let written = file.metadata().and_then(|metadata| metadata.modified());
            written.is_ok_and(|time| time.elapsed().unwrap_or_default() < REJOIN_TIME)
        };
        self.0.iter().filter(|(_, file)| is_recent(file)).map(|(node, _)| node.0).collect()
    }

    /// Forgets those whose rows are merged.
    pub(crate) fn observe(&self, ring: &Ring, rings: &Rings) {
        // A node enters `nodes` only after its handoff. The rings from before the recovery list the
        // survivors there too, but beside nodes that are no members.
        for (_, file) in self.0.iter().filter(|(node, _)| ring.nodes.contains_key(node)) {
            let members = rings.status().log.members;
            if ring.lost.is_empty() && ring.nodes.keys().all(|node| members.contains(*node)) {
                // The file may be gone already. After any other failure, the next call tries again.
                fs::remove_file(file).ok();
            }
        }
    }
}
