//! Composite chunks, whose bytes are ranges of other chunks.
//!
//! Small files share a [pack](crate::packs) this way, and the parts of an upload become one file
//! without a copy. To clients a composite chunk looks like a logged one: it has no holders, any
//! member serves it, and the first write copies it to chunk servers. Its sources are sealed, and are
//! repaired and moved like all chunks.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::chunks::Handle;
use crate::inode::MAX_CONTENTS_BYTES;

/// A range of a chunk that has holders.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) source: Handle,
    pub(crate) offset: u32,
    pub(crate) length: u32,
}

#[derive(Clone, Default)]
pub(crate) struct Composites {
    extents: OrdMap<Handle, Arc<[Extent]>>,
    /// Each source with a composite chunk that uses it. Derived from `extents`, like the next.
    users: OrdSet<(Handle, Handle)>,
    /// For each source of small composite chunks, the bytes that these use.
    packed_bytes: OrdMap<Handle, u32>,
}

/// The only extent of a small composite chunk.
fn packed(extents: &[Extent]) -> Option<Extent> {
    let [only] = *extents else { return None };
    (only.length as usize <= MAX_CONTENTS_BYTES).then_some(only)
}

/// Divides extents among chunks of this size.
pub(super) fn divide(extents: Vec<Extent>, chunk_bytes: u32) -> Vec<Vec<Extent>> {
    let mut chunks: Vec<Vec<Extent>> = Vec::new();
    let mut room = 0;
    for mut rest in extents {
        while rest.length > 0 {
            if room == 0 {
                chunks.push(Vec::new());
                room = chunk_bytes;
            }
            let length = rest.length.min(room);
            chunks.last_mut().expect("a chunk has room").push(Extent { length, ..rest });
            rest = Extent { offset: rest.offset + length, length: rest.length - length, ..rest };
            room -= length;
        }
    }
    chunks
}

/// The sources, each with its range, that give this range of a composite chunk.
pub(super) fn reads(
    extents: &[Extent],
    range: Range<u32>,
) -> impl Iterator<Item = (Handle, Range<u32>)> {
    let mut start = 0;
    extents.iter().filter_map(move |&Extent { source, offset, length }| {
        let own = start..start + length;
        start = own.end;
        let wanted = range.start.max(own.start)..range.end.min(own.end);
        let shifted = || wanted.start - own.start + offset..wanted.end - own.start + offset;
        (!wanted.is_empty()).then(|| (source, shifted()))
    })
}

impl Composites {
    pub(super) fn get(&self, handle: Handle) -> Option<&[Extent]> {
        self.extents.get(&handle).map(|extents| &**extents)
    }

    pub(super) fn len(&self) -> usize {
        self.extents.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Handle, &Arc<[Extent]>)> {
        self.extents.iter()
    }

    /// The place of a chunk in its pack, if it is a member of one.
    pub(crate) fn packed(&self, handle: Handle) -> Option<Extent> {
        packed(self.get(handle)?)
    }

    /// The packs, each with the bytes of its remaining members.
    pub(crate) fn packs(&self) -> impl Iterator<Item = (Handle, u32)> {
        self.packed_bytes.iter().map(|(pack, used_bytes)| (*pack, *used_bytes))
    }

    /// The composite chunks that use `source`.
    pub(crate) fn users_of(&self, source: Handle) -> impl Iterator<Item = Handle> {
        self.users.range((source, Handle(0))..=(source, Handle(u64::MAX))).map(|(_, user)| *user)
    }

    pub(super) fn insert(&mut self, handle: Handle, extents: Arc<[Extent]>) {
        self.users.extend(extents.iter().map(|extent| (extent.source, handle)));
        if let Some(Extent { source, length, .. }) = packed(&extents) {
            *self.packed_bytes.entry(source).or_default() += length;
        }
        self.extents.insert(handle, extents);
    }

    pub(super) fn remove(&mut self, handle: Handle) -> Option<Arc<[Extent]>> {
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

    pub(super) fn assert_invariants(&self) {
        let mut rebuilt = Self::default();
        self.iter().for_each(|(handle, extents)| rebuilt.insert(*handle, extents.clone()));
        assert_eq!((&rebuilt.users, &rebuilt.packed_bytes), (&self.users, &self.packed_bytes));
    }
}
