//! The chunks of each file, and where the bytes of each chunk are.
//!
//! 1. A chunk exists exactly while a slot or an extent references it, and counts these references.
//! 2. A chunk with several references, or with a cut in its slot, is sealed.
//! 3. A chunk that is logged or composite has no holders, and is not both.
//! 4. Cuts belong to slots that exist, and tails to chunks that exist.
//! 5. The loads of servers, the users of sources and the memory follow from the chunks.
//!
//! `indirect` has the changes of logged and composite chunks. A method that can remove chunks
//! passes each to `on_removed`, whose lease must then end.

mod composites;
mod handles;
mod held;
mod indirect;
mod logged;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Index;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use super::Context;
use crate::chunks::{Commit, Handle, Stamp};
use crate::features::Feature;
use crate::memory::{CHUNK_BYTES, ENTRY_BYTES, SLOT_BYTES};
use crate::{InodeId, Layout};
use composites::Composites;
pub(crate) use composites::Extent;
pub(crate) use handles::HandleRange;
use handles::Handles;
pub use handles::UNACCOUNTED;
use held::Held;
pub use held::Load;
use logged::Logged;
pub(crate) use logged::LoggedChunk;

/// A file, and the index of a chunk in it.
pub(crate) type Slot = (InodeId, u32);

type OnRemoved<'a> = &'a mut dyn FnMut(Handle);

/// A chunk that has been committed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) stamp: Stamp,
    pub(crate) length: u32,
    pub(crate) holders: Box<[NodeId]>,
    pub(crate) copies: u8,
    /// Decides its placement. A copy on write inherits it, and so stays on the same disks.
    pub(crate) seed: u32,
    /// The number of slots and extents that reference the chunk.
    references: u32,
    /// Whether the chunk has been in a snapshot or was cut, which makes its contents immutable. This
    /// holds even with one reference left, because a reader of the other file may still know the handle.
    is_sealed: bool,
}

impl Stored {
    pub(crate) fn references(&self) -> u32 {
        self.references
    }
}

#[derive(Clone, Default)]
pub(crate) struct Chunks {
    chunks: OrdMap<Handle, Stored>,
    slots: OrdMap<Slot, Handle>,
    /// The slots of truncated files that use only this many bytes of their chunk.
    cuts: OrdMap<Slot, u32>,
    /// The chunks that were cut in place, each with the length that its replicas may still have.
    tails: OrdMap<Handle, u32>,
    held: Held,
    logged: Logged,
    composites: Composites,
    handles: Handles,
}

impl Index<Handle> for Chunks {
    type Output = Stored;

    fn index(&self, handle: Handle) -> &Stored {
        &self.chunks[&handle]
    }
}

impl Chunks {
    pub(crate) fn get(&self, handle: Handle) -> Option<&Stored> {
        self.chunks.get(&handle)
    }

    pub(crate) fn contains(&self, handle: Handle) -> bool {
        self.chunks.contains_key(&handle)
    }

    pub(crate) fn len(&self) -> usize {
        self.chunks.len()
    }

    pub(crate) fn chunks_from(&self, first: Handle) -> impl Iterator<Item = (&Handle, &Stored)> {
        self.chunks.range(first..)
    }

    /// The chunks that are neither logged nor composite.
    pub(crate) fn direct(&self) -> impl Iterator<Item = (&Handle, &Stored)> {
        self.chunks.iter().filter(|(handle, _)| !self.is_indirect(**handle))
    }

    pub(crate) fn in_slot(&self, slot: Slot) -> Option<Handle> {
        self.slots.get(&slot).copied()
    }

    /// The slots of this file, and of those with higher numbers.
    pub(crate) fn slots_from(&self, file: InodeId) -> impl Iterator<Item = (&Slot, &Handle)> {
        self.slots.range((file, 0)..)
    }

    pub(crate) fn slots_of(&self, file: InodeId, from: u32) -> impl Iterator<Item = (u32, Handle)> {
        self.slots
            .range((file, from)..=(file, u32::MAX))
            .map(|((_, index), handle)| (*index, *handle))
    }

