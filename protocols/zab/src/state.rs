//! State shared by all roles: the durable state in memory, and the commit and applied indices.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_consensus::{Batch, Epoch, Event, Index, Membership, Snapshot};
use synod_engine::{Corrupt, NodeId, TaskId, Token};
use synod_log::{
    Backoff, Behind, EntryId, Log, Members, ReadIds, Snapshotting, Unapplied, Written,
};
use synod_quorum::{Quorum, Voters};

use crate::message::{MAX_RUNS, Summary};
use crate::record::{Checkpoint, Epochs, Record};
use crate::{Config, Rules, Zab, Zxid};

pub(crate) type Context<'a, R> = synod_engine::Context<'a, Zab<R>>;

/// The state of a node apart from its role.
#[derive(Clone, Debug)]
pub(crate) struct State<R> {
    pub(crate) config: Config<R>,
    pub(crate) epochs: Epochs,
    pub(crate) members: Members,
    pub(crate) log: Log,
    /// The newest snapshot that a checkpoint record names.
    pub(crate) snapshot: Option<Snapshot>,
    /// The index just before the first entry of the snapshot's last epoch.
    pub(crate) snapshot_began: Index,
    /// The newest accepted epoch that any member has reported during this run.
    pub(crate) highest_seen: Epoch,
    pub(crate) backoff: Backoff,
    pub(crate) commit: Index,
    /// The commit index known from before a restart. Used once, at the start.
    recalled: Index,
    pub(crate) applied: Index,
    /// Bytes of entries written since the newest snapshot.
    pub(crate) fresh_bytes: usize,
    pub(crate) written: Written,
    pub(crate) snapshots: Snapshotting,
    /// Generates the ids of this node's read-index requests.
    pub(crate) read_ids: ReadIds,
    unapplied: Unapplied,
    tasks: u64,
}

impl<R: Rules> State<R> {
    pub(crate) fn new(config: Config<R>) -> Self {
        let both = config.rules.both_majorities();
        let written = Written::new(config.bounds.stretch_bytes());
        let snapshots = Snapshotting::new(config.bounds.snapshots());
        Self {
            config,
            epochs: Epochs::default(),
            members: Members::none(both),
            log: Log::default(),
            snapshot: None,
            snapshot_began: Index::ZERO,
            highest_seen: Epoch::default(),
            backoff: Backoff::default(),
            commit: Index::ZERO,
            recalled: Index::ZERO,
            applied: Index::ZERO,
            fresh_bytes: 0,
            written,
            snapshots,
            read_ids: ReadIds::default(),
            unapplied: Unapplied::default(),
            tasks: 0,
        }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.config.part.node
    }

    /// The newest accepted epoch.
    pub(crate) fn epoch(&self) -> Epoch {
        self.epochs.accepted
    }

    pub(crate) fn rules(&self) -> R {
        self.config.rules
    }

    /// Whether this node has never written a record.
    pub(crate) fn has_no_record(&self) -> bool {
        self.written.is_empty()
    }

    /// The time that a quorum has to accept a new epoch.
    pub(crate) fn discovery_limit(&self) -> Duration {
        self.config.init_limit() * self.backoff.factor()
    }

    /// This node gave up on `epoch` before it was established. A new epoch is chosen only with a quorum in reach, so
    /// the attempt counts as too slow.
    pub(crate) fn gave_up_on(&mut self, epoch: Epoch) {
        self.backoff.timed_out(epoch);
        self.backoff.answered(epoch, epoch);
    }

    /// The quorum of the current membership.
    pub(crate) fn quorum(&self) -> &Quorum {
        self.members.quorum()
    }

    /// Whether this node votes.
    pub(crate) fn is_voter(&self) -> bool {
        self.quorum().contains(self.me())
    }

    /// The voters of an election, as known to this node: those of the newest membership. A removed
    /// node uses the previous membership until its removal is committed, because it may be the only
    /// node with that entry, and so the only electable one. A node that returned as another
    /// incarnation has no vote.
    pub(crate) fn electorate(&self) -> Quorum {
        let me = self.me();
        let mut possible = self.members.possible(self.commit);
        let votes = |members: &&Arc<Membership>| {
            members.quorum().contains(me)
                && members
                    .member(me)
                    .is_some_and(|member| self.config.part.is_this_incarnation(member))
        };
        if let Some(members) = possible.find(votes) {
            return members.quorum();
        }
        let others = |voters: &Voters| voters.iter().filter(|node| *node != me).collect();
        let (incoming, outgoing) = (self.quorum().incoming(), self.quorum().outgoing());
        if self.quorum().is_joint() {
            Quorum::joint(others(incoming), others(outgoing))
        } else {
            Quorum::of(others(incoming))
        }
    }

    /// The last entry that the newest snapshot contains.
    pub(crate) fn snapshot_id(&self) -> EntryId {
        self.snapshot.map_or_else(EntryId::default, |snapshot| EntryId {
            index: snapshot.index,
            epoch: snapshot.epoch,
        })
    }

