//! The replicated state, and the one table that dispatches every command.
//!
//! [`Namespace`] composes the types of `tables`, and its methods are the operations that span several.
//!
//! Next: `paths.rs` for a change by path, `ops.rs` for inodes and objects, `writes.rs` for the
//! writes to chunks, and `reads.rs` for queries.

use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::{NodeId, SmallSet, Without};

use crate::chunks::{Handle, RequestId, Rules, Stamp};
use crate::disks::DiskCommand;
use crate::features::Feature;
use crate::inode::{InodeQuery, SessionId};
use crate::objects::ObjectQuery;
use crate::quotas::Limits;
use crate::tables::{
    Chunks, Context, Leases, Locks, Mounts, Objects, Reservations, Servers, Sessions, Trash, Tree,
    Vacated,
};
use crate::{Answer, Command, Done, Duty, Entry, Error, InodeId, Query, Response};

/// The settings that a node applies while it leads. Only the leader's duties read them, so nodes
/// may differ.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Time without a heartbeat after which a chunk server is down, and its chunks are copied
    /// elsewhere.
    pub silence_ms: u64,
    /// Each chunk server's bandwidth limit for repair and rebalancing.
    pub repair_bytes_per_s: u64,
    /// Retention time of the trash, counted only while the cluster runs.
    pub trash_ms: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self { silence_ms: 10_000, repair_bytes_per_s: 64 << 20, trash_ms: 86_400_000 }
    }
}

/// The master's state. A clone shares all of its large tables.
#[derive(Clone, Default)]
pub struct Namespace {
    rules: Without,
    pub(crate) policy: Policy,
    pub(crate) context: Context,
    pub(crate) tree: Tree,
    pub(crate) chunks: Chunks,
    pub(crate) leases: Leases,
    pub(crate) trash: Trash,
    pub(crate) objects: Objects,
    pub(crate) vacated: Vacated,
    pub(crate) servers: Servers,
    pub(crate) sessions: Sessions,
    pub(crate) mounts: Mounts,
    pub(crate) reservations: Reservations,
    pub(crate) locks: Locks,
}

impl Namespace {
    /// An empty file system.
    pub fn new(policy: Policy) -> Self {
        Self { policy, ..Self::default() }
    }

    /// Like `new`, for simulations and tests that disable safety rules.
    pub fn with_rules(policy: Policy, rules: Without) -> Self {
        Self { rules, locks: Locks::with_rules(rules), ..Self::new(policy) }
    }

    pub(crate) fn rules(&self) -> Without {
        self.rules
    }

