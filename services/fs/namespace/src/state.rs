//! The replicated state, and the one table that dispatches every command.
//!
//! Next: `tree.rs` for a change by path, `ops.rs` for inodes and objects, `leases.rs` for the
//! writes to chunks, and `reads.rs` for queries.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::chunks::{Handle, RequestId, Rules, Version};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::{NodeId, Without};

use crate::composites::Composites;
use crate::disks::Disks;
use crate::handles::HandleRange;
use crate::held::Held;
use crate::inode::{InodeQuery, Lock};
use crate::leases::{Grant, Slot, Stored};
use crate::logged::Logged;
use crate::mounts::Mounts;
use crate::objects::ObjectQuery;
use crate::objects::successors::PrivateNames;
use crate::objects::uploads::Uploads;
use crate::quotas::Quota;
use crate::removals::{EntryClock, Removals};
use crate::sessions::Sessions;
use crate::trash::Trashed;
use crate::tree::{Inode, ROOT};
use crate::update::Details;
use crate::{
    Access, Answer, Change, Command, Done, Duty, Entry, Error, InodeId, Path, Query, Response,
    Server,
};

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
#[derive(Clone)]
pub struct Namespace {
    pub(crate) rules: Without,
    pub(crate) policy: Policy,
    pub(crate) counters: Counters,
    pub(crate) servers: BTreeMap<NodeId, Server>,
    /// Whether a [`Duty::Drain`] was applied. Until then the state behaves as older programs do.
    pub(crate) is_upgraded: bool,
    /// Whether a [`Duty::Extend`] was applied. Until then the tables that it needs stay empty.
    pub(crate) is_extended: bool,
    /// Whether feature level 5 was enabled. Until then the state behaves as older programs do.
    pub(crate) has_objects: bool,
    /// Whether feature level 6 was enabled. Until then the state behaves as older programs do.
    pub(crate) has_level_6: bool,
    /// Present once feature level 8 was enabled. Until then the state behaves as older programs do.
    pub(crate) entry_clock: Option<EntryClock>,
    /// The time at which `arrivals` began.
    pub(crate) level_6_since_ms: u64,
    /// The time at which each inode last got a name or new contents.
    pub(crate) arrivals: OrdMap<InodeId, u64>,
    pub(crate) disks: Disks,
    /// Servers that get no new chunks, and whose chunks move elsewhere.
    pub(crate) draining: BTreeSet<NodeId>,
    pub(crate) inodes: OrdMap<InodeId, Inode>,
    pub(crate) details: OrdMap<InodeId, Details>,
    /// By directory and name, so that moving a directory touches nothing in it.
    pub(crate) entries: OrdMap<(InodeId, Arc<str>), InodeId>,
    /// The entries of each inode that is no directory. Derived from `entries`, like the next five.
    pub(crate) names: OrdSet<(InodeId, InodeId, Arc<str>)>,
    /// The entries that sort differently as keys of objects: by directory, label and inode.
    pub(crate) labels: OrdSet<(InodeId, Arc<str>, InodeId)>,
    /// The entry of each directory that has one.
    pub(crate) parents: OrdMap<InodeId, (InodeId, Arc<str>)>,
    pub(crate) subdirectories: OrdMap<InodeId, u32>,
    /// The directories that are named `.snapshot`.
    pub(crate) snapshot_directories: OrdSet<InodeId>,
    /// The entries of files that have the [name of an upload](crate::working::is_upload_name).
    pub(crate) named_drafts: OrdSet<(InodeId, Arc<str>)>,
    pub(crate) slots: OrdMap<Slot, Handle>,
    /// The slots of truncated files that use only this many bytes of their chunk.
    pub(crate) cuts: OrdMap<Slot, u32>,
    pub(crate) chunks: OrdMap<Handle, Stored>,
    /// The issued handles, by the first of each range. Empty below feature level 7.
    pub(crate) handles: OrdMap<Handle, HandleRange>,
    pub(crate) held: Held,
    pub(crate) logged: Logged,
    pub(crate) composites: Composites,
    /// The chunks that were cut in place, each with the length that its replicas may still have.
    pub(crate) tails: OrdMap<Handle, u32>,
    /// Files without a name that are being written, each with the uptime at which it is freed.
    pub(crate) drafts: OrdMap<InodeId, u64>,
    pub(crate) uploads: Uploads,
    /// By directory. Derived from the attributes and the tree.
    pub(crate) quotas: OrdMap<InodeId, Quota>,
    /// The inodes with a public ACL of S3. Derived from the attributes.
    pub(crate) published: OrdSet<InodeId>,
    pub(crate) private_names: PrivateNames,
    pub(crate) grants: OrdMap<Handle, Grant>,
    /// The grants that are for writing, by their slot.
    pub(crate) writing: OrdMap<Slot, Handle>,
    pub(crate) trash: OrdMap<u64, Trashed>,
    /// The roots of the trees in `trash`, each with the number of its deletion.
    pub(crate) trashed: OrdMap<InodeId, u64>,
    pub(crate) removals: Removals,
    /// Roots of trees that have left the trash and are freed bit by bit.
    pub(crate) freeing: OrdSet<InodeId>,
    pub(crate) sessions: Sessions,
    pub(crate) mounts: Mounts,
    pub(crate) locks: OrdMap<InodeId, Vec<Lock>>,
    /// The memory of the rows beyond their fixed sizes: see `memory`.
    pub(crate) heap_bytes: usize,
    /// The size of the paths in the trash.
    pub(crate) trash_bytes: usize,
    /// Lets inodes share their equal `Access`. It saves memory and has no other effect.
    pub(crate) interned: OrdSet<Arc<Access>>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    /// The epoch of the current leader. Duties of earlier epochs are refused.
    pub(crate) epoch: Epoch,
    /// Leases up to this one were granted under earlier leaders.
    pub(crate) inherited: Version,
    /// The last number given to an inode, chunk, lease or deletion.
    pub(crate) last: u64,
    /// The sum of all ticks.
    pub(crate) uptime_ms: u64,
    /// The time in the entry that is being applied.
    pub(crate) now_ms: u64,
}

