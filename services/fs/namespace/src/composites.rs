//! Composite chunks, whose bytes are ranges of other chunks.
//!
//! Small files share a [pack](crate::packs) this way, and the parts of an upload become one file
//! without a copy. To clients a composite chunk looks like a logged one: it has no holders, any
//! member serves it, and the first write copies it to chunk servers. Its sources are sealed, and are
//! repaired and moved like all chunks.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use crate::chunks::{Chunk, Handle, Stamp};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::inode::MAX_CONTENTS_BYTES;
use crate::{InodeId, Namespace};

/// A range of a chunk that has holders.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) source: Handle,
    pub(crate) offset: u32,
    pub(crate) length: u32,
}

#[derive(Clone, Default)]
pub(crate) struct Composites {
    pub(crate) extents: OrdMap<Handle, Arc<[Extent]>>,
    /// Each source with a composite chunk that uses it. Derived from `extents`, like the next.
    users: OrdSet<(Handle, Handle)>,
    /// For each source of small composite chunks, the bytes that these use.
    pub(crate) packed_bytes: OrdMap<Handle, u32>,
}

/// The only extent of a small composite chunk.
pub(crate) fn packed(extents: &[Extent]) -> Option<Extent> {
    let [only] = *extents else { return None };
    (only.length as usize <= MAX_CONTENTS_BYTES).then_some(only)
}

impl Composites {
    pub(crate) fn insert(&mut self, handle: Handle, extents: Arc<[Extent]>) {
        self.users.extend(extents.iter().map(|extent| (extent.source, handle)));
        if let Some(Extent { source, length, .. }) = packed(&extents) {
            *self.packed_bytes.entry(source).or_default() += length;
        }
        self.extents.insert(handle, extents);
    }

    fn remove(&mut self, handle: Handle) -> Option<Arc<[Extent]>> {
        let extents = self.extents.remove(&handle)?;
        for extent in extents.iter() {
            self.users.remove(&(extent.source, handle));
        }
        if let Some(Extent { source, length, .. }) = packed(&extents) {
            self.packed_bytes[&source] -= length;
            if self.packed_bytes[&source] == 0 {
                self.packed_bytes.remove(&source);
            }
        }
        Some(extents)
    }

    /// The composite chunks that use `source`.
    pub(crate) fn users_of(&self, source: Handle) -> impl Iterator<Item = Handle> {
        self.users.range((source, Handle(0))..=(source, Handle(u64::MAX))).map(|(_, user)| *user)
    }
}

impl Namespace {
    /// The reads that give this range of a composite chunk, if the chunk is one in this state. Bytes
    /// beyond them are zeros.
    #[must_use]
    pub fn composite_reads(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: &Range<u32>,
    ) -> Option<Vec<(Chunk, Range<u32>)>> {
        let extents = self.composites.extents.get(&handle)?;
        let mut start = 0;
        let reads = extents.iter().filter_map(|&Extent { source, offset, length }| {
            let own = start..start + length;
            start = own.end;
            let wanted = range.start.max(own.start)..range.end.min(own.end);
            let shifted = || wanted.start - own.start + offset..wanted.end - own.start + offset;
            (!wanted.is_empty()).then(|| (self.locate(source, &self.chunks[&source]), shifted()))
        });
        (self.chunks[&handle].stamp == stamp).then(|| reads.collect())
    }

    /// Whether some holder of this chunk is up.
    #[must_use]
    pub fn is_reachable(&self, chunk: &Chunk) -> bool {
        chunk.holders.iter().any(|holder| self.is_up(*holder))
    }

    /// Whether the chunk is logged or composite, so that members serve it.
    pub(crate) fn is_indirect(&self, handle: Handle) -> bool {
        self.is_logged(handle) || self.composites.extents.contains_key(&handle)
    }

    /// The chunks that have the bytes of this one: its sources, or the chunk itself.
    pub(crate) fn sources(&self, handle: Handle) -> impl Iterator<Item = Handle> {
        let extents = self.composites.extents.get(&handle);
        let sources = extents.into_iter().flat_map(|extents| extents.iter()).map(|it| it.source);
        sources.chain(extents.is_none().then_some(handle))
    }

    /// Makes a chunk without holders a composite of these extents.
    pub(crate) fn compose(&mut self, handle: Handle, extents: Arc<[Extent]>) {
        extents.iter().for_each(|extent| self.share(extent.source));
        self.composites.insert(handle, extents);
    }

    /// Releases the sources of a chunk, if it is composite.
    pub(crate) fn decompose(&mut self, handle: Handle) {
        for extent in self.composites.remove(handle).as_deref().unwrap_or_default() {
            self.release(extent.source);
        }
    }

    /// Gives each source of a composite chunk the most copies that one of its users asks for.
    pub(crate) fn follow_copies(&mut self, handle: Handle) {
        let Some(extents) = self.composites.extents.get(&handle).cloned() else { return };
        for &Extent { source, .. } in extents.iter() {
            let wanted = self.composites.users_of(source).map(|user| self.chunks[&user].copies);
            let wanted: Vec<u8> = wanted.collect();
            let chunk = &mut self.chunks[&source];
            // A file that has the source as a chunk of its own may rely on its copies.
            let least = if chunk.references as usize > wanted.len() { chunk.copies } else { 1 };
            chunk.copies = wanted.into_iter().fold(least, u8::max);
        }
    }

    /// Makes these extents the contents of an empty file.
    pub(crate) fn fill_with(&mut self, file: InodeId, extents: Vec<Extent>) {
        let layout = self.inodes[&file].layout.expect("only a file has contents");
        self.inodes[&file].size = extents.iter().map(|extent| u64::from(extent.length)).sum();

        let mut chunks: Vec<Vec<Extent>> = Vec::new();
        let mut room = 0;
        for mut rest in extents {
            while rest.length > 0 {
                if room == 0 {
                    chunks.push(Vec::new());
                    room = layout.chunk_bytes;
                }
                let length = rest.length.min(room);
                chunks.last_mut().expect("a chunk has room").push(Extent { length, ..rest });
                rest =
                    Extent { offset: rest.offset + length, length: rest.length - length, ..rest };
                room -= length;
            }
        }

        for (index, extents) in (0..).zip(chunks) {
            let handle = match extents[..] {
                [whole] if whole.length == self.chunks[&whole.source].length => {
                    self.share(whole.source);
                    whole.source
                }
                _ => {
                    let length = extents.iter().map(|extent| extent.length).sum();
                    let handle = self.add_indirect(length, layout.copies);
                    self.compose(handle, extents.into());
                    handle
                }
            };
            self.slots.insert((file, index), handle);
        }
    }
}
