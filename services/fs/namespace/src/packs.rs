//! Packs: chunks that hold many small files, each of which is a composite chunk.
//!
//! A chunk file costs 12 KiB, an inode and two syncs on each of its servers. The leader's server
//! therefore writes small files into one draft, and then proposes [`PackOp::Pack`]. When most of a pack
//! is deleted, the rest returns to the log with [`PackOp::Unpack`], which needs no room for chunks.
//! The readable members of a damaged pack leave it in the same way, and only the lost ones stay.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::chunks::{Chunk, Handle, Stamp};
use crate::features::Feature;
use crate::inode::{InodeError, MAX_CONTENTS_BYTES};
use crate::tables::Extent;
use crate::{Error, InodeId, Layout, Namespace};

/// The most bytes, and the most files, of one pack.
const PACK_BYTES: usize = 8 << 20;
const PACK_FILES: usize = 4_096;
/// The most bytes that one command puts back into the log.
const UNPACK_BYTES: u32 = 512 << 10;
/// While space is short, a pack is dissolved if one part in this many is deleted. Freeing a byte then
/// moves at most seven through the log.
const DEAD_PARTS: u32 = 8;
/// Packs below this size are merged, once there are this many.
const SMALL_PACK_BYTES: u32 = 256 << 10;
const MAX_SMALL_PACKS: usize = 16;
/// The longest file that moves from a chunk of its own into a pack, below feature level 8.
const OLD_MAX_STORED_BYTES: usize = 32 << 10;
/// Time without a change after which such a file moves.
const IDLE_MS: u64 = 600_000;
/// The chunks that one search for such files looks at.
const SEARCH_STEPS: usize = 20_000;

/// A small file's place in a new pack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    handle: Handle,
    stamp: Stamp,
    offset: u32,
    length: u32,
    /// The file, if it has a chunk of its own so far.
    file: Option<InodeId>,
}

/// The place from which the bytes of a [`Member`] come.
#[derive(Clone, Debug)]
pub enum Source {
    /// The master's state has these bytes.
    Logged(Bytes),
    /// The holders of this chunk have the bytes.
    Stored(Chunk),
}

/// A pack that is due. Its contents are those of its members, in order.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Plan {
    /// The number of copies that all members ask for.
    pub copies: u8,
    pub members: Vec<(Member, Source)>,
    length: u32,
}

/// A change of packs. Only the leader's own server proposes one.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PackOp {
    /// This draft has the bytes of these members. Those that have changed since are left out.
    Pack(InodeId, Vec<Member>),
    /// These packed chunks have these bytes, and become logged chunks again.
    Unpack(Vec<(Handle, Bytes)>),
}

/// A pack that is to be dissolved, with some of its members and their ranges in it.
pub type Leftovers = (Chunk, Vec<(Handle, Range<u32>)>);

/// For chunks of which every copy is damaged, the ranges that no copy has intact.
pub type Losses = BTreeMap<Handle, Vec<Range<u32>>>;

/// Whether a byte in this range of a chunk is known to be lost.
pub(crate) fn is_lost(losses: &Losses, handle: Handle, range: &Range<u32>) -> bool {
    let mut lost = losses.get(&handle).into_iter().flatten();
    lost.any(|lost| lost.start < range.end && range.start < lost.end)
}

impl Plan {
    /// The layout of the pack's draft. Its chunk size distinguishes it from the drafts of objects.
    pub fn layout(&self) -> Layout {
        Layout { copies: self.copies, chunk_bytes: PACK_BYTES as u32 }
    }

    /// Adds a member if it asks for as many copies as the others. Returns whether more would fit.
    fn add(&mut self, chunk: &Chunk, copies: u8, file: Option<InodeId>, source: Source) -> bool {
        let Chunk { handle, stamp, length, .. } = *chunk;
        if self.members.is_empty() || copies == self.copies {
            self.members
                .push((Member { handle, stamp, offset: self.length, length, file }, source));
            self.copies = copies;
            self.length += length;
        }
        self.members.len() < PACK_FILES && self.length as usize + (64 << 10) <= PACK_BYTES
    }

    /// Leaves out the members for which `keeps` is false, such as those that cannot be read.
    pub fn retain(&mut self, keeps: impl FnMut(&(Member, Source)) -> bool) {
        self.members.retain(keeps);
        self.length = 0;
        for (member, _) in &mut self.members {
            member.offset = self.length;
            self.length += member.length;
        }
    }
}

