//! The replicated state, and the one table that dispatches every command.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use synod_chunks::{Handle, Rules, Version};
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::{NodeId, Sound};

use crate::leases::{Grant, Slot, Stored};
use crate::sessions::Sessions;
use crate::trash::Trashed;
use crate::tree::{Inode, ROOT};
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
    /// Cluster-wide bandwidth limit for repair and rebalancing.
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
pub struct Namespace<R = Sound> {
    pub(crate) rules: R,
    pub(crate) policy: Policy,
    pub(crate) counters: Counters,
    pub(crate) servers: BTreeMap<NodeId, Server>,
    /// Whether a [`Duty::Drain`] was applied. Until then the state behaves as older programs do.
    pub(crate) is_upgraded: bool,
    /// Servers that get no new chunks, and whose chunks move elsewhere.
    pub(crate) draining: BTreeSet<NodeId>,
    pub(crate) inodes: OrdMap<InodeId, Inode>,
    /// By directory and name, so that moving a directory touches nothing in it.
    pub(crate) entries: OrdMap<(InodeId, Arc<str>), InodeId>,
    pub(crate) slots: OrdMap<Slot, Handle>,
    pub(crate) chunks: OrdMap<Handle, Stored>,
    pub(crate) grants: OrdMap<Handle, Grant>,
    /// The grants that are for writing, by their slot.
    pub(crate) writing: OrdMap<Slot, Handle>,
    pub(crate) trash: OrdMap<u64, Trashed>,
    /// Roots of trees that have left the trash and are freed bit by bit.
    pub(crate) freeing: OrdSet<InodeId>,
    pub(crate) sessions: Sessions,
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
        Self::new(Policy::default(), Sound)
    }
}

impl<R: Rules> Namespace<R> {
    /// An empty file system.
    #[must_use]
    pub fn new(policy: Policy, rules: R) -> Self {
        let root = Inode::new(None, Arc::new(Access::new("synod", 0o755)), 0);
        Self {
            rules,
            policy,
            counters: Counters { last: ROOT.0, ..Counters::default() },
            servers: BTreeMap::new(),
            is_upgraded: false,
            draining: BTreeSet::new(),
            inodes: OrdMap::unit(ROOT, root),
            entries: OrdMap::new(),
            slots: OrdMap::new(),
            chunks: OrdMap::new(),
            grants: OrdMap::new(),
            writing: OrdMap::new(),
            trash: OrdMap::new(),
            freeing: OrdSet::new(),
            sessions: Sessions::default(),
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

    pub(crate) fn next_number(&mut self) -> u64 {
        self.counters.last += 1;
        self.counters.last
    }

    fn change(&mut self, path: &Path, change: Change) -> Result<InodeId, Error> {
        match change {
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
        }
    }

    fn apply_duty(&mut self, epoch: Epoch, duty: Duty) -> Response {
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
                self.expire_trash(trash_ms);
            }
            Duty::Drain(servers) => self.set_draining(servers),
            Duty::Forget(server) => self.forget(server),
        }
        Ok(Done::Noted)
    }
}

impl<R: Rules> StateMachine for Namespace<R> {
    type Response = Response;
    type Query = Query;
    type Answer = Result<Answer, Error>;
    type Frozen = Self;

    fn apply(&mut self, _: Index, entry: &[u8]) -> Response {
        let Entry { now_ms, command } = synod_codec::decode(entry).map_err(|_| Error::Malformed)?;
        self.counters.now_ms = now_ms;
        match command {
            Command::Change(id, path, change) => self.sessions.recall(id).unwrap_or_else(|| {
                let response = self.change(&path, change).map(Done::Changed);
                self.sessions.remember(id, response.clone());
                response
            }),
            Command::Lease(request) => {
                self.sessions.recall(request.id).unwrap_or_else(|| self.lease(&request))
            }
            Command::Commit(commit) => self.commit(&commit),
            Command::Duty(epoch, duty) => self.apply_duty(epoch, duty),
            Command::Adopt(server, replicas) => self.adopt(server, replicas),
        }
    }

    fn is_brief_query(&self, query: &Query) -> bool {
        matches!(query, Query::Status(_) | Query::Servers | Query::Roster(_))
    }

    fn read(&self, query: &Query) -> Self::Answer {
        self.answer(query)
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        frozen.checkpoint()
    }

    fn restore(&self, pieces: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Self::new(self.policy, self.rules).load(pieces)
    }
}
