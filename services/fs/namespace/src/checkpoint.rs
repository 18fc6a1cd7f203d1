//! Serializes the state for snapshots of the log: the rows of all tables, one page per piece.

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter::{from_fn, once};

use crate::chunks::Handle;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode};
use synod_consensus::RestoreError;
use synod_engine::NodeId;

use crate::composites::Extent;
use crate::disks::DiskRow;
use crate::handles::HandleRange;
use crate::inode::{Delegation, Lock, ReservationId, SessionId};
use crate::leases::{Grant, Slot, Stored};
use crate::logged::LoggedChunk;
use crate::mounts::{Reservation, Session};
use crate::objects::Upload;
use crate::objects::successors::Place;
use crate::objects::uploads::UploadName;
use crate::removals::{EntryClock, Removal, RemovedLink};
use crate::state::Counters;
use crate::trash::Trashed;
use crate::tree::Inode;
use crate::update::Details;
use crate::{InodeId, Namespace, Path, Response, Server};

/// With the longest paths, a piece has half a MiB.
const PIECE_ROWS: usize = 64;
/// The rows per piece of the tables whose rows can have 64 KiB or more.
const LARGE_PIECE_ROWS: usize = 8;

#[derive(Serialize, Deserialize)]
enum Row {
    Counters(Counters),
    Server(NodeId, Server),
    Inode(InodeId, Inode),
    Entry((InodeId, Arc<str>), InodeId),
    Slot(Slot, Handle),
    Chunk(Handle, Stored),
    Grant(Handle, Grant),
    Trashed(u64, Trashed),
    Freeing(InodeId),
    YoungSession(u64, (u64, Response)),
    OldSession(u64, (u64, Response)),
    /// Present only in an upgraded state, since older programs cannot read it.
    Draining(BTreeSet<NodeId>),
    /// This row and those below are present only in an extended state.
    Extended,
    Disk(DiskRow),
    Details(InodeId, Details),
    Cut(Slot, u32),
    Logged(Handle, LoggedChunk),
    Session(SessionId, Session),
    Orphan(InodeId, u64),
    Reservation(ReservationId, Reservation),
    Reserved(InodeId, ReservationId),
    Locks(InodeId, Vec<Lock>),
    /// This row and those below are present only from feature level 5 on.
    HasObjects,
    Composite(Handle, Arc<[Extent]>),
    Tail(Handle, u32),
    Draft(InodeId, u64),
    Upload(UploadName, Upload),
    Part((u64, u16), InodeId),
    Removal(u64, Removal),
    RemovedLink(u64, RemovedLink),
    LastPath(InodeId, Path),
    /// This row and those below are present only from feature level 6 on.
    HasLevel6(u64),
    Arrival(InodeId, u64),
    Vacated(Place, u64),
    /// This row is present only from feature level 7 on.
    Handles(Handle, HandleRange),
    /// This row and those below are present only from feature level 8 on.
    EntryClock(EntryClock),
    Delegation(InodeId, Delegation),
    Recall(InodeId, u64),
    /// This row is present only from feature level 9 on.
    SessionLease((SessionId, Handle)),
}

fn rows<'a, K: Clone + 'a, V: Clone + 'a>(
    table: impl IntoIterator<Item = (&'a K, &'a V)>,
    row: fn(K, V) -> Row,
) -> impl Iterator<Item = Row> {
    table.into_iter().map(move |(key, value)| row(key.clone(), value.clone()))
}

fn pieces(mut rows: impl Iterator<Item = Row>, piece_rows: usize) -> impl Iterator<Item = Bytes> {
    from_fn(move || {
        let page: Vec<Row> = rows.by_ref().take(piece_rows).collect();
        let mut piece = Vec::new();
        encode(&page, &mut piece);
        (!page.is_empty()).then(|| piece.into())
    })
}

impl Namespace {
    pub(crate) fn checkpoint(&self) -> impl Iterator<Item = Bytes> {
        let small = once(Row::Counters(self.counters))
            .chain(rows(&self.servers, Row::Server))
            .chain(rows(&self.inodes, Row::Inode))
            .chain(rows(&self.entries, Row::Entry))
            .chain(rows(&self.slots, Row::Slot))
            .chain(rows(&self.chunks, Row::Chunk))
            .chain(rows(&self.grants, Row::Grant))
            .chain(rows(&self.trash, Row::Trashed))
            .chain(self.freeing.iter().copied().map(Row::Freeing))
            .chain(rows(&self.sessions.young, Row::YoungSession))
            .chain(rows(&self.sessions.old, Row::OldSession))
            .chain(self.is_upgraded.then(|| Row::Draining(self.draining.clone())))
            .chain(self.is_extended.then_some(Row::Extended))
            .chain(self.disks.rows().map(Row::Disk))
            .chain(rows(&self.cuts, Row::Cut))
            .chain(rows(&self.mounts.orphans, Row::Orphan))
            .chain(rows(&self.mounts.reservations, Row::Reservation))
            .chain(rows(&self.mounts.reserved, Row::Reserved));
        let of_level_5 = (self.has_objects.then_some(Row::HasObjects).into_iter())
            .chain(rows(&self.composites.extents, Row::Composite))
            .chain(rows(&self.tails, Row::Tail))
            .chain(rows(&self.drafts, Row::Draft))
            .chain(rows(&self.uploads.parts, Row::Part))
            .chain(rows(&self.removals.records, Row::Removal))
            .chain(rows(&self.removals.links, Row::RemovedLink))
            .chain(rows(&self.mounts.last_paths, Row::LastPath));
        let of_level_6 =
            (self.has_level_6.then_some(Row::HasLevel6(self.level_6_since_ms)).into_iter())
                .chain(rows(&self.arrivals, Row::Arrival))
                .chain(rows(&self.private_names.vacated, Row::Vacated));
        let large = rows(&self.details, Row::Details)
            .chain(rows(&self.logged.chunks, Row::Logged))
            .chain(rows(&self.locks, Row::Locks))
            .chain(rows(&self.uploads.open, Row::Upload));
        pieces(small, PIECE_ROWS)
            .chain(pieces(of_level_5, PIECE_ROWS))
            .chain(pieces(of_level_6, PIECE_ROWS))
            .chain(pieces(rows(&self.handles, Row::Handles), PIECE_ROWS))
            .chain(pieces(self.entry_clock.map(Row::EntryClock).into_iter(), 1))
            .chain(pieces(rows(&self.mounts.delegations, Row::Delegation), PIECE_ROWS))
            .chain(pieces(rows(&self.mounts.recalls, Row::Recall), PIECE_ROWS))
            .chain(pieces(self.mounts.leases.iter().copied().map(Row::SessionLease), PIECE_ROWS))
            .chain(pieces(large, LARGE_PIECE_ROWS))
            .chain(pieces(rows(&self.mounts.sessions, Row::Session), 1))
    }

