//! Makes and ends the chunks that members serve: logged ones, and composite ones.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::{Chunks, Context, Extent, OnRemoved, Slot, Stored, composites};
use crate::chunks::{Handle, Stamp, Version};
use crate::{InodeId, Layout};

impl Chunks {
    /// Gives a file without chunks these contents, as a logged chunk.
    pub(crate) fn log_contents(
        &mut self,
        file: InodeId,
        copies: u8,
        contents: Bytes,
        context: &mut Context,
    ) {
        let handle = self.add_indirect(contents.len() as u32, copies, context);
        self.slots.insert((file, 0), handle);
        self.logged.add(handle, contents, context.uptime_ms());
    }

    /// Gives a file without chunks these extents as its contents.
    pub(crate) fn fill_with(
        &mut self,
        file: InodeId,
        layout: Layout,
        extents: Vec<Extent>,
        context: &mut Context,
    ) {
        for (index, extents) in (0..).zip(composites::divide(extents, layout.chunk_bytes)) {
            let handle = match extents[..] {
                [whole] if whole.length == self.chunks[&whole.source].length => {
                    self.share(whole.source);
                    whole.source
                }
                _ => {
                    let length = extents.iter().map(|extent| extent.length).sum();
                    let handle = self.add_indirect(length, layout.copies, context);
                    self.compose(handle, extents.into());
                    handle
                }
            };
            self.slots.insert((file, index), handle);
        }
    }

    /// Makes a logged chunk a member of a pack, which has its bytes in `extent`.
    pub(crate) fn pack_logged(&mut self, handle: Handle, extent: Extent) {
        self.logged.remove(handle);
        self.join_pack(handle, extent);
    }

    /// Replaces the chunk in a slot with a member of a pack, which has its bytes in `extent`.
    pub(crate) fn pack_stored(
        &mut self,
        slot: Slot,
        extent: Extent,
        context: &mut Context,
        on_removed: OnRemoved<'_>,
    ) {
        // With a new handle, the replicas of the old one become garbage.
        let old = self.slots[&slot];
        let member = self.add_indirect(extent.length, self[old].copies, context);
        self.slots.insert(slot, member);
        self.release(old, on_removed);
        self.join_pack(member, extent);
    }

    fn join_pack(&mut self, member: Handle, extent: Extent) {
        self.compose(member, [extent].into());
        // The file may have asked for more copies since the pack was planned.
        self.chunks[&extent.source].copies = self[member].copies.max(self[extent.source].copies);
    }

    /// Makes a member of a pack a logged chunk again, if `contents` has its length.
    pub(crate) fn unpack(
        &mut self,
        member: Handle,
        contents: Bytes,
        context: &Context,
        on_removed: OnRemoved<'_>,
    ) {
        if self
            .composites
            .packed(member)
            .is_some_and(|extent| extent.length as usize == contents.len())
        {
            self.decompose(member, on_removed);
            self.logged.add(member, contents, context.uptime_ms());
        }
    }

    /// The sources with the ranges that give this range of a composite chunk, if the chunk is one in
    /// this state.
    pub(crate) fn composite_reads(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: &Range<u32>,
    ) -> Option<impl Iterator<Item = (Handle, Range<u32>)>> {
        let extents = self.composites.get(handle)?;
        (self[handle].stamp == stamp).then(|| composites::reads(extents, range.clone()))
    }

    /// Adds a chunk that members serve. The caller gives it one slot, and makes it logged or composite.
    fn add_indirect(&mut self, length: u32, copies: u8, context: &mut Context) -> Handle {
        let handle = self.handles.issue(context.next_number());
        let number = self.handles.number_of(handle);
        let stamp = Stamp { version: Version(number), serial: 0, nonce: 0 };
        let seed = number as u32;
        self.store(
            handle,
            Stored { stamp, length, copies, seed, references: 1, ..Stored::default() },
        );
        handle
    }

    /// Makes a chunk without holders a composite of these extents.
    fn compose(&mut self, handle: Handle, extents: Arc<[Extent]>) {
        extents.iter().for_each(|extent| self.share(extent.source));
        self.composites.insert(handle, extents);
    }

    /// Releases the sources of a chunk, if it is composite.
    pub(super) fn decompose(&mut self, handle: Handle, on_removed: OnRemoved<'_>) {
        for extent in self.composites.remove(handle).as_deref().unwrap_or_default() {
            self.release(extent.source, on_removed);
        }
    }

    /// Gives each source of a composite chunk the most copies that one of its users asks for.
    pub(super) fn follow_copies(&mut self, handle: Handle) {
        let Some(extents) = self.composites.get(handle) else { return };
        for &Extent { source, .. } in extents {
            let wanted = self.composites.users_of(source).map(|user| self.chunks[&user].copies);
            let wanted: Vec<u8> = wanted.collect();
            let chunk = &mut self.chunks[&source];
            // A file that has the source as a chunk of its own may rely on its copies.
            let least = if chunk.references as usize > wanted.len() { chunk.copies } else { 1 };
            chunk.copies = wanted.into_iter().fold(least, u8::max);
        }
    }
}
