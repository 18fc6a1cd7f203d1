//! The state that a node has in every protocol and role: members, commit index, snapshot and lease
//! promise.

use alloc::format;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_consensus::{Batch, Epoch, Event, Index, Membership, Role, Snapshot, Status, Task};
use synod_engine::{Blob, Corrupt, Instant, NodeId, TaskId, Token};

use crate::{
    Behind, Bounds, Built, Cause, Effects, EntryId, LeaseRules, Members, ReadIds, Snapshotting,
    Timing, Unapplied, Wanted,
};

/// The part of a protocol's configuration that shared handlers need.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// Limits on what the node accepts, sends and keeps.
    pub bounds: Bounds,
    /// A transfer times out after the shortest election timeout, a follower's read after the longest.
    pub timing: Timing,
    /// Time until a voter of higher priority takes over, or `None` for never.
    pub priority_takeover_ms: Option<u64>,
    /// Whether a follower forwards its user's proposals.
    pub forward_proposals: bool,
    /// The safety rules in force.
    pub rules: SharedRules,
}

/// The safety rules that shared handlers check. Each protocol has them as named rules, and all are
/// on in production.
#[derive(Clone, Copy, Debug)]
pub struct SharedRules {
    /// A joint membership needs both majorities.
    pub both_majorities: bool,
    /// A read waits for a majority to confirm the leader.
    pub read_is_confirmed: bool,
    /// A read index applies only to reads that arrived before it was requested.
    pub read_answer_is_fresh: bool,
    /// A forwarded proposal is appended once, however often it arrives.
    pub forwarded_once: bool,
    /// A node keeps its promise to elect no other leader.
    pub lease_is_kept: bool,
    /// The rules for computing a lease.
    pub lease: LeaseRules,
}

/// A node's protocol-independent state, apart from its entries.
#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) settings: Settings,
    /// The memberships in the log. Multi-Paxos lists only those that are chosen.
    pub members: Members,
    /// The newest snapshot that a checkpoint record names.
    pub snapshot: Option<Snapshot>,
    /// The last index that was reported to the user as committed.
    pub commit: Index,
    /// The last index that the state machine has applied.
    pub applied: Index,
    /// Bytes of entries written since the newest snapshot.
    pub fresh_bytes: usize,
    pub(crate) read_ids: ReadIds,
    snapshots: Snapshotting,
    unapplied: Unapplied,
    /// The end of this node's promise to elect no other leader.
    bound_until: Option<Instant>,
    /// The number of tasks started in this run.
    tasks: u64,
}

impl Replica {
    /// Creates the state of a node that has replayed no record.
    pub fn new(settings: &Settings) -> Self {
        Self {
            settings: *settings,
            members: Members::none(settings.rules.both_majorities),
            snapshot: None,
            commit: Index::ZERO,
            applied: Index::ZERO,
            fresh_bytes: 0,
            read_ids: ReadIds::default(),
            snapshots: Snapshotting::new(settings.bounds.snapshots()),
            unapplied: Unapplied::default(),
            bound_until: None,
            tasks: 0,
        }
    }

    /// Checks a checkpoint that keeps `keeps` records, and is replayed after `replayed` records.
    ///
    /// # Errors
    /// [`Corrupt`], if no node can have written the checkpoint there.
    pub fn check_checkpoint(
        members: &Membership,
        keeps: u64,
        replayed: u64,
    ) -> Result<(), Corrupt> {
        if members.is_empty() {
            return Err(Corrupt("a checkpoint has no members".into()));
        }

        // Some of the records may be gone, because a newer checkpoint keeps fewer. But kept records
        // always begin with entries, never with a checkpoint.
        if keeps > 0 && replayed == 0 {
            return Err(Corrupt(format!(
                "the {keeps} records that a checkpoint keeps are missing"
            )));
        }
        Ok(())
    }

    pub fn is_voter(&self) -> bool {
        self.members.quorum().contains(self.settings.node)
    }

