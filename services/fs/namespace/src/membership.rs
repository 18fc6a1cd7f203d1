//! Chunk servers that drain, leave, or come back with replicas that the master does not list.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::chunks::{Chunk, Handle, Stamp};
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::{Done, Error, Namespace, Response};

/// The state of the cluster's nodes. The leader's node gives it to
/// [`Maintenance`](crate::Maintenance) several times a second.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Roster {
    /// Whether every member can read the commands for draining and adopting.
    pub is_upgraded: bool,
    /// Whether every member can read the commands for inodes and disks.
    pub is_extended: bool,
    /// The members of the cluster. Any other chunk server is drained and then forgotten.
    pub members: BTreeSet<NodeId>,
    /// Members whose chunks move elsewhere.
    pub draining: BTreeSet<NodeId>,
    /// Members in a planned restart. Their copies are not replaced.
    pub restarting: BTreeSet<NodeId>,
}

impl Namespace {
    /// Whether the log has shown that every member can read [`Command::Adopt`](crate::Command).
    #[must_use]
    pub fn is_upgraded(&self) -> bool {
        self.is_upgraded
    }

    /// Whether this server is known, so that it may hold chunks even if it is no member any more.
    #[must_use]
    pub fn has_server(&self, server: NodeId) -> bool {
        self.servers.contains_key(&server)
    }

    /// The current state of a chunk, unless no file has it.
    #[must_use]
    pub fn chunk(&self, handle: Handle) -> Option<Chunk> {
        self.chunks.get(&handle).map(|chunk| self.locate(handle, chunk))
    }

    /// The registered servers that are not draining.
    pub(crate) fn staying(&self) -> impl Iterator<Item = NodeId> {
        self.servers.keys().copied().filter(|id| !self.draining.contains(id))
    }

    pub(crate) fn set_draining(&mut self, draining: BTreeSet<NodeId>) {
        self.is_upgraded = true;
        if self.draining != draining {
            // A chain may contain a server that drains now, or be short because one was draining.
            self.revoke_all();
            self.draining = draining;
        }
    }

    /// Drops a server from the list, unless it holds a chunk.
    pub(crate) fn forget(&mut self, server: NodeId) {
        let is_used = self.load(server).chunks > 0
            || self.grants.values().any(|grant| grant.chain.contains(&server));
        if !is_used {
            self.servers.remove(&server);
            self.draining.remove(&server);
            self.disks.profiles.remove(&server);
        }
    }

    /// Makes `server` a holder of each chunk of which it has the current state.
    pub(crate) fn adopt(&mut self, server: NodeId, replicas: Vec<(Handle, Stamp)>) -> Response {
        if !self.is_upgraded || !self.has_server(server) {
            return Err(Error::NotFound);
        }
        for (handle, stamp) in replicas {
            if let Some(chunk) = self.chunks.get(&handle)
                && !self.is_indirect(handle)
                && chunk.stamp == stamp
                && !chunk.holders.contains(&server)
            {
                let holders: Vec<_> = chunk.holders.iter().copied().chain([server]).collect();
                self.set_holders(handle, holders);
            }
        }
        Ok(Done::Noted)
    }
}
