//! Changes the contents of files: leases with their commits, logged contents, and truncation.
//!
//! Granting a lease changes nothing that a reader sees. Only its first commit adds a new chunk to
//! its file, or makes its chain the holders. The master therefore revokes a lease by dropping it,
//! without contacting any chunk server.
//!
//! Next: the client takes a lease to the chunk servers in `client/src/write.rs`, and the primary
//! brings the commit from `server/src/rounds.rs`.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_engine::NodeId;

use crate::chunks::{Commit, Handle, Lease, Rules};
use crate::features::Feature;
use crate::inode::{InodeError, Kind, MAX_CONTENTS_BYTES, Update};
use crate::objects::DRAFT_MS;
use crate::tables::{Grant, Inode, Slot, end_index};
use crate::{Done, Error, InodeId, Layout, LeaseRequest, Namespace, Response, Target, placement};

impl Namespace {
    pub(crate) fn lease(&mut self, request: &LeaseRequest) -> Response {
        // Only the lease that has failed is revoked. Another writer may already have a newer one.
        if let Some((handle, version)) = request.failed
            && self.leases.get(handle).is_some_and(|grant| grant.version == version)
        {
            self.leases.revoke(handle);
        }
        let inode = self.tree.get(request.file).ok_or(Error::NotFound)?.writable()?;
        let layout = inode.layout.ok_or(Error::IsADirectory)?;
        if self.tree.kind(request.file) != Kind::File {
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
        if let Some(handle) = self.leases.writing(slot) {
            if self.leases[handle].chain.iter().all(|server| self.servers.is_up(*server)) {
                return Ok(self.describe(handle));
            }
            self.leases.revoke(handle);
        }

        let handle = self.chunks.handle_for_write(slot, &mut self.context);
        let (_, mut chunk) = self.chunks.base(handle, Some(slot));
        chunk.copies = layout.copies;
        let chain =
            placement::for_write(&self.servers, &self.chunks, &chunk, avoid, &self.context)?;
        // Verify the remaining copies before the new chain drops a current holder.
        let verify = chunk.holders.iter().any(|holder| !chain.contains(holder));
        self.leases.grant(handle, chain, Some(slot), verify, &mut self.context);
        Ok(self.describe(handle))
    }

    pub(crate) fn repair(&mut self, handle: Handle, chain: Vec<NodeId>) -> Response {
        self.chunks.get(handle).ok_or(Error::NotFound)?;
        // Writers continue under the repair's lease. If they took another, a busy chunk would never
        // heal.
        let slot = self.leases.get(handle).and_then(|grant| grant.slot);
        self.leases.grant(handle, chain, slot, true, &mut self.context);
        Ok(Done::Repairing(self.describe(handle)))
    }

    pub(crate) fn describe(&self, handle: Handle) -> Box<Lease> {
        let Grant { version, chain, slot, verify, .. } = self.leases[handle].clone();
        let (base_handle, base) = self.chunks.base(handle, slot);
        Box::new(Lease { handle, version, chain, base: self.locate(base_handle, &base), verify })
    }

    pub(crate) fn commit(&mut self, commit: &Commit) -> Response {
        let Commit { handle, stamp, length, .. } = *commit;
        // A primary repeats a commit whose answer it has not received.
        if self.chunks.get(handle).is_some_and(|chunk| chunk.stamp == stamp) {
            return Ok(Done::Committed(handle));
        }

        // This check fences old primaries. A commit counts only under the current lease, and only
        // as the direct successor of the committed state.
        let grant = self.leases.get(handle).ok_or(Error::Superseded)?;
        let base = self.chunks.get(self.chunks.base_handle(handle, grant.slot));
        let base_serial = base.map_or(0, |base| base.stamp.serial);
        let is_leased = stamp.version == grant.version
            || !self.rules().one_lease_across_masters() && self.context.is_inherited(stamp.version);
        if !is_leased || stamp.serial != base_serial.wrapping_add(1) {
            return Err(Error::Superseded);
        }
        if self.context.has(Feature::Draining)
            && commit.writes.is_empty()
            && self.chunks.contains(handle)
        {
            self.move_chunk(handle, grant.chain.clone());
            return Ok(Done::Moved(handle));
        }

        // Every server of the chain has synced the new state. Earlier holders outside it are stale.
        let holders = grant.chain.as_slice().into();
        let Some(slot) = grant.slot else {
            self.end_repair(handle);
            self.chunks.commit(commit, holders, None, &mut |removed| self.leases.revoke(removed));
            return Ok(Done::Committed(handle));
        };
        let layout = self.tree[slot.0].layout.expect("only files have leases");
        if length > layout.chunk_bytes {
            return Err(Error::Malformed);
        }
        let start = u64::from(slot.1) * u64::from(layout.chunk_bytes);
        self.check_commit(slot.0, start, commit)?;

        let target = Some((slot, layout.copies));
        self.chunks.commit(commit, holders, target, &mut |removed| self.leases.revoke(removed));
        self.leases.extend(handle, self.context.uptime_ms());
        self.record_writes(slot, layout.chunk_bytes, commit);
        Ok(Done::Committed(handle))
    }

    /// Refuses the writes to a chunk that begins at `start` of `file`, if they must not take effect.
    /// Their lease then ends, and each writer learns from its next request what to do.
    fn check_commit(&mut self, file: InodeId, start: u64, commit: &Commit) -> Result<(), Error> {
        let Commit { handle, length, ref writes, .. } = *commit;
        if let Err(error) = self.limits().check_length(file, start + u64::from(length)) {
            for (id, _) in writes {
                self.sessions.remember(*id, Ok(Done::Inode(Err(error))));
            }
            self.leases.revoke(handle);
            return Err(Error::Superseded);
        }

        if self.chunks.shows_cut_bytes(commit) && self.rules().cut_bytes_stay_cut() {
            // A gap would show the bytes that were cut. The next lease copies the chunk without them.
            self.chunks.seal(handle);
            self.leases.revoke(handle);
            return Err(Error::Superseded);
        }

        Ok(())
    }

    /// Makes a verified chain the holders. The stamp stays, so the copies on servers that are down
    /// stay valid, and these servers remain holders.
    fn move_chunk(&mut self, handle: Handle, mut holders: Vec<NodeId>) {
        for &holder in &self.chunks[handle].holders {
            let may_return = !self.servers.is_up(holder) && !self.servers.is_draining(holder);
            if may_return && !holders.contains(&holder) {
                holders.push(holder);
            }
        }
        self.chunks.set_holders(handle, holders, &mut |removed| self.leases.revoke(removed));
        self.end_repair(handle);
    }

    fn end_repair(&mut self, handle: Handle) {
        self.leases.revoke(handle);
        // The leases that would copy the chunk end too. If one lease had two bases, a primary that
        // restarts from the later one could overwrite writes committed on the earlier.
        self.leases.revoke_slots(|slot| self.chunks.in_slot(slot) == Some(handle));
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
        let size = self.tree[file].size;
        let last = end_index(size.saturating_sub(1), chunk_bytes);
        self.tree.set_length(file, size.max(start + u64::from(commit.length)), &self.context);
        if self.objects.is_draft(file) {
            self.objects.keep_draft(file, self.context.uptime_ms() + DRAFT_MS);
        }
        if last < index {
            // The rest of these chunks is padding now. A record put there would be missed by readers.
            self.leases.revoke_within(file, last..=index - 1);
        }
    }

    /// Gives an empty file the chunks of another.
    pub(crate) fn share_chunks(&mut self, original: InodeId, copy: InodeId) {
        if self.rules().snapshot_revokes_leases() {
            self.leases.revoke_file(original);
        }
        self.chunks.share_file(original, copy);
    }

    /// Takes all chunks out of a file.
    pub(crate) fn release_chunks(&mut self, file: InodeId) {
        self.leases.revoke_file(file);
        self.chunks.release_from(file, 0, &mut |removed| self.leases.revoke(removed));
    }

    /// Checks that the master can take `contents` for an empty file, and move them on later.
    pub(crate) fn check_contents(&self, layout: Layout, contents: &[u8]) -> Result<(), InodeError> {
        let fits = (1..=MAX_CONTENTS_BYTES.min(layout.chunk_bytes as usize))
            .contains(&contents.len())
            && self.chunks.logged().has_room_for(contents)
            && self.takes_chunks();
        if fits { Ok(()) } else { Err(InodeError::NoRoom) }
    }

    pub(crate) fn log_contents(&mut self, file: InodeId, layout: Layout, contents: Bytes) {
        self.release_chunks(file);
        self.tree.set_length(file, contents.len() as u64, &self.context);
        self.chunks.log_contents(file, layout.copies, contents, &mut self.context);
    }

    pub(crate) fn update(&mut self, id: InodeId, update: Update) -> Result<(), InodeError> {
        let &Inode { layout, size, .. } = self.tree[id].writable()?;
        update.check(&self.tree.kind(id), layout)?;
        if let (Some(layout), Some(contents)) = (layout, &update.contents) {
            if size > 0 {
                return Err(InodeError::NoRoom);
            }
            self.check_contents(layout, contents)?;
            self.limits().check_length(id, contents.len() as u64)?;
        }
        update.size.map(|size| self.limits().check_length(id, size)).transpose()?;
        self.tree.keep_folder(id, &self.context);
        self.apply_update(id, update);
        Ok(())
    }

    /// Applies an update that has been checked.
    pub(crate) fn apply_update(&mut self, id: InodeId, mut update: Update) {
        if let Some(layout) = self.tree[id].layout {
            if let Some(contents) = update.contents.take() {
                self.log_contents(id, layout, contents);
            }
            if let Some(size) = update.size {
                self.leases.revoke_file(id);
                self.chunks.truncate(id, layout, size, &self.context, &mut |removed| {
                    self.leases.revoke(removed);
                });
                self.tree.set_length(id, size, &self.context);
            }
        }
        self.tree.update(id, update, &self.context);
    }
}