impl Default for Namespace {
    fn default() -> Self {
        Self::new(Policy::default())
    }
}

impl Namespace {
    /// An empty file system.
    #[must_use]
    pub fn new(policy: Policy) -> Self {
        Self::with_rules(policy, Without::default())
    }

    /// Like `new`, for simulations and tests that disable safety rules.
    pub fn with_rules(policy: Policy, rules: Without) -> Self {
        let root = Inode::new(None, Arc::new(Access::new("synod", 0o755)), 0);
        Self {
            rules,
            policy,
            counters: Counters { last: ROOT.0, ..Counters::default() },
            servers: BTreeMap::new(),
            is_upgraded: false,
            is_extended: false,
            has_objects: false,
            has_level_6: false,
            entry_clock: None,
            level_6_since_ms: 0,
            arrivals: OrdMap::new(),
            disks: Disks::default(),
            draining: BTreeSet::new(),
            trash_bytes: 0,
            heap_bytes: root.access.heap_bytes(),
            inodes: OrdMap::unit(ROOT, root),
            details: OrdMap::new(),
            entries: OrdMap::new(),
            names: OrdSet::new(),
            labels: OrdSet::new(),
            parents: OrdMap::new(),
            subdirectories: OrdMap::new(),
            snapshot_directories: OrdSet::new(),
            named_drafts: OrdSet::new(),
            slots: OrdMap::new(),
            cuts: OrdMap::new(),
            chunks: OrdMap::new(),
            handles: OrdMap::new(),
            held: Held::default(),
            logged: Logged::default(),
            composites: Composites::default(),
            tails: OrdMap::new(),
            drafts: OrdMap::new(),
            uploads: Uploads::default(),
            quotas: OrdMap::new(),
            published: OrdSet::new(),
            private_names: PrivateNames::default(),
            grants: OrdMap::new(),
            writing: OrdMap::new(),
            trash: OrdMap::new(),
            trashed: OrdMap::new(),
            removals: Removals::default(),
            freeing: OrdSet::new(),
            sessions: Sessions::default(),
            mounts: Mounts::default(),
            locks: OrdMap::new(),
            interned: OrdSet::new(),
        }
    }

    /// The number of files and directories, including those in the trash.
    #[must_use]
    pub fn inode_count(&self) -> usize {
        self.inodes.len()
    }