    pub(crate) fn held(&self) -> &Held {
        &self.held
    }

    pub(crate) fn logged(&self) -> &Logged {
        &self.logged
    }

    pub(crate) fn composites(&self) -> &Composites {
        &self.composites
    }

    pub(crate) fn handles(&self) -> &Handles {
        &self.handles
    }

    pub(crate) fn skip_handles(&mut self, random: u64, context: &Context) {
        self.handles.skip(random, context.last_number());
    }

    /// Whether the chunk is logged or composite, so that members serve it.
    pub(crate) fn is_indirect(&self, handle: Handle) -> bool {
        self.logged.contains(handle) || self.composites.get(handle).is_some()
    }

    /// The chunks that have the bytes of this one: its sources, or the chunk itself.
    pub(crate) fn sources(&self, handle: Handle) -> impl Iterator<Item = Handle> {
        let extents = self.composites.get(handle);
        let sources = extents.into_iter().flatten().map(|extent| extent.source);
        sources.chain(extents.is_none().then_some(handle))
    }

    /// The chunk in a slot, if it has holders and bytes, and the slot alone uses all of these.
    pub(crate) fn sole_chunk(&self, slot: Slot) -> Option<Handle> {
        self.in_slot(slot).filter(|&handle| {
            self[handle].references == 1
                && self[handle].length > 0
                && !self.is_indirect(handle)
                && !self.cuts.contains_key(&slot)
        })
    }

    /// The handle under which a slot is written.
    pub(crate) fn handle_for_write(&mut self, slot: Slot, context: &mut Context) -> Handle {
        // A sealed chunk is copied on write: it is the base of a new chunk with a new handle.
        match self.in_slot(slot) {
            Some(handle) if !self[handle].is_sealed => handle,
            Some(_) | None => self.handles.issue(context.next_number()),
        }
    }

    /// The chunk that a lease on `handle` builds on: that chunk, or the sealed one in its slot.
    pub(crate) fn base_handle(&self, handle: Handle, slot: Option<Slot>) -> Handle {
        slot.and_then(|slot| self.in_slot(slot)).unwrap_or(handle)
    }

    /// The [base](Self::base_handle) of a lease, which is empty for a new chunk. Its length ends at
    /// the slot's cut.
    pub(crate) fn base(&self, handle: Handle, slot: Option<Slot>) -> (Handle, Stored) {
        let handle = self.base_handle(handle, slot);
        let empty = || Stored { seed: self.handles.number_of(handle) as u32, ..Stored::default() };
        let mut chunk = self.chunks.get(&handle).cloned().unwrap_or_else(empty);
        chunk.length = slot.and_then(|slot| self.cuts.get(&slot).copied()).unwrap_or(chunk.length);
        (handle, chunk)
    }

    /// Whether these writes would leave a gap in which the replicas still have bytes that were cut.
    pub(crate) fn shows_cut_bytes(&self, commit: &Commit) -> bool {
        self.tails.contains_key(&commit.handle)
            && commit.writes.iter().any(|(_, offset)| *offset > self[commit.handle].length)
    }

    pub(crate) fn seal(&mut self, handle: Handle) {
        self.chunks[&handle].is_sealed = true;
    }

    /// Makes a state that `holders` have synced the committed one. A write has a `target`: its slot,
    /// and the copies that its file asks for.
    pub(crate) fn commit(
        &mut self,
        commit: &Commit,
        holders: Box<[NodeId]>,
        target: Option<(Slot, u8)>,
        on_removed: OnRemoved<'_>,
    ) {
        let Commit { handle, stamp, length, .. } = *commit;
        let (_, base) = self.base(handle, target.map(|(slot, _)| slot));
        let mut chunk = Stored { stamp, length, holders, ..base };
        if let Some((slot, copies)) = target {
            if self.tails.get(&handle).is_some_and(|replica_bytes| length >= *replica_bytes) {
                self.tails.remove(&handle);
            }
            if !self.contains(handle) {
                // The first commit puts the chunk into its slot, in place of any sealed base.
                chunk = Stored { copies, references: 1, is_sealed: false, ..chunk };
                self.cuts.remove(&slot);
                if let Some(shared) = self.slots.insert(slot, handle) {
                    self.release(shared, on_removed);
                }
            }
        }
        self.put(handle, chunk, on_removed);
    }

