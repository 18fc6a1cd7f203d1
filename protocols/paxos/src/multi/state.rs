//! State shared by all roles: the durable state in memory, and the chosen and applied indices.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use synod_consensus::{Batch, Index, Snapshot};
use synod_engine::quorum::Quorum;
use synod_engine::{Corrupt, Instant, NodeId, Random, Token};
use synod_log::{Backoff, Replica};

use crate::Ballot;
use crate::multi::record::{Checkpoint, Record};
use crate::multi::serving::Serving;
use crate::multi::slots::Slots;
use crate::multi::written::Written;
use crate::multi::{Config, MultiPaxos, Rules};

pub(crate) type Context<'a, R> = synod_engine::Context<'a, MultiPaxos<R>>;

/// The state of a node apart from its role.
#[derive(Clone, Debug)]
pub(crate) struct State<R> {
    pub(crate) config: Config<R>,
    /// The highest ballot that the acceptor has promised.
    pub(crate) promised: Ballot,
    /// The highest ballot seen in this run.
    highest_seen: Ballot,
    /// The number of campaigns since this node last had a leader.
    campaigns: u32,
    backoff: Backoff,
    pub(crate) replica: Replica,
    pub(crate) slots: Slots,
    /// The chosen index according to the replayed records.
    known: Index,
    /// The chosen index that has a record of its own.
    marked: Index,
    /// Whether a replayed checkpoint has established where the log begins.
    is_based: bool,
    pub(crate) written: Written,
    pub(crate) serving: Serving,
}

impl<R: Rules> State<R> {
    pub(crate) fn new(config: Config<R>) -> Self {
        let replica = Replica::new(&config.shared());
        let written = Written::new(config.bounds.stretch_bytes());
        Self {
            config,
            promised: Ballot::LOWEST,
            highest_seen: Ballot::LOWEST,
            campaigns: 0,
            backoff: Backoff::default(),
            replica,
            slots: Slots::default(),
            known: Index::ZERO,
            marked: Index::ZERO,
            is_based: false,
            written,
            serving: Serving::default(),
        }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.config.part.node
    }

    pub(crate) fn rules(&self) -> R {
        self.config.rules
    }

    /// Whether this node has never written a record.
    pub(crate) fn has_no_record(&self) -> bool {
        self.written.is_empty()
    }

    /// Renews the lease promise at the start of a run, because earlier promises are unknown.
    pub(crate) fn begin(&mut self, now: Instant) {
        if self.rules().lease_outlives_restart() {
            self.replica.promise_lease(now);
        }
    }

    pub(crate) fn quorum(&self) -> &Quorum {
        self.replica.members.quorum()
    }

    /// Whether this node may lead: a voter of priority 0 never does.
    pub(crate) fn may_lead(&self) -> bool {
        let me = self.replica.members.current().member(self.me());
        self.replica.is_voter()
            && me.is_some_and(|me| me.priority > 0 && self.config.part.is_this_incarnation(me))
    }

    /// The last instance that the newest snapshot contains.
    pub(crate) fn snapshot_index(&self) -> Index {
        snapshot_index(self.replica.snapshot)
    }

