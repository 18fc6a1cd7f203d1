//! Chunks, and the leases under which they change.
//!
//! Granting a lease changes nothing that a reader sees. Only its first commit adds a new chunk to
//! its file, or makes its chain the holders. The master therefore revokes a lease by dropping it,
//! without contacting any chunk server.
//!
//! Next: the client takes a lease to the chunk servers in `client/src/write.rs`, and the primary
//! brings the commit from `server/src/rounds.rs`.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::chunks::{Chunk, Commit, Handle, Lease, Rules, Stamp, Version};
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::inode::Kind;
use crate::{Done, Error, InodeId, Layout, LeaseRequest, Namespace, Response, Target, placement};

/// Time without a commit after which a lease expires.
pub(crate) const LEASE_MS: u64 = 60_000;

/// A file, and the index of a chunk in it.
pub(crate) type Slot = (InodeId, u32);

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
    pub(crate) references: u32,
    /// Whether the chunk has been in a snapshot or was cut, which makes its contents immutable. This
    /// holds even with one reference left, because a reader of the other file may still know the handle.
    is_sealed: bool,
}

impl Stored {
    /// A chunk of one file that no server holds yet.
    pub(crate) fn first(seed: u32, stamp: Stamp, length: u32, copies: u8) -> Self {
        Self { stamp, length, copies, seed, references: 1, ..Self::default() }
    }
}

/// The master's record of a [`Lease`].
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Grant {
    version: Version,
    pub(crate) chain: Vec<NodeId>,
    /// The slot that the lease writes to; `None` if it is only for a repair.
    pub(crate) slot: Option<Slot>,
    verify: bool,
    pub(crate) used_at_ms: u64,
}

impl Namespace {
    pub(crate) fn lease(&mut self, request: &LeaseRequest) -> Response {
        // Only the lease that has failed is revoked. Another writer may already have a newer one.
        if let Some((handle, version)) = request.failed
            && self.grants.get(&handle).is_some_and(|grant| grant.version == version)
        {
            self.revoke(handle);
        }
        let inode = self.inodes.get(&request.file).ok_or(Error::NotFound)?.writable()?;
        let layout = inode.layout.ok_or(Error::IsADirectory)?;
        if self.kind(request.file) != Kind::File {
            return Err(Error::ReadOnly);
        }
        let index = match request.target {
            Target::Index(index) => index,
            Target::LastFrom(index) => index.max(end_index(inode.size, layout.chunk_bytes)),
        };
        Ok(Done::Leased(index, self.lease_slot((request.file, index), layout, &request.avoid)?))
    }

    pub(crate) fn lease_slot(
        &mut self,
        slot: Slot,
        layout: Layout,
        avoid: &[NodeId],
    ) -> Result<Box<Lease>, Error> {
        // All writers of a chunk share one lease, so that one primary orders their writes.
        if let Some(&handle) = self.writing.get(&slot) {
            if self.grants[&handle].chain.iter().all(|server| self.is_up(*server)) {
                return Ok(self.describe(handle));
            }
            self.revoke(handle);
        }

        // A sealed chunk is copied on write: it is the base of a new chunk with a new handle.
        let handle = match self.slots.get(&slot) {
            Some(handle) if !self.chunks[handle].is_sealed => *handle,
            Some(_) | None => self.next_handle(),
        };
        let chunk = Stored { copies: layout.copies, ..self.base(handle, Some(slot)).1 };
        let chain = placement::for_write(self, &chunk, avoid)?;
        // Verify the remaining copies before the new chain drops a current holder.
        let verify = chunk.holders.iter().any(|holder| !chain.contains(holder));
        Ok(self.grant(handle, chain, Some(slot), verify))
    }

    /// The leases that are in force.
    pub fn leases(&self) -> impl Iterator<Item = Lease> {
        self.grants.keys().map(|handle| *self.describe(*handle))
    }

    /// Whether this chunk is one of the file's.
    #[must_use]
    pub fn has_chunk(&self, file: InodeId, handle: Handle) -> bool {
        self.slots_of(file, 0).any(|(_, other)| other == handle)
    }

    /// Whether this lease is in force, for a write to the file, and builds on nothing but the file's own chunk.
    #[must_use]
    pub fn has_granted(&self, file: InodeId, lease: &Lease) -> bool {
        self.grants.get(&lease.handle).is_some_and(|grant| {
            (grant.version, &grant.chain) == (lease.version, &lease.chain)
                && grant.slot.is_some_and(|(of, _)| of == file)
                && self.base(lease.handle, grant.slot).0 == lease.base.handle
        })
    }