    pub fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        self.members.quorum().iter().filter(|node| *node != self.settings.node)
    }

    /// The status of a node whose log ends at `last`, without peers.
    pub fn status(&self, role: Role, leader: Option<NodeId>, epoch: Epoch, last: Index) -> Status {
        Status {
            node: self.settings.node,
            role,
            leader,
            epoch,
            last,
            commit: self.commit,
            applied: self.applied,
            snapshot: self.snapshot_id().index,
            members: self.members.current().clone(),
            members_settled: self.members.since() <= self.commit,
            peers: Vec::new(),
        }
    }

    /// Reports the current membership to the driver.
    pub fn emit_members(&self, effects: &mut dyn Effects) {
        effects.emit_now(Event::Members(self.members.current().clone()));
    }

    /// Reports the membership and the snapshot, at the start of a run or after an installation.
    pub fn emit_restored(&self, effects: &mut dyn Effects) {
        self.emit_members(effects);
        effects.emit_all_now(self.snapshot.map(Event::Install));
    }

    /// Reports committed entries to the state machine. `own` lists the local proposals among them.
    pub fn deliver(&mut self, effects: &mut dyn Effects, batch: Batch, own: Vec<(Index, Token)>) {
        self.unapplied.committed(&batch);

        // The entries are durable on a majority, so the event need not wait for the local disk.
        effects.emit_now(Event::Committed { batch, own });
    }

    /// Records that the state machine has applied everything up to `index`.
    pub fn record_applied(&mut self, index: Index) {
        self.applied = self.applied.max(index.min(self.commit));
        self.unapplied.applied(self.applied);
    }

    /// Whether the state machine is too far behind to be given more.
    pub fn applying_lags(&self) -> bool {
        let entries = self.commit.0.saturating_sub(self.applied.0);
        self.unapplied.lags(&self.settings.bounds, entries)
    }

    /// Starts a task, with an id that is unique within this run.
    pub fn start_task(&mut self, effects: &mut dyn Effects, task: Task) -> TaskId {
        self.tasks += 1;
        let id = TaskId(self.tasks);
        effects.start_task(id, task);
        id
    }

    /// The last entry that the newest snapshot contains.
    pub fn snapshot_id(&self) -> EntryId {
        self.snapshot.map_or_else(EntryId::default, |snapshot| EntryId {
            index: snapshot.index,
            epoch: snapshot.epoch,
        })
    }

    /// Starts a snapshot if `cause` requires one. Returns whether the engine must instead write a
    /// checkpoint that keeps no entries before the newest snapshot.
    pub fn snapshot_for(&mut self, effects: &mut dyn Effects, cause: Cause) -> bool {
        assert!(self.applied <= self.commit, "only committed entries are applied");

        // A snapshot replaces membership entries too, so it must name the members (Raft §7). A
        // joining node knows none before the first such entry.
        let knows_members = !self.members.at(self.applied).is_empty();
        let wanted = self.snapshots.wanted(cause, self.behind(), knows_members);
        if wanted == Wanted::Snapshot {
            let task = self.start_task(effects, Task::Snapshot);
            self.snapshots.begin(task);
        }
        wanted == Wanted::Checkpoint
    }

    /// Handles the end of a snapshot task. Returns its snapshot, if that is the newest.
    pub fn snapshot_ended(&mut self, task: TaskId, built: Option<(Index, Blob)>) -> Option<Built> {
        self.snapshots.ended(task, built, self.behind())
    }

    /// Adopts a snapshot whose last entry is of `epoch`. Returns the bytes of earlier entries that
    /// its checkpoint should keep.
    pub fn adopt_snapshot(&mut self, built: Built, epoch: Epoch) -> usize {
        let Built { index, blob, was_asked } = built;
        assert!(index >= self.snapshot_id().index, "a new snapshot covers the old one");
        self.snapshot = Some(Snapshot { index, epoch, blob });
        self.members.rebase(index, self.members.at(index).clone());

        // Kept entries save a lagging follower from needing the snapshot. The driver asks for a
        // snapshot when disk space is low, and space then matters more.
        if was_asked { 0 } else { self.settings.bounds.keep_log_bytes }
    }

    /// Whether the entries not covered by a snapshot exceed `max_log_bytes`.
    pub(crate) fn is_log_full(&self) -> bool {
        self.snapshots.is_full(self.behind())
    }

    fn behind(&self) -> Behind {
        Behind { snapshot: self.snapshot, applied: self.applied, fresh_bytes: self.fresh_bytes }
    }

    /// Promises to elect no other leader from now on, if leases are used (Raft's thesis §6.4.1).
    /// Returns the duration in ms.
    pub fn promise_lease(&mut self, now: Instant) -> u64 {
        let timing = &self.settings.timing;
        if timing.lease.is_none() {
            return 0;
        }

        // A follower waits this long for a silent leader anyway, so the promise costs little.
        self.bound_until = Some(now + timing.election_timeout_min());
        timing.election_timeout_min_ms
    }

    /// The remaining duration of this node's lease promise.
    pub fn bound_for(&self, now: Instant) -> Duration {
        let left = self.bound_until.map_or(Duration::ZERO, |until| until.since(now));
        if self.settings.rules.lease_is_kept { left } else { Duration::ZERO }
    }

    /// Adds this state to the node's fingerprint, which must not depend on absolute time.
    pub fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        (&self.members, self.snapshot, self.commit, self.applied, self.fresh_bytes).hash(hasher);
        (&self.read_ids, &self.snapshots, &self.unapplied, self.tasks).hash(hasher);
        self.bound_for(now).hash(hasher);
    }
}
