//! The leader's knowledge of the chunk servers that is not in the log.

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_fs_chunks::{Handle, Rules};

use crate::leases::Stored;
use crate::{Namespace, Roster};

/// The heartbeats and the [`Roster`] that the current leader has received.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Reports {
    /// Time since the leader began. It is counted in timer events, so that a leader that was
    /// paused does not take all servers for dead.
    pub(crate) now_ms: u64,
    pub(crate) last_heartbeat_ms: BTreeMap<NodeId, u64>,
    /// Replicas that are damaged, stale or missing.
    pub(crate) damaged: BTreeMap<NodeId, BTreeSet<Handle>>,
    pub(crate) roster: Roster,
}

impl Reports {
    /// Time since the server's last heartbeat, or since the leader began.
    pub(crate) fn silent_ms(&self, server: NodeId) -> u64 {
        self.now_ms - self.last_heartbeat_ms.get(&server).unwrap_or(&0)
    }

    pub(crate) fn is_restarting(&self, server: NodeId) -> bool {
        self.roster.restarting.contains(&server)
    }

    /// Whether the server, up or down, holds the chunk and has reported no damage to it.
    pub(crate) fn is_intact(&self, server: NodeId, handle: Handle, chunk: &Stored) -> bool {
        chunk.holders.contains(&server)
            && self.damaged.get(&server).is_none_or(|damaged| !damaged.contains(&handle))
    }

    /// The number of intact copies on servers that are up.
    pub(crate) fn available<R: Rules>(
        &self,
        state: &Namespace<R>,
        handle: Handle,
        chunk: &Stored,
    ) -> usize {
        let up = chunk.holders.iter().filter(|id| state.is_up(**id));
        up.filter(|id| self.is_intact(**id, handle, chunk)).count()
    }

    /// The number of copies on servers that are down for a planned restart.
    pub(crate) fn awaited<R: Rules>(&self, state: &Namespace<R>, chunk: &Stored) -> usize {
        chunk.holders.iter().filter(|id| self.is_restarting(**id) && !state.is_up(**id)).count()
    }
}