impl Namespace {
    /// Whether the oldest logged chunk should move, or the logged chunks fill a pack.
    pub fn is_pack_due(&self) -> bool {
        let logged = self.chunks.logged();
        self.context.has(Feature::Packs)
            && (logged.bytes() >= PACK_BYTES
                || logged.due(self.context.uptime_ms()).next().is_some())
    }

    /// Whether packing the logged chunks would free a useful amount of a full disk.
    pub fn has_logged_bulk(&self) -> bool {
        self.context.has(Feature::Packs)
            && self.chunks.logged().bytes() >= SMALL_PACK_BYTES as usize
    }

    /// The next pack of logged chunks.
    pub fn plan_logged_pack(&self) -> Plan {
        let mut plan = Plan::default();
        for (&handle, logged) in self.chunks.logged().iter() {
            let stored = &self.chunks[handle];
            let chunk =
                Chunk { handle, stamp: stored.stamp, length: stored.length, holders: Vec::new() };
            if !plan.add(&chunk, stored.copies, None, Source::Logged(logged.contents.clone())) {
                break;
            }
        }
        plan
    }

    /// The next pack of small, idle files with a chunk of their own, from the inode `cursor` on.
    /// Moves the cursor, which returns to the start after the last file.
    pub fn plan_stored_pack(&self, cursor: &mut InodeId, now_ms: u64) -> Option<Plan> {
        let mut plan = Plan::default();
        if !self.context.has(Feature::Packs) {
            *cursor = InodeId(0);
            return None;
        }
        let mut slots = self.chunks.slots_from(*cursor);
        for (&(file, _), &handle) in slots.by_ref().take(SEARCH_STEPS) {
            let changed_ms = self.tree.changed_ms(file);
            let is_idle =
                changed_ms.max(self.tree[file].modified_ms).saturating_add(IDLE_MS) < now_ms;
            if is_idle && self.may_pack(file, handle) {
                let stored = &self.chunks[handle];
                let chunk = self.locate(handle, stored);
                if self.is_reachable(&chunk)
                    && !plan.add(&chunk, stored.copies, Some(file), Source::Stored(chunk.clone()))
                {
                    break;
                }
            }
        }
        *cursor = slots.next().map_or(InodeId(0), |((file, _), _)| *file);
        // A pack of one file would save nothing.
        (plan.members.len() > 1).then_some(plan)
    }

    /// Whether this is a small file that has a name and a chunk of its own, which nobody writes.
    fn may_pack(&self, file: InodeId, handle: Handle) -> bool {
        let slot = (file, 0);
        let max_bytes = if self.context.has(Feature::LargerPackMembers) {
            MAX_CONTENTS_BYTES
        } else {
            OLD_MAX_STORED_BYTES
        };
        self.tree.get(file).is_some_and(|inode| inode.size <= max_bytes as u64)
            && self.chunks.sole_chunk(slot) == Some(handle)
            && !self.leases.contains(handle)
            && self.leases.writing(slot).is_none()
            && self.tree.directories_of(file).next().is_some()
    }

    /// Whether this chunk is being written as a pack, while the state has logged chunks to move.
    pub fn is_new_pack(&self, handle: Handle) -> bool {
        let slot = self.leases.get(handle).and_then(|grant| grant.slot);
        let draft = slot.filter(|(file, index)| *index == 0 && self.objects.is_draft(*file));
        let layout = draft.and_then(|(file, _)| self.tree[file].layout);
        self.chunks.logged().bytes() > 0
            && layout.is_some_and(|layout| layout.chunk_bytes as usize == PACK_BYTES)
    }

    /// The packs that have a readable member, each with the bytes of its remaining members.
    fn packs(&self, losses: &Losses) -> impl Iterator<Item = (Chunk, u32)> {
        let packs = self.chunks.composites().packs();
        let packs = packs.map(|(source, used)| (self.locate(source, &self.chunks[source]), used));
        // A pack of lost members would be chosen again and again, and keep all others waiting.
        packs.filter(move |(pack, _)| {
            let has_readable = || self.readable_members(pack.handle, losses).next().is_some();
            self.is_reachable(pack) && (!losses.contains_key(&pack.handle) || has_readable())
        })
    }