    pub(crate) fn limits(&self) -> Limits<'_> {
        Limits::new(&self.tree, &self.objects, &self.context)
    }

    /// Checks the invariants of each table, and the references between them. This reads the whole
    /// state, so it is for tests and simulations.
    pub fn assert_invariants(&self) {
        self.context.assert_invariants();
        self.tree.assert_invariants(&self.context);
        self.chunks.assert_invariants();
        self.leases.assert_invariants(&self.context);
        self.trash.assert_invariants();
        self.objects.assert_invariants();
        self.vacated.assert_invariants();
        self.servers.assert_invariants();
        self.sessions.assert_invariants();
        self.mounts.assert_invariants(self.context.uptime_ms());
        self.reservations.assert_invariants();
        self.locks.assert_invariants();

        // Slots and leases belong to files, and a repair to a chunk.
        let is_file = |id| !self.tree[id].is_directory();
        assert!(self.chunks.slots_from(InodeId(0)).all(|((file, _), _)| is_file(*file)));
        for (handle, grant) in self.leases.iter() {
            assert!(grant.slot.map_or(self.chunks.contains(*handle), |(file, _)| is_file(file)));
        }

        // Drafts and deleted inodes exist, and have no name.
        let nameless =
            self.trash.iter().map(|(_, trashed)| trashed.root).chain(self.trash.freeing());
        let files = self.trash.orphans().chain(self.objects.drafts()).map(|(id, _)| *id);
        for id in nameless.chain(files) {
            assert!(self.tree.contains(id) && self.tree.parent(id).is_none());
            assert!(self.tree.directories_of(id).next().is_none());
        }

        // Locks and delegations end with their file and with their session.
        let locks = self
            .locks
            .iter()
            .flat_map(|(file, all)| all.iter().map(move |lock| (file, lock.session)));
        let delegations =
            self.locks.delegations().map(|(file, delegation)| (file, delegation.session));
        for (file, session) in locks.chain(delegations) {
            assert!(self.tree.contains(*file) && self.mounts.contains(session));
        }
    }

    /// Applies a client's request, unless that has been done.
    fn once(&mut self, id: RequestId, apply: impl FnOnce(&mut Self) -> Response) -> Response {
        self.sessions.recall(id).unwrap_or_else(|| {
            let response = apply(self);
            // A request that met a reservation has not been applied, and is proposed again.
            // Refusals are remembered too, so that a late duplicate cannot succeed.
            if response != Ok(Done::Reserved) {
                self.sessions.remember(id, response.clone());
            }
            response
        })
    }

    fn apply_duty(&mut self, epoch: Epoch, duty: Duty) -> Response {
        // A duty rests on what its leader has observed. A deposed leader's observations are
        // outdated.
        if epoch < self.context.epoch() {
            return Err(Error::Superseded);
        }
        match duty {
            Duty::Begin => self.context.begin_epoch(epoch),
            Duty::Register(id, server) => {
                // Chains of one server will not do once the cluster has grown.
                if self.servers.register(id, server) {
                    self.leases.revoke_all();
                }
            }
            Duty::Repair(handle, chain) => return self.repair(handle, chain),
            Duty::Tick { elapsed_ms, trash_ms } => self.tick(elapsed_ms, trash_ms),
            Duty::Drain(servers) => self.set_draining(servers),
            Duty::Forget(server) => self.forget(server),
            Duty::Extend => self.context.enable(Feature::Inodes),
            Duty::Disk(duty) => self.servers.apply_disk_duty(duty),
        }
        Ok(Done::Noted)
    }

    /// Whether a [`Duty::Tick`] could change anything.
    pub(crate) fn has_expiring(&self) -> bool {
        !(self.leases.is_empty()
            && self.trash.is_empty()
            && self.mounts.is_empty()
            && self.reservations.is_empty()
            && self.locks.recalls().next().is_none()
            && self.objects.drafts().next().is_none()
            && self.chunks.logged().bytes() == 0)
    }

    fn tick(&mut self, elapsed_ms: u64, trash_ms: u64) {
        self.context.tick(elapsed_ms);
        let uptime_ms = self.context.uptime_ms();

        self.leases.expire(uptime_ms);
        for id in self.mounts.expired(uptime_ms) {
            self.end_session(id);
        }
        self.leases.forget_ended();
        self.reservations.expire(uptime_ms);
        self.locks.expire_recalls(uptime_ms);
        self.vacated.expire(uptime_ms);

        // These come after the sessions, because the files of an ended one are no longer open.
        self.free_closed_orphans();
        for id in self.objects.expired_drafts(uptime_ms) {
            self.discard_draft(id);
        }
        self.expire_trash(trash_ms);
    }

    pub(crate) fn end_session(&mut self, id: SessionId) {
        if !self.mounts.end(id) {
            return;
        }
        self.locks.end_session(id);

        // A write to a chunk server names its lease, and no session. Without the lease it cannot be
        // committed, wherever it is by now. Other writers of these chunks ask for a new lease.
        for handle in self.leases.take_given(id) {
            if self.rules.leases_end_with_session() {
                self.leases.revoke(handle);
            }
        }
    }

    fn set_draining(&mut self, draining: SmallSet<NodeId>) {
        self.context.enable(Feature::Draining);
        if *self.servers.draining() != draining {
            // A chain may contain a server that drains now, or be short because one was draining.
            self.leases.revoke_all();
            self.servers.set_draining(draining);
        }
    }

    /// Drops a server from the list, unless it holds a chunk.
    fn forget(&mut self, server: NodeId) {
        if self.load(server).chunks == 0 && self.leases.through(server, ..).next().is_none() {
            self.servers.forget(server);
        }
    }

    /// Makes `server` a holder of each chunk of which it has the current state.
    fn adopt(&mut self, server: NodeId, replicas: Vec<(Handle, Stamp)>) -> Response {
        if !self.context.has(Feature::Draining) || !self.has_server(server) {
            return Err(Error::NotFound);
        }
        for (handle, stamp) in replicas {
            if let Some(chunk) = self.chunks.get(handle)
                && !self.chunks.is_indirect(handle)
                && chunk.stamp == stamp
                && !chunk.holders.contains(&server)
            {
                let holders: Vec<_> = chunk.holders.iter().copied().chain([server]).collect();
                self.chunks
                    .set_holders(handle, holders, &mut |removed| self.leases.revoke(removed));
            }
        }
        Ok(Done::Noted)
    }

    fn apply_disk_command(&mut self, command: DiskCommand) -> Response {
        if !self.context.has(Feature::Inodes) {
            return Err(Error::Malformed);
        }
        match command {
            DiskCommand::Add => self.servers.add_disk(),
            DiskCommand::Set(ids, state) => self.servers.set_disks(&ids, state),
            DiskCommand::SkipHandles(random) => {
                self.context.enable(Feature::Staging);
                self.chunks.skip_handles(random, &self.context);
                return Ok(Done::Noted);
            }
            DiskCommand::Mount(id, mount) => self.servers.mount_disk(id, mount),
            DiskCommand::Abandon(_) => Err(Error::Malformed),
        }
        .map(Done::Disk)
    }
}