    pub(crate) fn repair(&mut self, handle: Handle, chain: Vec<NodeId>) -> Response {
        self.chunks.get(&handle).ok_or(Error::NotFound)?;
        // Writers continue under the repair's lease. If they took another, a busy chunk would never
        // heal.
        let slot = self.grants.get(&handle).and_then(|grant| grant.slot);
        Ok(Done::Repairing(self.grant(handle, chain, slot, true)))
    }

    pub(crate) fn commit(&mut self, commit: &Commit) -> Response {
        let Commit { handle, stamp, length, .. } = *commit;
        // A primary repeats a commit whose answer it has not received.
        if self.chunks.get(&handle).is_some_and(|chunk| chunk.stamp == stamp) {
            return Ok(Done::Committed(handle));
        }

        // This check fences old primaries. A commit counts only under the current lease, and only
        // as the direct successor of the committed state.
        let grant = self.grants.get(&handle).ok_or(Error::Superseded)?.clone();
        let (_, base) = self.base(handle, grant.slot);
        let is_leased = stamp.version == grant.version
            || !self.rules.one_lease_across_masters() && stamp.version <= self.counters.inherited;
        if !is_leased || stamp.serial != base.stamp.serial.wrapping_add(1) {
            return Err(Error::Superseded);
        }
        if self.is_upgraded && commit.writes.is_empty() && self.chunks.contains_key(&handle) {
            self.move_chunk(handle, grant.chain);
            return Ok(Done::Moved(handle));
        }

        // Every server of the chain has synced the new state. Earlier holders outside it are stale.
        let mut chunk = Stored { stamp, length, holders: grant.chain.as_slice().into(), ..base };
        if let Some(slot) = grant.slot {
            let layout = self.inodes[&slot.0].layout.expect("only files have leases");
            if length > layout.chunk_bytes {
                return Err(Error::Malformed);
            }
            let start = u64::from(slot.1) * u64::from(layout.chunk_bytes);
            self.check_commit(slot.0, start, commit)?;
            if !self.chunks.contains_key(&handle) {
                // The first commit puts the chunk into its slot, in place of any sealed base.
                chunk = Stored { copies: layout.copies, references: 1, is_sealed: false, ..chunk };
                self.cuts.remove(&slot);
                if let Some(shared) = self.slots.insert(slot, handle) {
                    self.release(shared);
                }
            }
            let used_at_ms = self.counters.uptime_ms;
            self.grants.insert(handle, Grant { verify: false, used_at_ms, ..grant });
            self.record_writes(slot, layout.chunk_bytes, commit);
        } else {
            self.revoke(handle);
            self.revoke_copies_of(handle);
        }
        self.put_chunk(handle, chunk);
        Ok(Done::Committed(handle))
    }

    /// Refuses the writes to a chunk that begins at `start` of `file`, if they must not take effect.
    /// Their lease then ends, and each writer learns from its next request what to do.
    fn check_commit(&mut self, file: InodeId, start: u64, commit: &Commit) -> Result<(), Error> {
        let Commit { handle, length, ref writes, .. } = *commit;
        if let Err(error) = self.check_length(file, start + u64::from(length)) {
            for (id, _) in writes {
                self.sessions.remember(*id, Ok(Done::Inode(Err(error))));
            }
            self.revoke(handle);
            return Err(Error::Superseded);
        }

        let Some(&replica_bytes) = self.tails.get(&handle) else { return Ok(()) };
        let chunk = &mut self.chunks[&handle];
        if writes.iter().any(|(_, offset)| *offset > chunk.length)
            && self.rules.cut_bytes_stay_cut()
        {
            // A gap would show the bytes that were cut. The next lease copies the chunk without them.
            chunk.is_sealed = true;
            self.revoke(handle);
            return Err(Error::Superseded);
        }
        if length >= replica_bytes {
            self.tails.remove(&handle);
        }
        Ok(())
    }

    /// Makes a verified chain the holders. The stamp stays, so the copies on servers that are down
    /// stay valid, and these servers remain holders.
    fn move_chunk(&mut self, handle: Handle, mut holders: Vec<NodeId>) {
        for &holder in &self.chunks[&handle].holders {
            let may_return = !self.is_up(holder) && !self.draining.contains(&holder);
            if may_return && !holders.contains(&holder) {
                holders.push(holder);
            }
        }
        self.set_holders(handle, holders);
        self.revoke(handle);
        self.revoke_copies_of(handle);
    }