    /// The log's progress since the newest snapshot.
    pub(crate) fn behind(&self) -> Behind {
        let Self { snapshot, applied, fresh_bytes, .. } = *self;
        Behind { snapshot, applied, fresh_bytes }
    }

    /// The entry at `index`, if the history reaches it and its epoch is known.
    pub(crate) fn entry_at(&self, index: Index) -> Option<EntryId> {
        self.log.epoch_at(index).map(|epoch| EntryId { epoch, index })
    }

    /// The index just before the first entry of `entry`'s epoch. `entry` must be the snapshot's
    /// last entry or a later one. An epoch later than the snapshot's begins after the snapshot.
    pub(crate) fn began(&self, entry: EntryId) -> Index {
        if entry.epoch == self.epochs.current {
            self.epochs.began
        } else if self.snapshot.is_some_and(|snapshot| snapshot.epoch == entry.epoch) {
            self.snapshot_began
        } else {
            let first = self.log.first_of_epoch_at(entry.index).unwrap_or(entry);
            first.index.previous().unwrap_or_default()
        }
    }

    /// The ZooKeeper zxid of an entry.
    pub(crate) fn zxid(&self, entry: EntryId) -> Zxid {
        let counter = entry.index.0.saturating_sub(self.began(entry).0);
        let half = |whole: u64| u32::try_from(whole).unwrap_or(u32::MAX);
        Zxid::new(half(entry.epoch.0), half(counter))
    }

    /// Summarizes the history for a leader.
    pub(crate) fn summary(&self) -> Summary {
        let (mut runs, base) = (Vec::new(), self.log.base());
        let mut end = self.log.last();
        while end.index > base.index && runs.len() < MAX_RUNS {
            runs.push(end);
            let first = self.log.first_of_epoch_at(end.index).unwrap_or(end);
            let before = first.index.previous().and_then(|index| self.entry_at(index));
            end = before.unwrap_or(base);
        }
        Summary { current: self.epochs.current, runs, base }
    }