    pub(crate) fn read_checkpoint(
        mut self,
        pieces: impl Iterator<Item = Bytes>,
    ) -> Result<Self, RestoreError> {
        for piece in pieces {
            let page: Vec<Row> = decode(&piece).map_err(|error| RestoreError(error.to_string()))?;
            page.into_iter().for_each(|row| self.insert(row));
        }
        // The amounts are counted once the tree is whole.
        self.follow_all_quotas();
        Ok(self)
    }

    fn insert(&mut self, row: Row) {
        match row {
            Row::Counters(counters) => self.counters = counters,
            Row::Server(id, server) => drop(self.servers.insert(id, server)),
            Row::Inode(id, inode) => {
                let access = self.intern(Arc::unwrap_or_clone(inode.access));
                self.put_inode(id, Inode { access, ..inode });
            }
            Row::Entry(name, id) => self.insert_entry(name, id),
            Row::Slot(slot, handle) => drop(self.slots.insert(slot, handle)),
            Row::Chunk(handle, stored) => self.put_chunk(handle, stored),
            Row::Grant(handle, grant) => self.insert_grant(handle, grant),
            Row::Trashed(number, trashed) => self.insert_trashed(number, trashed, None),
            Row::Freeing(id) => drop(self.freeing.insert(id)),
            Row::YoungSession(id, last) => drop(self.sessions.young.insert(id, last)),
            Row::OldSession(id, last) => drop(self.sessions.old.insert(id, last)),
            Row::Draining(servers) => (self.is_upgraded, self.draining) = (true, servers),
            Row::Extended => self.is_extended = true,
            Row::Disk(row) => self.disks.insert(row),
            Row::Details(id, details) => self.put_details(id, details),
            Row::Cut(slot, length) => drop(self.cuts.insert(slot, length)),
            Row::Logged(handle, chunk) => self.logged.insert(handle, chunk),
            Row::Session(id, session) => drop(self.mounts.sessions.insert(id, session)),
            Row::Orphan(id, number) => drop(self.mounts.orphans.insert(id, number)),
            Row::Reservation(id, held) => drop(self.mounts.reservations.insert(id, held)),
            Row::Reserved(directory, id) => self.mounts.add_reserved(directory, id),
            Row::Locks(file, locks) => self.set_locks(file, locks),
            Row::HasObjects => self.has_objects = true,
            Row::HasLevel6(since_ms) => {
                (self.has_level_6, self.level_6_since_ms) = (true, since_ms);
            }
            Row::EntryClock(clock) => self.entry_clock = Some(clock),
            Row::Delegation(file, held) => drop(self.mounts.delegations.insert(file, held)),
            Row::Recall(file, uptime_ms) => drop(self.mounts.recalls.insert(file, uptime_ms)),
            Row::SessionLease(entry) => drop(self.mounts.leases.insert(entry)),
            Row::Handles(first, range) => drop(self.handles.insert(first, range)),
            Row::Arrival(id, time_ms) => drop(self.arrivals.insert(id, time_ms)),
            Row::Vacated(place, uptime_ms) => self.private_names.remember(place, uptime_ms),
            Row::Composite(handle, extents) => self.composites.insert(handle, extents),
            Row::Tail(handle, length) => drop(self.tails.insert(handle, length)),
            Row::Draft(id, until_ms) => drop(self.drafts.insert(id, until_ms)),
            Row::Upload(name, upload) => self.insert_upload(name, upload),
            Row::Part(name, id) => drop(self.uploads.parts.insert(name, id)),
            Row::Removal(number, record) => {
                let path = &self.trash[&number].path;
                self.removals.remove(number, path);
                self.removals.add(number, path, Some(record));
            }
            Row::RemovedLink(number, link) => drop(self.removals.links.insert(number, link)),
            Row::LastPath(id, path) => drop(self.mounts.last_paths.insert(id, path)),
        }
    }
}