    pub(crate) fn set_holders(
        &mut self,
        handle: Handle,
        holders: Vec<NodeId>,
        on_removed: OnRemoved<'_>,
    ) {
        self.put(handle, Stored { holders: holders.into(), ..self[handle].clone() }, on_removed);
    }

    /// Gives an empty file the chunks of another.
    pub(crate) fn share_file(&mut self, original: InodeId, copy: InodeId) {
        for (index, handle) in self.slots_of(original, 0).collect::<Vec<_>>() {
            self.share(handle);
            self.slots.insert((copy, index), handle);
            let cut = self.cuts.get(&(original, index)).copied();
            self.cuts.extend(cut.map(|length| ((copy, index), length)));
        }
    }

    /// Moves a chunk to an empty slot.
    pub(crate) fn move_slot(&mut self, from: Slot, to: Slot) {
        let handle = self.slots.remove(&from).expect("the slot has a chunk");
        let replaced = self.slots.insert(to, handle);
        assert!(replaced.is_none(), "the new slot must be empty");
    }

    pub(crate) fn set_copies(&mut self, file: InodeId, copies: u8) {
        for (_, handle) in self.slots_of(file, 0).collect::<Vec<_>>() {
            let chunk = &mut self.chunks[&handle];
            // Another file may rely on the copies that a shared chunk has.
            chunk.copies = if chunk.references > 1 { copies.max(chunk.copies) } else { copies };
            self.follow_copies(handle);
        }
    }

    /// Drops the bytes of a file beyond `size`. No replica changes.
    pub(crate) fn truncate(
        &mut self,
        file: InodeId,
        layout: Layout,
        size: u64,
        context: &Context,
        on_removed: OnRemoved<'_>,
    ) {
        let chunk_bytes = u64::from(layout.chunk_bytes);
        if let Ok(from) = u32::try_from(size.div_ceil(chunk_bytes)) {
            self.release_from(file, from, on_removed);
        }

        let slot = (file, end_index(size, layout.chunk_bytes));
        let kept = (size % chunk_bytes) as u32;
        if kept > 0
            && let Some(handle) = self.in_slot(slot)
            && self.base(handle, Some(slot)).1.length > kept
        {
            self.cut(slot, handle, kept, context);
        }
    }

    /// Takes the end off a chunk. A short end stays in the replicas until it is overwritten. After a
    /// longer cut the chunk is sealed, and the next write copies the part that is left.
    fn cut(&mut self, slot: Slot, handle: Handle, kept: u32, context: &Context) {
        let chunk = self.chunks[&handle].clone();
        let replica_bytes = self.tails.get(&handle).copied().unwrap_or(chunk.length);
        let is_short = replica_bytes - kept <= kept / 4;
        if context.has(Feature::CutsInPlace)
            && is_short
            && !chunk.is_sealed
            && !chunk.holders.is_empty()
        {
            self.tails.insert(handle, replica_bytes);
            self.store(handle, Stored { length: kept, ..chunk });
        } else {
            self.seal(handle);
            self.cuts.insert(slot, kept);
        }
    }

    /// Takes the chunks from this index on out of a file.
    pub(crate) fn release_from(&mut self, file: InodeId, from: u32, on_removed: OnRemoved<'_>) {
        for (index, handle) in self.slots_of(file, from).collect::<Vec<_>>() {
            self.slots.remove(&(file, index));
            self.cuts.remove(&(file, index));
            self.release(handle, on_removed);
        }
    }

    /// Adds a reference to a chunk, whose contents can then no longer change.
    fn share(&mut self, handle: Handle) {
        let chunk = &mut self.chunks[&handle];
        chunk.references += 1;
        chunk.is_sealed = true;
    }

