//! State shared by all roles: the durable state in memory, and the commit and applied indices.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use synod_consensus::{Batch, Event, Index, Member, Snapshot};
use synod_engine::{Corrupt, Instant, NodeId, Random, TaskId, Token};
use synod_log::{
    Backoff, Behind, EntryId, Log, Members, ReadIds, Snapshotting, Unapplied, Written,
};
use synod_quorum::Quorum;

use crate::record::{Checkpoint, HardState, Record};
use crate::{Config, Raft, Rules, Term};

pub(crate) type Context<'a, R> = synod_engine::Context<'a, Raft<R>>;

/// The state of a node apart from its role.
#[derive(Clone, Debug)]
pub(crate) struct State<R> {
    pub(crate) config: Config<R>,
    pub(crate) hard: HardState,
    pub(crate) members: Members,
    pub(crate) log: Log,
    /// The newest snapshot that a checkpoint record names.
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) commit: Index,
    /// The commit index known from before a restart. Used once, at the start.
    recalled: Index,
    pub(crate) applied: Index,
    /// Bytes of entries written since the newest snapshot.
    pub(crate) fresh_bytes: usize,
    pub(crate) written: Written,
    pub(crate) snapshots: Snapshotting,
    /// The end of this node's promise not to vote (thesis §6.4.1).
    bound_until: Option<Instant>,
    pub(crate) backoff: Backoff,
    /// The names of its questions to a leader.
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
            hard: HardState::default(),
            members: Members::none(both),
            log: Log::default(),
            snapshot: None,
            commit: Index::ZERO,
            recalled: Index::ZERO,
            applied: Index::ZERO,
            fresh_bytes: 0,
            written,
            snapshots,
            bound_until: None,
            backoff: Backoff::default(),
            read_ids: ReadIds::default(),
            unapplied: Unapplied::default(),
            tasks: 0,
        }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.config.part.node
    }

    pub(crate) fn term(&self) -> Term {
        self.hard.term
    }

    pub(crate) fn rules(&self) -> R {
        self.config.rules
    }

    /// Whether this node has never written a record.
    pub(crate) fn has_no_record(&self) -> bool {
        self.written.is_empty()
    }

    /// Renews the lease promise at the start of a run. Earlier promises are unknown, and with a
    /// slow disk an earlier run may have left no record at all.
    pub(crate) fn begin(&mut self, now: Instant) {
        if self.rules().promise_outlives_restart() {
            self.promise(now);
        }
    }

    /// Promises not to vote from now on, if leases are used. Returns the duration in ms.
    pub(crate) fn promise(&mut self, now: Instant) -> u64 {
        if self.config.timing.lease.is_none() {
            return 0;
        }
        self.bound_until = Some(now + self.config.timing.election_timeout_min());
        self.config.timing.election_timeout_min_ms
    }

    /// The remaining duration of this node's promise not to vote.
    pub(crate) fn bound_for(&self, now: Instant) -> Duration {
        let left = self.bound_until.map_or(Duration::ZERO, |until| until.since(now));
        if self.rules().promise_is_kept() { left } else { Duration::ZERO }
    }

    /// Draws the time to wait for a leader or for votes.
    pub(crate) fn election_timeout(&self, random: &mut Random) -> Duration {
        let timing = &self.config.timing;
        let max = timing.election_timeout_max() * self.backoff.factor();
        random.duration(timing.election_timeout_min(), max)
    }

    /// The quorum of the current membership.
    pub(crate) fn quorum(&self) -> &Quorum {
        self.members.quorum()
    }

    /// Whether this node votes.
    pub(crate) fn is_voter(&self) -> bool {
        self.quorum().contains(self.me())
    }

    /// Whether this node may campaign. A voter of priority 0 never does. A removed voter may until
    /// its removal is committed: it may be the only node with that entry, and so the only electable
    /// one (thesis §4.2.2).
    pub(crate) fn may_lead(&self) -> bool {
        self.members.possible(self.commit).any(|members| {
            let may = |member: &Member| {
                member.priority > 0 && self.config.part.is_this_incarnation(member)
            };
            members.quorum().contains(self.me()) && members.member(self.me()).is_some_and(may)
        })
    }

    /// The other voters.
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        self.quorum().iter().filter(|node| *node != self.me())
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

    /// Applies a record persisted before a restart. The first record may be one that a checkpoint
    /// kept. The log before it is then unknown until that checkpoint is replayed.
    pub(crate) fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match record {
            Record::HardState(hard) => {
                self.written.other();
                self.replay_hard(hard)
            }
            Record::Entries(batch) => self.replay_entries(batch),
            Record::Checkpoint(checkpoint) => self.replay_checkpoint(checkpoint),
        }
    }

    /// Replays a term and vote. Terms never decrease, and a vote is never changed (§5.2).
    fn replay_hard(&mut self, hard: HardState) -> Result<(), Corrupt> {
        let HardState { term, vote } = self.hard;
        let votes_again = hard.term == term && vote.is_some() && hard.vote != vote;
        if hard.term < term || votes_again && self.rules().one_vote_per_term() {
            return Err(Corrupt(format!("{hard} after {}", self.hard)));
        }
        self.hard = hard;
        Ok(())
    }

    /// Replays entries. The log has no gaps, and its terms never decrease.
    fn replay_entries(&mut self, batch: Batch) -> Result<(), Corrupt> {
        let is_first = self.written.is_empty();
        self.members.replaced_by(&batch);
        self.written.entries(&batch);
        self.fresh_bytes += batch.size_bytes();
        self.log.replay(batch, is_first)
    }

    fn replay_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Corrupt> {
        let Checkpoint { hard, members, snapshot, keeps } = checkpoint;
        if members.is_empty() {
            return Err(Corrupt("a checkpoint has no members".into()));
        }
        if keeps > 0 && self.written.is_empty() {
            return Err(Corrupt(format!(
                "the {keeps} records that a checkpoint keeps are missing"
            )));
        }
        self.replay_hard(hard)?;
        self.written.other();
        self.snapshot = snapshot;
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
            Record::HardState(_) | Record::Checkpoint(_) => self.written.other(),
            Record::Entries(batch) => self.written.entries(batch),
        }
        context.persist(record);
    }

    /// Enters a term, or votes in it.
    pub(crate) fn set_hard(&mut self, context: &mut Context<'_, R>, hard: HardState) {
        assert!(hard.term >= self.hard.term, "the current term never decreases");
        self.hard = hard;
        self.persist(context, Record::HardState(hard));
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

    /// Reports the current membership to the driver.
    pub(crate) fn emit_members(&self, context: &mut Context<'_, R>) {
        context.emit_now(Event::Members(self.members.current().clone()));
    }

    /// Whether the log of a candidate that ends with `last` is at least as up to date as this one
    /// (§5.4.1).
    pub(crate) fn is_up_to_date(&self, last: EntryId) -> bool {
        last >= self.log.last() || !self.rules().vote_for_up_to_date_log()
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

    pub(crate) fn fingerprint<H: core::hash::Hasher>(&self, now: Instant, hasher: &mut H) {
        use core::hash::Hash;
        let Self { config: _, hard, members, log, snapshot, commit, applied, .. } = self;
        (hard, members, log, snapshot, commit, applied).hash(hasher);
        let Self { fresh_bytes, written, snapshots, unapplied, tasks, .. } = self;
        (fresh_bytes, written, snapshots, unapplied, tasks).hash(hasher);
        (&self.read_ids, &self.backoff, self.bound_for(now)).hash(hasher);
    }
}