    /// Revokes the leases that would copy a sealed chunk, after a repair has changed its stamp. If
    /// one lease had two bases, a primary that restarts from the later one could overwrite writes
    /// committed on the earlier.
    fn revoke_copies_of(&mut self, sealed: Handle) {
        let copies = self.writing.iter().filter(|(slot, _)| self.slots.get(*slot) == Some(&sealed));
        let handles: Vec<Handle> = copies.map(|(_, handle)| *handle).collect();
        handles.into_iter().for_each(|handle| self.revoke(handle));
    }

    fn record_writes(&mut self, slot: Slot, chunk_bytes: u32, commit: &Commit) {
        let (file, index) = slot;
        if commit.writes.is_empty() {
            return;
        }
        let start = u64::from(index) * u64::from(chunk_bytes);
        // A writer that repeats its request gets this offset, and does not write twice.
        for (id, offset) in &commit.writes {
            self.sessions.remember(*id, Ok(Done::Written(start + u64::from(*offset))));
        }
        let size = self.inodes[&file].size;
        let last = end_index(size.saturating_sub(1), chunk_bytes);
        self.set_length(file, size.max(start + u64::from(commit.length)));
        self.extend_draft(file);
        if last < index {
            // The rest of these chunks is padding now. A record put there would be missed by readers.
            self.revoke_within(file, last..=index - 1);
        }
    }

    /// The base of a lease on `handle`: that chunk, else the sealed one in its slot, else the empty
    /// chunk. Its length ends at the slot's cut.
    pub(crate) fn base(&self, handle: Handle, slot: Option<Slot>) -> (Handle, Stored) {
        let handle = slot.and_then(|slot| self.slots.get(&slot).copied()).unwrap_or(handle);
        let empty = || Stored { seed: self.number_of(handle) as u32, ..Stored::default() };
        let mut chunk = self.chunks.get(&handle).cloned().unwrap_or_else(empty);
        chunk.length = slot.and_then(|slot| self.cuts.get(&slot).copied()).unwrap_or(chunk.length);
        (handle, chunk)
    }

    fn grant(
        &mut self,
        handle: Handle,
        chain: Vec<NodeId>,
        slot: Option<Slot>,
        verify: bool,
    ) -> Box<Lease> {
        let version = Version(self.next_number());
        let used_at_ms = self.counters.uptime_ms;
        self.insert_grant(handle, Grant { version, chain, slot, verify, used_at_ms });
        self.describe(handle)
    }

    pub(crate) fn insert_grant(&mut self, handle: Handle, grant: Grant) {
        self.writing.extend(grant.slot.map(|slot| (slot, handle)));
        self.grants.insert(handle, grant);
    }

    fn describe(&self, handle: Handle) -> Box<Lease> {
        let Grant { version, chain, slot, verify, .. } = self.grants[&handle].clone();
        let (base_handle, base) = self.base(handle, slot);
        Box::new(Lease { handle, version, chain, base: self.locate(base_handle, &base), verify })
    }

    pub(crate) fn locate(&self, handle: Handle, chunk: &Stored) -> Chunk {
        let is_indirect = chunk.holders.is_empty() && self.is_indirect(handle);
        let mut holders = if is_indirect { self.logged_sources() } else { chunk.holders.to_vec() };
        holders.sort_by_key(|server| !self.is_up(*server));
        Chunk { handle, stamp: chunk.stamp, length: chunk.length, holders }
    }

    pub(crate) fn is_up(&self, server: NodeId) -> bool {
        self.servers.get(&server).is_some_and(|server| server.is_up)
    }

    pub(crate) fn revoke(&mut self, handle: Handle) {
        if let Some(Grant { slot: Some(slot), .. }) = self.grants.remove(&handle) {
            self.writing.remove(&slot);
        }
    }

    pub(crate) fn revoke_all(&mut self) {
        self.grants.clear();
        self.writing.clear();
    }

    pub(crate) fn revoke_within(&mut self, file: InodeId, indexes: RangeInclusive<u32>) {
        let writing = self.writing.range((file, *indexes.start())..=(file, *indexes.end()));
        let handles: Vec<Handle> = writing.map(|(_, handle)| *handle).collect();
        handles.into_iter().for_each(|handle| self.revoke(handle));
    }

