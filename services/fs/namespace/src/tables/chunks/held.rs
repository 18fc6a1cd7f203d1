//! The index from servers to the chunks that they hold.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap};

use super::Stored;
use crate::chunks::Handle;

/// The chunks that a server holds.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Load {
    pub chunks: u64,
    /// The sum of their lengths.
    pub bytes: u64,
    /// Changes whenever the server loses a chunk. It differs between copies of the master.
    pub releases: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Held {
    chunks: OrdSet<(NodeId, Handle)>,
    loads: SmallMap<NodeId, Load>,
}

impl Held {
    /// The chunks that `server` holds.
    pub(crate) fn load(&self, server: NodeId) -> Load {
        self.loads.get(&server).copied().unwrap_or_default()
    }

    /// The handles of the chunks that `server` holds, from this one on.
    pub(crate) fn by(&self, server: NodeId, from: Handle) -> impl Iterator<Item = Handle> {
        let range = (server, from)..=(server, Handle(u64::MAX));
        self.chunks.range(range).map(|(_, handle)| *handle)
    }

    pub(super) fn replace(&mut self, handle: Handle, old: Option<&Stored>, new: Option<&Stored>) {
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

    pub(super) fn assert_follows<'a>(
        &self,
        chunks: impl Iterator<Item = (&'a Handle, &'a Stored)>,
    ) {
        let mut rebuilt = Self::default();
        chunks.for_each(|(handle, chunk)| rebuilt.replace(*handle, None, Some(chunk)));
        assert_eq!(rebuilt.chunks, self.chunks);
        for (id, load) in &self.loads {
            assert_eq!(rebuilt.load(*id), Load { releases: 0, ..*load });
        }
    }
}

fn copies(chunk: Option<&Stored>) -> impl Iterator<Item = (&NodeId, u64)> {
    chunk.into_iter().flat_map(|chunk| chunk.holders.iter().map(|id| (id, chunk.length.into())))
}