    fn readable_members(
        &self,
        pack: Handle,
        losses: &Losses,
    ) -> impl Iterator<Item = (Handle, Range<u32>)> {
        let members = self.chunks.composites().users_of(pack).filter_map(|user| {
            let Extent { offset, length, .. } = self.chunks.composites().packed(user)?;
            Some((user, offset..offset + length))
        });
        members.filter(move |(_, range)| !is_lost(losses, pack, range))
    }

    /// Like [`plan_dissolving`](Self::plan_dissolving), if no bytes are lost.
    pub fn plan_unpacking(&self) -> Option<Leftovers> {
        self.plan_dissolving(&Losses::new())
    }

    /// A pack that has lost bytes, is mostly deleted or is very small, if the log has room for its
    /// members.
    pub fn plan_dissolving(&self, losses: &Losses) -> Option<Leftovers> {
        // A repair copies a whole chunk, so it heals a pack only if every byte is left somewhere.
        let has_loss = |pack: &Chunk| is_lost(losses, pack.handle, &(0..pack.length));
        let packs = || self.packs(losses);
        let damaged =
            losses.first_key_value().and_then(|_| packs().find(|(pack, _)| has_loss(pack)));
        let sparse = || packs().find(|(pack, used_bytes)| *used_bytes < pack.length / 2);
        // The members of a small pack join the next pack of logged chunks.
        let small =
            || packs().filter(|(pack, _)| pack.length < SMALL_PACK_BYTES).nth(MAX_SMALL_PACKS);
        self.leftovers(damaged.or_else(sparse).or_else(small)?.0, losses)
    }

    /// The pack with the most deleted bytes, among those that are worth dissolving while space is short.
    pub fn plan_reclaiming(&self, losses: &Losses) -> Option<Leftovers> {
        let packs = self.packs(losses).map(|(pack, used)| (pack.length.saturating_sub(used), pack));
        let packs = packs.filter(|(dead_bytes, pack)| *dead_bytes > pack.length / DEAD_PARTS);
        self.leftovers(packs.max_by_key(|(dead_bytes, _)| *dead_bytes)?.1, losses)
    }

    fn leftovers(&self, pack: Chunk, losses: &Losses) -> Option<Leftovers> {
        if self.chunks.logged().bytes() >= 4 * PACK_BYTES {
            return None;
        }

        let mut bytes = 0;
        let members = self.readable_members(pack.handle, losses);
        let members = members.take_while(|(_, range)| {
            bytes += range.len() as u32;
            bytes <= UNPACK_BYTES
        });
        let members = members.take(PACK_FILES).collect();
        Some((pack, members))
    }

    pub(crate) fn change_packs(&mut self, op: PackOp) -> Result<(), InodeError> {
        match op {
            PackOp::Pack(draft, members) => self.pack(draft, &members)?,
            PackOp::Unpack(members) => {
                for (handle, contents) in members {
                    self.chunks.unpack(handle, contents, &self.context, &mut |removed| {
                        self.leases.revoke(removed);
                    });
                }
            }
        }
        Ok(())
    }

    fn pack(&mut self, draft: InodeId, members: &[Member]) -> Result<(), InodeError> {
        self.draft(draft)?;
        let source = self.chunks.in_slot((draft, 0)).ok_or(Error::Malformed)?;
        let pack_bytes = self.chunks[source].length;
        for &Member { handle, stamp, offset, length, file } in members {
            let Some(chunk) = self.chunks.get(handle) else { continue };
            // A write may have come between the reading of the bytes and this command.
            let is_unchanged = (chunk.stamp, chunk.length) == (stamp, length);
            if !is_unchanged || offset.saturating_add(length) > pack_bytes {
                continue;
            }

            let extent = Extent { source, offset, length };
            match file {
                None if self.chunks.logged().contains(handle) => {
                    self.chunks.pack_logged(handle, extent);
                }
                Some(file) if self.may_pack(file, handle) => {
                    let revoke = &mut |removed| self.leases.revoke(removed);
                    self.chunks.pack_stored((file, 0), extent, &mut self.context, revoke);
                }
                _ => {}
            }
        }
        self.discard_draft(draft);
        Ok(())
    }
}
