//! The index from servers to the chunks that they hold. It is derived from the table of chunks, so
//! all changes to a chunk's holders or length go through this module.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use crate::chunks::Handle;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::Namespace;
use crate::leases::Stored;

/// The chunks that a server holds.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Load {
    /// The number of chunks.
    pub chunks: u64,
    /// The sum of their lengths.
    pub bytes: u64,
    /// Changes whenever the server loses a chunk. It differs between copies of the master.
    pub releases: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Held {
    chunks: OrdSet<(NodeId, Handle)>,
    loads: BTreeMap<NodeId, Load>,
}

impl Held {
    fn replace(&mut self, handle: Handle, old: Option<&Stored>, new: Option<&Stored>) {
        let holds = |chunk: Option<&Stored>, id| chunk.is_some_and(|c| c.holders.contains(id));
        for (id, length) in copies(old) {
            let load = self.loads.entry(*id).or_default();
            (load.chunks, load.bytes) = (load.chunks - 1, load.bytes - length);
            if !holds(new, id) {
                load.releases += 1;
                self.chunks.remove(&(*id, handle));
            }
        }
        for (id, length) in copies(new) {
            let load = self.loads.entry(*id).or_default();
            (load.chunks, load.bytes) = (load.chunks + 1, load.bytes + length);
            if !holds(old, id) {
                self.chunks.insert((*id, handle));
            }
        }
    }
}

fn copies(chunk: Option<&Stored>) -> impl Iterator<Item = (&NodeId, u64)> {
    chunk.into_iter().flat_map(|chunk| chunk.holders.iter().map(|id| (id, chunk.length.into())))
}

impl Namespace {
    /// The chunks that `server` holds.
    #[must_use]
    pub fn load(&self, server: NodeId) -> Load {
        self.held.loads.get(&server).copied().unwrap_or_default()
    }

    /// The handles of the chunks that `server` holds, from this one on.
    pub(crate) fn held_by(&self, server: NodeId, from: Handle) -> impl Iterator<Item = Handle> {
        let range = (server, from)..=(server, Handle(u64::MAX));
        self.held.chunks.range(range).map(|(_, handle)| *handle)
    }

    pub(crate) fn put_chunk(&mut self, handle: Handle, chunk: Stored) {
        self.held.replace(handle, self.chunks.get(&handle), Some(&chunk));
        let has_holders = !chunk.holders.is_empty();
        self.chunks.insert(handle, chunk);
        if has_holders {
            self.logged.remove(handle);
            self.decompose(handle);
        }
    }

    pub(crate) fn remove_chunk(&mut self, handle: Handle) {
        let old = self.chunks.remove(&handle);
        self.held.replace(handle, old.as_ref(), None);
        self.logged.remove(handle);
        self.tails.remove(&handle);
        self.decompose(handle);
    }

    pub(crate) fn set_holders(&mut self, handle: Handle, holders: impl Into<Box<[NodeId]>>) {
        let mut chunk = self.chunks[&handle].clone();
        chunk.holders = holders.into();
        self.put_chunk(handle, chunk);
    }
}
