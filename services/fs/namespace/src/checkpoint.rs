//! Serializes the state for snapshots of the log: the rows of all tables, one page per piece.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter::{from_fn, once};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, to_vec};
use synod_consensus::RestoreError;
use synod_engine::{NodeId, SmallSet};

use crate::chunks::Handle;
use crate::features::Feature;
use crate::inode::{Delegation, Lock, ReservationId, SessionId};
use crate::objects::Upload;
use crate::tables::{
    Counters, Details, DiskRow, EntryClock, Extent, Grant, HandleRange, Inode, LoggedChunk, Place,
    Removal, RemovedLink, Reservation, Session, Slot, Stored, Trashed, UploadName,
};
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
    Draining(SmallSet<NodeId>),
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
        let piece = to_vec(&page);
        (!page.is_empty()).then(|| piece.into())
    })
}

impl Namespace {
    /// The order of the rows is part of the format, since the digest is taken over the pieces.
    pub(crate) fn checkpoint(&self) -> impl Iterator<Item = Bytes> {
        let Self { context, tree, chunks, leases, trash, objects, servers, locks, .. } = self;
        let (counters, entry_clock) = context.rows();
        let [young_sessions, old_sessions] = self.sessions.generations();
        let marker = |feature, row| context.has(feature).then_some(row).into_iter();

        let small = once(Row::Counters(counters))
            .chain(rows(servers.all(), Row::Server))
            .chain(rows(tree.inodes(), Row::Inode))
            .chain(rows(tree.entries(), Row::Entry))
            .chain(rows(chunks.slots_from(InodeId(0)), Row::Slot))
            .chain(rows(chunks.chunks_from(Handle(0)), Row::Chunk))
            .chain(rows(leases.iter(), Row::Grant))
            .chain(rows(trash.iter(), Row::Trashed))
            .chain(trash.freeing().map(Row::Freeing))
            .chain(rows(young_sessions, Row::YoungSession))
            .chain(rows(old_sessions, Row::OldSession))
            .chain(marker(Feature::Draining, Row::Draining(servers.draining().clone())))
            .chain(marker(Feature::Inodes, Row::Extended))
            .chain(servers.disk_rows().map(Row::Disk))
            .chain(rows(chunks.cuts(), Row::Cut))
            .chain(rows(trash.orphans(), Row::Orphan))
            .chain(rows(self.reservations.iter(), Row::Reservation))
            .chain(rows(self.reservations.reserved(), Row::Reserved));
        let of_level_5 = marker(Feature::Objects, Row::HasObjects)
            .chain(rows(chunks.composites().iter(), Row::Composite))
            .chain(rows(chunks.tails(), Row::Tail))
            .chain(rows(objects.drafts(), Row::Draft))
            .chain(rows(objects.parts(), Row::Part))
            .chain(rows(trash.records(), Row::Removal))
            .chain(rows(trash.links(..), Row::RemovedLink))
            .chain(rows(trash.last_paths(), Row::LastPath));
        let of_level_6 = marker(Feature::Arrivals, Row::HasLevel6(tree.arrivals_since_ms()))
            .chain(rows(tree.arrivals(), Row::Arrival))
            .chain(rows(self.vacated.iter(), Row::Vacated));
        let large = rows(tree.details(), Row::Details)
            .chain(rows(chunks.logged().iter(), Row::Logged))
            .chain(rows(locks.iter(), Row::Locks))
            .chain(rows(objects.uploads(), Row::Upload));
        pieces(small, PIECE_ROWS)
            .chain(pieces(of_level_5, PIECE_ROWS))
            .chain(pieces(of_level_6, PIECE_ROWS))
            .chain(pieces(rows(chunks.handles().iter(), Row::Handles), PIECE_ROWS))
            .chain(pieces(marker(Feature::EntryClock, Row::EntryClock(entry_clock)), 1))
            .chain(pieces(rows(locks.delegations(), Row::Delegation), PIECE_ROWS))
            .chain(pieces(rows(locks.recalls(), Row::Recall), PIECE_ROWS))
            .chain(pieces(leases.given().map(Row::SessionLease), PIECE_ROWS))
            .chain(pieces(large, LARGE_PIECE_ROWS))
            .chain(pieces(rows(self.mounts.iter(), Row::Session), 1))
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
        self.tree.follow_all_quotas(&self.context);
        Ok(self)
    }

    fn insert(&mut self, row: Row) {
        match row {
            Row::Counters(counters) => self.context.restore_counters(counters),
            Row::Server(id, server) => drop(self.servers.register(id, server)),
            Row::Inode(id, inode) => self.tree.restore_inode(id, inode),
            Row::Entry(name, id) => self.tree.restore_entry(name, id),
            Row::Slot(slot, handle) => self.chunks.restore_slot(slot, handle),
            Row::Chunk(handle, stored) => self.chunks.restore(handle, stored),
            Row::Grant(handle, grant) => self.leases.restore(handle, grant),
            Row::Trashed(number, trashed) => self.trash.restore(number, trashed),
            Row::Freeing(id) => self.trash.begin_freeing(id),
            Row::YoungSession(id, last) => self.sessions.restore_young(id, last),
            Row::OldSession(id, last) => self.sessions.restore_old(id, last),
            Row::Draining(servers) => {
                self.context.enable(Feature::Draining);
                self.servers.set_draining(servers);
            }
            Row::Extended => self.context.enable(Feature::Inodes),
            Row::Disk(row) => self.servers.restore_disk(row),
            Row::Details(id, details) => self.tree.restore_details(id, details),
            Row::Cut(slot, length) => self.chunks.restore_cut(slot, length),
            Row::Logged(handle, chunk) => self.chunks.restore_logged(handle, chunk),
            Row::Session(id, session) => self.mounts.restore(id, session),
            Row::Orphan(id, number) => self.trash.add_orphan(id, number),
            Row::Reservation(id, held) => self.reservations.restore(id, held),
            Row::Reserved(directory, id) => self.reservations.restore_reserved(directory, id),
            Row::Locks(file, locks) => self.locks.restore(file, locks),
            Row::HasObjects => self.context.enable(Feature::Objects),
            Row::HasLevel6(since_ms) => {
                self.context.enable(Feature::Arrivals);
                self.tree.begin_arrivals(since_ms);
            }
            Row::EntryClock(clock) => self.context.restore_entry_clock(clock),
            Row::Delegation(file, held) => self.locks.restore_delegation(file, held),
            Row::Recall(file, uptime_ms) => self.locks.restore_recall(file, uptime_ms),
            Row::SessionLease((session, handle)) => self.leases.give(session, handle),
            Row::Handles(first, range) => {
                self.context.enable(Feature::Staging);
                self.chunks.restore_handles(first, range);
            }
            Row::Arrival(id, time_ms) => self.tree.restore_arrival(id, time_ms),
            Row::Vacated(place, uptime_ms) => self.vacated.restore(place, uptime_ms),
            Row::Composite(handle, extents) => self.chunks.restore_composite(handle, extents),
            Row::Tail(handle, length) => self.chunks.restore_tail(handle, length),
            Row::Draft(id, until_ms) => self.objects.keep_draft(id, until_ms),
            Row::Upload(name, upload) => {
                self.objects.add_upload(name, upload, |id| self.tree.size_of(id));
            }
            Row::Part(name, id) => self.objects.restore_part(name, id),
            Row::Removal(number, record) => self.trash.restore_record(number, record),
            Row::RemovedLink(number, link) => self.trash.restore_link(number, link),
            Row::LastPath(id, path) => self.trash.restore_last_path(id, path),
        }
    }
}