    pub(crate) fn expire_leases(&mut self) {
        let now_ms = self.counters.uptime_ms;
        let idle = self.grants.iter().filter(|(_, grant)| now_ms - grant.used_at_ms > LEASE_MS);
        let handles: Vec<Handle> = idle.map(|(handle, _)| *handle).collect();
        handles.into_iter().for_each(|handle| self.revoke(handle));
    }

    pub(crate) fn slots_of(&self, file: InodeId, from: u32) -> impl Iterator<Item = (u32, Handle)> {
        self.slots
            .range((file, from)..=(file, u32::MAX))
            .map(|((_, index), handle)| (*index, *handle))
    }

    pub(crate) fn share_chunks(&mut self, original: InodeId, copy: InodeId) {
        if self.rules.snapshot_revokes_leases() {
            self.revoke_within(original, 0..=u32::MAX);
        }
        for (index, handle) in self.slots_of(original, 0).collect::<Vec<_>>() {
            self.share(handle);
            self.slots.insert((copy, index), handle);
            let cut = self.cuts.get(&(original, index)).copied();
            self.cuts.extend(cut.map(|length| ((copy, index), length)));
        }
    }

    /// Adds a reference to a chunk, whose contents can then no longer change.
    pub(crate) fn share(&mut self, handle: Handle) {
        let chunk = &mut self.chunks[&handle];
        chunk.references += 1;
        chunk.is_sealed = true;
    }

    pub(crate) fn set_copies(&mut self, file: InodeId, copies: u8) {
        self.revoke_within(file, 0..=u32::MAX);
        for (_, handle) in self.slots_of(file, 0).collect::<Vec<_>>() {
            let chunk = &mut self.chunks[&handle];
            // Another file may rely on the copies that a shared chunk has.
            chunk.copies = if chunk.references > 1 { copies.max(chunk.copies) } else { copies };
            self.follow_copies(handle);
        }
    }

    /// Sets the length of a file. No replica changes.
    pub(crate) fn resize(&mut self, file: InodeId, layout: Layout, size: u64) {
        let chunk_bytes = u64::from(layout.chunk_bytes);
        let slot = (file, end_index(size, layout.chunk_bytes));
        let kept = (size % chunk_bytes) as u32;
        self.revoke_within(file, 0..=u32::MAX);
        if let Ok(from) = u32::try_from(size.div_ceil(chunk_bytes)) {
            self.release_chunks(file, from);
        }
        if let Some(&handle) = self.slots.get(&slot).filter(|_| kept > 0)
            && self.base(handle, Some(slot)).1.length > kept
        {
            self.cut(slot, handle, kept);
        }
        self.set_length(file, size);
    }

    /// Takes the end off a chunk. A short end stays in the replicas until it is overwritten. After a
    /// longer cut the chunk is sealed, and the next write copies the part that is left.
    fn cut(&mut self, slot: Slot, handle: Handle, kept: u32) {
        let chunk = self.chunks[&handle].clone();
        let replica_bytes = self.tails.get(&handle).copied().unwrap_or(chunk.length);
        let is_short = replica_bytes - kept <= kept / 4;
        if self.has_objects && is_short && !chunk.is_sealed && !chunk.holders.is_empty() {
            self.tails.insert(handle, replica_bytes);
            self.put_chunk(handle, Stored { length: kept, ..chunk });
        } else {
            self.chunks[&handle].is_sealed = true;
            self.cuts.insert(slot, kept);
        }
    }

    /// Records a change of a file's contents, after which it has this length.
    pub(crate) fn set_length(&mut self, file: InodeId, size: u64) {
        self.count_length(file, size);
        self.touch(file).size = size;
        self.drop_digests(file);
        self.arrive(file);
    }

    /// Takes the chunks from this index on out of a file.
    pub(crate) fn release_chunks(&mut self, file: InodeId, from: u32) {
        self.revoke_within(file, from..=u32::MAX);
        for (index, handle) in self.slots_of(file, from).collect::<Vec<_>>() {
            self.slots.remove(&(file, index));
            self.cuts.remove(&(file, index));
            self.release(handle);
        }
    }

    pub(crate) fn release(&mut self, handle: Handle) {
        let chunk = &mut self.chunks[&handle];
        chunk.references -= 1;
        if chunk.references == 0 {
            self.remove_chunk(handle);
            self.revoke(handle);
        }
    }
}

/// The chunk into which the next byte of a file of this length goes.
fn end_index(length: u64, chunk_bytes: u32) -> u32 {
    u32::try_from(length / u64::from(chunk_bytes)).unwrap_or(u32::MAX)
}
