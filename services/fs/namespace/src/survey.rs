//! Reports for operators: endangered chunks with their files, and the cost of removing a server.
//!
//! Each report reads all chunks. Servers compute them on a clone of the state, off the log's thread.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_chunks::{Handle, Rules};
use synod_engine::NodeId;

use crate::tree::ROOT;
use crate::{Health, Namespace, Reports, ServerHealth};

/// Maximum number of paths in one [`Affected`].
const MAX_PATHS: usize = 200;
/// A server whose last heartbeat is at most this old is running.
const RUNNING_MS: u64 = 1_000;
/// The copies of a server that is silent for longer do not count when another server is removed.
const STOPPED_MS: u64 = 3_000;

/// Some chunks, and the files that have them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Affected {
    /// The number of chunks.
    pub chunks: u64,
    /// The number of files, including those in snapshots and in the trash.
    pub files: u64,
    /// The paths of the first 200 files. Those of deleted files end with ` (in the trash)`.
    pub paths: Vec<String>,
}

/// [`Health`], with the files that are in danger.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Survey {
    /// The counts of chunks, and the servers.
    pub health: Health,
    /// Chunks without an intact copy on a server that is up or in a planned restart.
    pub lost: Affected,
    /// The other chunks that have too few copies.
    pub under_replicated: Affected,
    /// Servers that are being drained, or were removed and still hold chunks.
    pub draining: BTreeSet<NodeId>,
    /// Servers in a planned restart.
    pub restarting: BTreeSet<NodeId>,
}

/// The work that is left before a server can be removed.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Drain {
    /// Chunks that the server holds or is about to hold, except those without any available copy.
    pub chunks: u64,
    /// Whether new chunks are still placed on the server.
    pub takes_chunks: bool,
    /// Chunks of which no other running server has an intact copy.
    pub only_copies: Affected,
    /// Servers that stay and are down. The drain may have to wait for them.
    pub down: Vec<NodeId>,
    /// Servers that stay and are full.
    pub full: Vec<NodeId>,
}

impl<R: Rules> Namespace<R> {
    pub(crate) fn health(&self, reports: &Reports) -> Health {
        let mut health = Health { chunks: self.chunks.len() as u64, ..Health::default() };
        for (id, server) in self.servers.clone() {
            health.servers.insert(id, ServerHealth { server, chunks: 0, bytes: 0, damaged: 0 });
        }
        let staying = self.staying().count().max(1);
        for (handle, chunk) in &self.chunks {
            let available = reports.available(self, *handle, chunk);
            health.unavailable += u64::from(available == 0);
            health.under_replicated += u64::from(available < staying.min(chunk.copies.into()));
            for id in &chunk.holders {
                let Some(server) = health.servers.get_mut(id) else { continue };
                server.chunks += 1;
                server.bytes += u64::from(chunk.length);
                server.damaged += u64::from(!reports.is_intact(*id, *handle, chunk));
            }
        }
        health
    }

    /// Finds the chunks that lack copies, and their files.
    #[must_use]
    pub fn survey(&self, reports: &Reports) -> Survey {
        let (mut lost, mut short) = (BTreeSet::new(), BTreeSet::new());
        let staying = self.staying().count().max(1);
        for (handle, chunk) in &self.chunks {
            let available = reports.available(self, *handle, chunk);
            if available + reports.awaited(self, chunk) == 0 {
                lost.insert(*handle);
            } else if available < staying.min(chunk.copies.into()) {
                short.insert(*handle);
            }
        }
        Survey {
            health: self.health(reports),
            lost: self.affected(&lost),
            under_replicated: self.affected(&short),
            draining: self.draining.clone(),
            restarting: reports.roster.restarting.clone(),
        }
    }

    /// Reports what depends on `server`. Returns `None` for the few seconds in which it is unclear
    /// whether another server is running.
    #[must_use]
    pub fn drain(&self, reports: &Reports, server: NodeId) -> Option<Drain> {
        let mut running = BTreeSet::new();
        for &id in self.servers.keys().filter(|id| **id != server && self.is_up(**id)) {
            if reports.last_heartbeat_ms.contains_key(&id) && reports.silent_ms(id) <= RUNNING_MS {
                running.insert(id);
            } else if reports.silent_ms(id) <= STOPPED_MS {
                return None;
            }
        }
        let (mut movable, mut only_copies) = (BTreeSet::new(), BTreeSet::new());
        for (&handle, chunk) in self.chunks.iter().filter(|(_, c)| c.holders.contains(&server)) {
            if reports.available(self, handle, chunk) > 0 {
                movable.insert(handle);
            }
            if !running.iter().any(|id| reports.is_intact(*id, handle, chunk)) {
                only_copies.insert(handle);
            }
        }
        let leased = self.grants.iter().filter(|(_, grant)| grant.chain.contains(&server));
        movable.extend(leased.map(|(handle, _)| *handle).filter(|h| !only_copies.contains(h)));
        let others = || self.staying().filter(|id| *id != server);
        Some(Drain {
            chunks: movable.len() as u64,
            takes_chunks: self.is_up(server) && !self.draining.contains(&server),
            only_copies: self.affected(&only_copies),
            down: others().filter(|id| !running.contains(id)).collect(),
            full: others().filter(|id| running.contains(id) && self.servers[id].is_full).collect(),
        })
    }

    /// The bytes of all chunks that `server` holds.
    #[must_use]
    pub fn held_bytes(&self, server: NodeId) -> u64 {
        let held = self.chunks.values().filter(|chunk| chunk.holders.contains(&server));
        held.map(|chunk| u64::from(chunk.length)).sum()
    }

    /// The bytes that `server` would free if the trash were emptied.
    #[must_use]
    pub fn trashed_bytes(&self, server: NodeId) -> u64 {
        let mut references = BTreeMap::<Handle, u32>::new();
        let files = self.trash.values().flat_map(|trashed| self.subtree(trashed.root));
        for (_, handle) in files.flat_map(|file| self.slots_of(file, 0)) {
            *references.entry(handle).or_default() += 1;
        }
        let freed = references.into_iter().filter_map(|(handle, count)| {
            let chunk = &self.chunks[&handle];
            (chunk.references == count && chunk.holders.contains(&server)).then_some(chunk.length)
        });
        freed.map(u64::from).sum()
    }

    fn affected(&self, chunks: &BTreeSet<Handle>) -> Affected {
        if chunks.is_empty() {
            return Affected::default();
        }
        let slots = self.slots.iter().filter(|(_, handle)| chunks.contains(handle));
        let files: BTreeSet<_> = slots.map(|((file, _), _)| *file).collect();
        let (mut paths, wanted) = (Vec::new(), files.len().min(MAX_PATHS));
        let deleted = self.trash.values().map(|trashed| (trashed.root, trashed.path.to_string()));
        for (root, path) in [(ROOT, String::new())].into_iter().chain(deleted) {
            let note = if root == ROOT { "" } else { " (in the trash)" };
            let mut stack = vec![(root, path)];
            while paths.len() < wanted
                && let Some((id, path)) = stack.pop()
            {
                if files.contains(&id) {
                    paths.push(format!("{path}{note}"));
                }
                let (first, children) = (stack.len(), self.children(id, ""));
                let children = children.filter(|(_, child)| {
                    files.contains(child) || self.inodes[child].is_directory()
                });
                stack.extend(children.map(|(name, child)| (child, format!("{path}/{name}"))));
                stack[first..].reverse();
            }
        }
        Affected { chunks: chunks.len() as u64, files: files.len() as u64, paths }
    }
}