    /// Applies a record persisted before a restart. The first record may be one that a checkpoint
    /// kept. The log before it is then unknown until that checkpoint is replayed.
    pub(crate) fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match record {
            Record::Promise(ballot) => {
                self.written.other();
                self.replay_promise(ballot)
            }
            Record::Accept { batch, chosen } => {
                self.replay_accept(&batch)?;
                self.replay_chosen(chosen)
            }
            Record::Chosen(index) => {
                self.written.other();
                self.marked = self.marked.max(index);
                self.replay_chosen(index)
            }
            Record::Checkpoint(checkpoint) => self.replay_checkpoint(checkpoint),
        }
    }

    /// Replays a promise. The promised ballot never decreases.
    fn replay_promise(&mut self, ballot: Ballot) -> Result<(), Corrupt> {
        if ballot < self.promised && self.rules().promises_are_kept() {
            return Err(Corrupt(format!("{ballot} after {} was promised", self.promised)));
        }

        self.promised = self.promised.max(ballot);
        Ok(())
    }

    /// Replays an acceptance. A value is accepted once per ballot, and never after one of a higher
    /// ballot.
    fn replay_accept(&mut self, batch: &Batch) -> Result<(), Corrupt> {
        // An acceptance implies the promise, which may have no record of its own.
        self.replay_promise(Ballot::of(batch.epoch()))?;
        if self.slots.lacking(batch, batch.first()).as_ref() != Some(batch)
            && self.rules().promises_are_kept()
        {
            return Err(Corrupt(format!(
                "{batch} overlaps values that were accepted in its ballot or compacted"
            )));
        }

        self.written.values(batch);
        self.replica.fresh_bytes += batch.size_bytes();
        self.put(batch);
        Ok(())
    }

    /// Replays a chosen index. There must be no gap up to it.
    fn replay_chosen(&mut self, index: Index) -> Result<(), Corrupt> {
        // Before a checkpoint has given the base, a gap may only be the compacted part of the log.
        if index > self.known && self.is_based {
            let last = self.slots.contiguous(self.known, None);
            if last < index {
                return Err(Corrupt(format!(
                    "values up to {index} are chosen, but the log has a gap after {last}"
                )));
            }
        }

        self.known = self.known.max(index);
        Ok(())
    }

    fn replay_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Corrupt> {
        let Checkpoint { promised, members, snapshot, base, keeps } = checkpoint;
        Replica::check_checkpoint(&members, keeps, self.written.count())?;

        // An older checkpoint that a newer one keeps may lack its own kept records. The newer one
        // then gives the base.
        let is_whole = self.written.count() >= keeps;
        let base = if is_whole { base } else { snapshot_index(snapshot) };
        self.replay_promise(promised)?;

        self.replica.snapshot = snapshot;
        let index = self.snapshot_index();
        self.slots.compact(base);
        let last = self.slots.contiguous(base, None);
        if base > index || last < index {
            return Err(Corrupt(format!(
                "the snapshot ends at {index}, but the log has a gap after {last}"
            )));
        }

        self.written.retain(keeps);
        self.written.other();
        self.is_based = is_whole;

        // A snapshot holds only applied values, so everything up to its end is chosen.
        self.replica.commit = index;
        self.replica.applied = index;
        self.known = self.known.max(index);
        self.marked = self.marked.max(index);
        self.replica.members.rebase(index, members);
        self.replica.fresh_bytes = self.written.bytes_beyond(index);
        self.evict(index);
        Ok(())
    }

    /// Records that values up to `chosen` were known to be chosen before the restart.
    pub(crate) fn recall(&mut self, chosen: Index) {
        self.known = self.known.max(chosen);
    }

    /// The last instance in the slots that is known to be chosen after the replay.
    pub(crate) fn replayed(&self) -> Index {
        self.known.min(self.slots.contiguous(self.replica.commit, None))
    }

    pub(crate) fn persist(&mut self, context: &mut Context<'_, R>, record: Record) {
        match &record {
            Record::Accept { batch, .. } => self.written.values(batch),
            Record::Promise(_) | Record::Chosen(_) | Record::Checkpoint(_) => self.written.other(),
        }
        context.persist(record);
    }

    pub(crate) fn observe_ballot(&mut self, ballot: Ballot) {
        self.highest_seen = self.highest_seen.max(ballot);
    }

    /// Returns a ballot above all that this node has seen, so it never led in it.
    pub(crate) fn next_ballot(&mut self) -> Ballot {
        let ballot = self.promised.max(self.highest_seen).after(self.me());
        self.observe_ballot(ballot);
        self.campaigns += 1;
        ballot
    }

    /// Resets the campaign count, because a leader exists.
    pub(crate) fn led(&mut self) {
        self.campaigns = 0;
        self.backoff.reset(self.highest_seen.epoch());
    }

    pub(crate) fn timed_out(&mut self) {
        self.backoff.timed_out(self.highest_seen.epoch());
    }

    /// An acceptor answered this node's `ballot`.
    pub(crate) fn answered(&mut self, ballot: Ballot) {
        self.backoff.answered(ballot.epoch(), self.highest_seen.epoch());
    }

    /// The time to wait for a leader, or for this node's phase 1 to end. Proposers would preempt
    /// each other for ever if phase 1 outlasted the timeout (§2.4). After two failed campaigns the
    /// upper limit therefore doubles, and then doubles again. Late answers raise it further.
    pub(crate) fn election_timeout(&self, random: &mut Random) -> Duration {
        let timing = &self.config.timing;
        let factor = self.backoff.factor() << self.campaigns.saturating_sub(1).min(2);
        random.duration(timing.election_timeout_min(), timing.election_timeout_max() * factor)
    }

    /// Stores in memory the values of `batch` that are not yet accepted in its ballot or a higher
    /// one.
    fn put(&mut self, batch: &Batch) {
        let mut from = batch.first();
        while let Some(part) = self.slots.lacking(batch, from) {
            from = part.last().next();
            self.slots.put(part);
        }
    }

    /// Advances the chosen index to `to`, which the slots reach without a gap, and reports the
    /// values to the state machine. `own` returns the tokens of local proposals up to a given
    /// index.
    pub(crate) fn commit_to(
        &mut self,
        context: &mut Context<'_, R>,
        to: Index,
        mut own: impl FnMut(Index) -> Vec<(Index, Token)>,
    ) {
        if to <= self.replica.commit {
            return;
        }

        assert!(to <= self.slots.last(), "only accepted values are chosen");

        let mut changed = None;
        for batch in self.slots.range(self.replica.commit.next(), to) {
            let own = own(batch.last());

            // Unlike in Raft, a membership takes effect only once it is chosen (§3).
            if let Some(members) = batch.members() {
                self.replica.members.adopt(batch.first(), members.clone());
                changed = Some(batch.first());
            }
            self.replica.deliver(context, batch, own);
        }

        self.replica.commit = to;

        // After a restart, this node must not count majorities of the old members again.
        if let Some(index) = changed {
            self.mark_chosen(context, index);
            self.replica.emit_members(context);
        }
    }

    /// Makes durable that everything up to `index` is chosen.
    pub(crate) fn mark_chosen(&mut self, context: &mut Context<'_, R>, index: Index) {
        if index > self.marked {
            self.marked = index;
            self.persist(context, Record::Chosen(index));
        }
    }

    /// Evicts applied values up to `to` while the cache exceeds its limit.
    pub(crate) fn evict(&mut self, to: Index) {
        assert!(to <= self.replica.commit, "only committed entries are evicted from memory");
        self.slots.evict(to, self.config.bounds.max_cached_log_bytes);
    }

    pub(crate) fn fingerprint<H: core::hash::Hasher>(&self, now: Instant, hasher: &mut H) {
        use core::hash::Hash;
        (self.promised, self.highest_seen, self.campaigns, &self.backoff).hash(hasher);
        (self.known, self.marked, self.is_based).hash(hasher);
        (&self.slots, &self.written, &self.serving).hash(hasher);
        self.replica.fingerprint(now, hasher);
    }
}

fn snapshot_index(snapshot: Option<Snapshot>) -> Index {
    snapshot.map_or(Index::ZERO, |snapshot| snapshot.index)
}