    /// The number of chunks.
    #[must_use]
    pub fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// Whether the log has shown that every member can read the commands for inodes and disks.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        self.is_extended
    }

    /// Whether a [`Duty::Tick`] could change anything.
    pub(crate) fn has_expiring(&self) -> bool {
        !(self.grants.is_empty()
            && self.trash.is_empty()
            && self.freeing.is_empty()
            && self.mounts.is_empty()
            && self.drafts.is_empty()
            && self.removals.links.is_empty()
            && self.logged.chunks.is_empty())
    }

    /// Whether the log has raised every flag that requests need.
    #[must_use]
    pub fn has_all_flags(&self) -> bool {
        self.is_upgraded && self.is_extended && self.has_level_6 && self.has_level_7()
    }

    /// Whether the log has raised the one flag that waits for the end of an upgrade from 0.1.5.
    #[must_use]
    pub fn has_level_8(&self) -> bool {
        self.entry_clock.is_some()
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.counters.last += 1;
        self.counters.last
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

    fn change(&mut self, path: &Path, change: Change) -> Response {
        let target = match &change {
            Change::Rename { to, .. } | Change::Snapshot(to) => Some(to),
            Change::Purge | Change::Set(_) => None,
            _ => Some(path),
        };

        // A mount may have buffered changes in a directory that it has reserved. The reservation is
        // recalled, and the command waits until the mount has released it.
        if let Some(target) = target.filter(|_| !self.mounts.reserved.is_empty())
            && self.recall(&self.touched_by(target), None)
        {
            return Ok(Done::Reserved);
        }

        if let Err(error) = self.check_change(path, &change) {
            return Ok(Done::Inode(Err(error)));
        }
        let changed = match change {
            Change::MakeDirectory(access) => self.make_directory(path, access),
            Change::Create { access, layout, replace } => {
                self.create(path, access, layout, replace)
            }
            Change::Rename { to, replace } => self.rename(path, &to, replace),
            Change::Delete { recursive } => self.delete(path, recursive),
            Change::Undelete => self.undelete(path),
            Change::Purge => self.purge(path),
            Change::Snapshot(to) => self.snapshot(path, &to),
            Change::Set(attributes) => self.set(path, attributes),
        };
        changed.map(Done::Changed)
    }

    fn apply_duty(&mut self, epoch: Epoch, duty: Duty) -> Response {
        // A duty rests on what its leader has observed. A deposed leader's observations are
        // outdated.
        if epoch < self.counters.epoch {
            return Err(Error::Superseded);
        }
        match duty {
            Duty::Begin => {
                self.counters.epoch = epoch;
                self.counters.inherited = Version(self.counters.last);
            }
            Duty::Register(id, server) => {
                // Chains of one server will not do once the cluster has grown.
                if self.servers.insert(id, server).is_some_and(|before| before.is_alone) {
                    self.revoke_all();
                }
            }
            Duty::Repair(handle, chain) => return self.repair(handle, chain),
            Duty::Tick { elapsed_ms, trash_ms } => {
                self.counters.uptime_ms += elapsed_ms;
                self.expire_leases();
                self.expire_mounts();
                self.expire_drafts();
                self.expire_trash(trash_ms);
            }
            Duty::Drain(servers) => self.set_draining(servers),
            Duty::Forget(server) => self.forget(server),
            Duty::Extend => self.is_extended = true,
            Duty::Disk(duty) => self.apply_disk_duty(duty),
        }
        Ok(Done::Noted)
    }
}

impl StateMachine for Namespace {
    type Response = Response;
    type Query = Query;
    type Answer = Result<Answer, Error>;
    type Frozen = Self;

    fn apply(&mut self, _: Index, entry: &[u8]) -> Response {
        let (Entry { now_ms, command }, session) = Entry::decode(entry).ok_or(Error::Malformed)?;
        self.set_time(now_ms);

        // Another client may hold the locks of an ended session by now. An earlier attempt at this
        // command may have arrived in time, and its client must learn that.
        let has_ended = session.is_some_and(|id| !self.mounts.sessions.contains_key(&id));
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
                    self.mounts.leases.insert((session, lease.handle));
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
        self.used_bytes()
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