impl StateMachine for Namespace {
    type Response = Response;
    type Query = Query;
    type Answer = Result<Answer, Error>;
    type Frozen = Self;

    fn apply(&mut self, _: Index, entry: &[u8]) -> Response {
        let (Entry { now_ms, command }, session) = Entry::decode(entry).ok_or(Error::Malformed)?;
        self.context.set_time(now_ms);

        // Another client may hold the locks of an ended session by now. An earlier attempt at this
        // command may have arrived in time, and its client must learn that.
        let has_ended = session.is_some_and(|id| !self.mounts.contains(id));
        if has_ended && self.rules.ended_session_is_refused() {
            return self.earlier_response(&command).unwrap_or(Ok(Done::SessionEnded));
        }

        match command {
            Command::Change(id, path, change) => self.once(id, |state| state.change(&path, change)),
            Command::Lease(request) => {
                // A lease is not remembered, since one write may need several. The id is that of
                // the write: if it was committed, the client gets its result instead of a lease.
                let done =
                    self.sessions.recall(request.id).unwrap_or_else(|| self.lease(&request))?;
                if let (Some(session), Done::Leased(_, lease)) = (session, &done) {
                    self.leases.give(session, lease.handle);
                }
                Ok(done)
            }
            Command::Commit(commit) => self.commit(&commit),
            Command::Duty(epoch, duty) => self.apply_duty(epoch, duty),
            Command::Adopt(server, replicas) => self.adopt(server, replicas),
            Command::Inode(id, reservation, op) => {
                self.once(id, |state| Ok(state.apply_op(reservation, op)))
            }
            Command::Disk(id, command) => self.once(id, |state| state.apply_disk_command(command)),
            // `Entry::decode` has removed the only one that is allowed.
            Command::InSession(..) => Err(Error::Malformed),
        }
    }

    fn is_brief_query(&self, query: &Query) -> bool {
        match query {
            Query::Inode(InodeQuery::Object(query)) => {
                matches!(
                    **query,
                    ObjectQuery::Bucket(_) | ObjectQuery::Get(..) | ObjectQuery::Admits(..)
                )
            }
            Query::Inode(query) => {
                !matches!(query, InodeQuery::Entries(..) | InodeQuery::Quotas(_))
            }
            query => matches!(query, Query::Status(_) | Query::Servers | Query::Roster(_)),
        }
    }

    fn read(&self, query: &Query) -> Self::Answer {
        self.answer(query)
    }

    fn memory_bytes(&self) -> usize {
        self.tree.memory_bytes()
            + self.chunks.memory_bytes()
            + self.leases.memory_bytes()
            + self.trash.memory_bytes()
            + self.objects.memory_bytes()
            + self.vacated.memory_bytes()
            + self.mounts.memory_bytes()
            + self.locks.memory_bytes()
    }

    fn growth_bytes(&self, entry: &[u8]) -> usize {
        Entry::decode(entry).map_or(0, |(entry, _)| self.growth_of(&entry.command))
    }

    fn uses_disk_reserve(entry: &[u8]) -> bool {
        Entry::decode(entry).is_some_and(|(entry, _)| entry.command.uses_disk_reserve())
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        frozen.checkpoint()
    }

    fn restore(&self, pieces: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Self::with_rules(self.policy, self.rules).read_checkpoint(pieces)
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }
}