    /// Applies a record persisted before a restart. The first record may be one that a checkpoint
    /// kept. The log before it is then unknown until that checkpoint is replayed.
    pub(crate) fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match record {
            Record::Epochs(epochs) => {
                self.written.other();
                self.replay_epochs(epochs)
            }
            Record::Entries(batch) => self.replay_entries(batch),
            Record::Truncated(last) => {
                if last < self.log.base().index || last > self.log.last().index {
                    return Err(Corrupt(format!(
                        "a truncation after {last} is outside the log {}",
                        self.log
                    )));
                }
                self.cut(last);
                Ok(())
            }
            Record::Checkpoint(checkpoint) => self.replay_checkpoint(checkpoint),
        }
    }

    /// Replays the accepted and current epochs, which never decrease.
    fn replay_epochs(&mut self, epochs: Epochs) -> Result<(), Corrupt> {
        let falls = epochs.accepted < self.epochs.accepted || epochs.current < self.epochs.current;
        if falls || epochs.current > epochs.accepted {
            return Err(Corrupt(format!("{epochs} after {}", self.epochs)));
        }
        self.epochs = epochs;
        Ok(())
    }

    /// Replays entries. The log has no gaps, and its epochs never decrease.
    fn replay_entries(&mut self, batch: Batch) -> Result<(), Corrupt> {
        let is_first = self.written.is_empty();
        self.members.replaced_by(&batch);
        self.written.entries(&batch);
        self.fresh_bytes += batch.size_bytes();
        self.log.replay(batch, is_first)
    }

    fn replay_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Corrupt> {
        let Checkpoint { epochs, members, snapshot, began, keeps } = checkpoint;
        if members.is_empty() {
            return Err(Corrupt("a checkpoint has no members".into()));
        }
        if keeps > 0 && self.written.is_empty() {
            return Err(Corrupt(format!(
                "the {keeps} records that a checkpoint keeps are missing"
            )));
        }
        self.replay_epochs(epochs)?;
        self.written.other();
        (self.snapshot, self.snapshot_began) = (snapshot, began);
        let id = self.snapshot_id();
        (self.commit, self.applied) = (id.index, id.index);
        self.members.rebase(id.index, members);
        if keeps == 0 {
            self.written.clear();
            self.log = Log::after(id);
            self.members.truncate(id.index.next());
        } else if self.log.base().index <= id.index {
            self.log.settle_base(id);
        }
        self.fresh_bytes = self.written.bytes_beyond(id.index);
        self.evict(id.index);
        Ok(())
    }

    /// Makes a record durable.
    pub(crate) fn persist(&mut self, context: &mut Context<'_, R>, record: Record) {
        match &record {
            Record::Epochs(_) | Record::Checkpoint(_) => self.written.other(),
            Record::Entries(batch) => self.written.entries(batch),
            Record::Truncated(_) => {}
        }
        context.persist(record);
    }

    /// Accepts `epoch` from `leader`.
    pub(crate) fn accept(&mut self, context: &mut Context<'_, R>, epoch: Epoch, leader: NodeId) {
        assert!(epoch > self.epochs.accepted, "a node accepts only a later epoch");
        (self.epochs.accepted, self.epochs.leader) = (epoch, Some(leader));
        if self.rules().accepted_epoch_is_durable() {
            self.persist(context, Record::Epochs(self.epochs));
        }
    }

    /// Makes the accepted epoch the current one, once its leader's history is adopted. That
    /// leader's own entries follow `began`.
    pub(crate) fn enter(&mut self, context: &mut Context<'_, R>, began: Index) {
        let epochs = Epochs { current: self.epochs.accepted, began, ..self.epochs };
        if self.epochs != epochs {
            self.epochs = epochs;
            self.persist(context, Record::Epochs(epochs));
        }
    }

    /// Writes a batch to the log, replacing the entries from its first index on. A membership in
    /// the batch takes effect at once, and a replaced one is reverted.
    pub(crate) fn store(&mut self, context: &mut Context<'_, R>, batch: Batch) {
        let committed = self.commit.min(self.log.last().index);
        assert!(batch.first() > committed, "committed entries are never replaced");
        self.log.truncate(batch.first());
        let changed = self.members.replaced_by(&batch);
        self.fresh_bytes += batch.size_bytes();
        self.log.append(batch.clone());
        self.persist(context, Record::Entries(batch));
        if changed {
            self.emit_members(context);
        }
    }

    /// Durably truncates the log after `last`.
    pub(crate) fn truncate(&mut self, context: &mut Context<'_, R>, last: Index) {
        assert!(last >= self.commit, "committed entries are never truncated");
        if last >= self.log.last().index {
            return;
        }
        if self.cut(last) {
            self.emit_members(context);
        }
        self.persist(context, Record::Truncated(last));
    }

    /// Removes the entries after `last`. Returns whether the current membership changed.
    fn cut(&mut self, last: Index) -> bool {
        self.log.truncate(last.next());
        self.written.truncated(last);
        self.members.truncate(last.next())
    }

    /// Founds the group with these members.
    pub(crate) fn found(&mut self, context: &mut Context<'_, R>, members: Arc<Membership>) {
        self.members.rebase(Index::ZERO, members);
        self.write_checkpoint(context);
        self.emit_members(context);
    }

    /// Reports the current membership to the driver.
    pub(crate) fn emit_members(&self, context: &mut Context<'_, R>) {
        context.emit_now(Event::Members(self.members.current().clone()));
    }

    /// Advances the commit index to `to` and reports the entries to the state machine. `own`
    /// returns the tokens of local proposals up to a given index.
    pub(crate) fn commit_to(
        &mut self,
        context: &mut Context<'_, R>,
        to: Index,
        mut own: impl FnMut(Index) -> Vec<(Index, Token)>,
    ) {
        if to <= self.commit {
            return;
        }
        assert!(to <= self.log.last().index, "only entries of the log are committed");
        for batch in self.log.range(self.commit.next(), to) {
            let own = own(batch.last());
            self.unapplied.committed(&batch);
            context.emit_now(Event::Committed { batch, own });
        }
        self.commit = to;
    }

    /// Records that entries up to `committed` were known to be committed before the restart.
    pub(crate) fn recall(&mut self, committed: Index) {
        self.recalled = committed.min(self.log.last().index);
    }

    /// Reports the entries known to be committed before the restart to the state machine.
    pub(crate) fn commit_recalled(&mut self, context: &mut Context<'_, R>) {
        let recalled = core::mem::take(&mut self.recalled);
        self.commit_to(context, recalled, |_| Vec::new());
    }

    /// Whether the state machine is too far behind to be given more.
    pub(crate) fn applying_lags(&self) -> bool {
        let entries = self.commit.0.saturating_sub(self.applied.0);
        self.unapplied.lags(&self.config.bounds, entries)
    }

    /// Records that the state machine has applied everything up to `index`.
    pub(crate) fn applied(&mut self, index: Index) {
        self.applied = self.applied.max(index.min(self.commit));
        self.unapplied.applied(self.applied);
    }

    /// Evicts applied entries up to `to` while the cache exceeds its limit.
    pub(crate) fn evict(&mut self, to: Index) {
        assert!(to <= self.commit, "only committed entries are evicted from memory");
        self.log.evict(to, self.config.bounds.max_cached_log_bytes);
    }

    /// Returns a task id that is unique within this run.
    pub(crate) fn new_task(&mut self) -> TaskId {
        self.tasks += 1;
        TaskId(self.tasks)
    }

    pub(crate) fn fingerprint<H: core::hash::Hasher>(&self, hasher: &mut H) {
        use core::hash::Hash;
        let Self { config: _, epochs, members, log, snapshot, commit, applied, .. } = self;
        (epochs, members, log, snapshot, commit, applied, self.snapshot_began).hash(hasher);
        (self.highest_seen, &self.backoff).hash(hasher);
        let Self { fresh_bytes, written, snapshots, unapplied, tasks, read_ids, .. } = self;
        (fresh_bytes, written, snapshots, unapplied, tasks, read_ids).hash(hasher);
    }
}