    fn release(&mut self, handle: Handle, on_removed: OnRemoved<'_>) {
        let chunk = &mut self.chunks[&handle];
        chunk.references -= 1;
        if chunk.references > 0 {
            return;
        }
        let old = self.chunks.remove(&handle);
        self.held.replace(handle, old.as_ref(), None);
        self.logged.remove(handle);
        self.tails.remove(&handle);
        self.decompose(handle, on_removed);
        on_removed(handle);
    }

    /// Like `store`. A chunk that gets holders is no longer logged or composite.
    fn put(&mut self, handle: Handle, chunk: Stored, on_removed: OnRemoved<'_>) {
        let has_holders = !chunk.holders.is_empty();
        self.store(handle, chunk);
        if has_holders {
            self.logged.remove(handle);
            self.decompose(handle, on_removed);
        }
    }

    /// All changes of a chunk's holders or length go through here, so that the loads follow.
    fn store(&mut self, handle: Handle, chunk: Stored) {
        self.held.replace(handle, self.chunks.get(&handle), Some(&chunk));
        self.chunks.insert(handle, chunk);
    }

    pub(crate) fn cuts(&self) -> impl Iterator<Item = (&Slot, &u32)> {
        self.cuts.iter()
    }

    pub(crate) fn tails(&self) -> impl Iterator<Item = (&Handle, &u32)> {
        self.tails.iter()
    }

    pub(crate) fn restore(&mut self, handle: Handle, chunk: Stored) {
        self.store(handle, chunk);
    }

    pub(crate) fn restore_slot(&mut self, slot: Slot, handle: Handle) {
        self.slots.insert(slot, handle);
    }

    pub(crate) fn restore_cut(&mut self, slot: Slot, length: u32) {
        self.cuts.insert(slot, length);
    }

    pub(crate) fn restore_tail(&mut self, handle: Handle, length: u32) {
        self.tails.insert(handle, length);
    }

    pub(crate) fn restore_logged(&mut self, handle: Handle, chunk: LoggedChunk) {
        self.logged.insert(handle, chunk);
    }

    pub(crate) fn restore_composite(&mut self, handle: Handle, extents: Arc<[Extent]>) {
        self.composites.insert(handle, extents);
    }

    pub(crate) fn restore_handles(&mut self, first: Handle, range: HandleRange) {
        self.handles.restore(first, range);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        CHUNK_BYTES * self.chunks.len()
            + SLOT_BYTES * self.slots.len()
            + ENTRY_BYTES * self.composites.len()
            + self.logged.bytes()
    }

    pub(crate) fn assert_invariants(&self) {
        let mut references = BTreeMap::<Handle, u32>::new();
        let extents = self.composites.iter().flat_map(|(_, extents)| extents.iter());
        for handle in self.slots.values().chain(extents.map(|extent| &extent.source)) {
            *references.entry(*handle).or_default() += 1;
        }
        assert!(
            self.chunks.iter().map(|(handle, chunk)| (*handle, chunk.references)).eq(references)
        );
        assert!(self.chunks.values().all(|chunk| chunk.references == 1 || chunk.is_sealed));
        assert!(self.cuts.keys().all(|slot| self[self.slots[slot]].is_sealed));
        assert!(self.tails.keys().all(|handle| self.contains(*handle)));

        assert!(self.logged.iter().all(|(handle, _)| self[*handle].holders.is_empty()));
        for (&handle, _) in self.composites.iter() {
            assert!(self[handle].holders.is_empty() && !self.logged.contains(handle));
        }
        self.held.assert_follows(self.chunks.iter());
        self.logged.assert_invariants();
        self.composites.assert_invariants();
    }
}

/// The chunk into which the next byte of a file of this length goes.
pub(crate) fn end_index(length: u64, chunk_bytes: u32) -> u32 {
    u32::try_from(length / u64::from(chunk_bytes)).unwrap_or(u32::MAX)
}
