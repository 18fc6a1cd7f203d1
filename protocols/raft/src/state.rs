//! State shared by all roles: the durable state in memory, and the commit and applied indices.

use alloc::format;
use core::time::Duration;

use synod_consensus::{Batch, Member};
use synod_engine::quorum::Quorum;
use synod_engine::{Corrupt, Instant, NodeId, Random};
use synod_log::{Backoff, EntryId, Replica, StoredLog};

use crate::record::{Checkpoint, HardState, Record};
use crate::{Config, Raft, Rules, Term};

pub(crate) type Context<'a, R> = synod_engine::Context<'a, Raft<R>>;

/// The state of a node apart from its role.
#[derive(Clone, Debug)]
pub(crate) struct State<R> {
    pub(crate) config: Config<R>,
    pub(crate) hard: HardState,
    pub(crate) replica: Replica,
    pub(crate) log: StoredLog,
    pub(crate) backoff: Backoff,
}

impl<R: Rules> State<R> {
    pub(crate) fn new(config: Config<R>) -> Self {
        Self {
            hard: HardState::default(),
            replica: Replica::new(&config.shared()),
            log: StoredLog::new(&config.bounds),
            backoff: Backoff::default(),
            config,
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
        self.log.records() == 0
    }

    /// Renews the lease promise at the start of a run. Earlier promises are unknown, and with a
    /// slow disk an earlier run may have left no record at all.
    pub(crate) fn begin(&mut self, now: Instant) {
        if self.rules().promise_outlives_restart() {
            self.replica.promise_lease(now);
        }
    }

    /// Draws the time to wait for a leader or for votes.
    pub(crate) fn election_timeout(&self, random: &mut Random) -> Duration {
        let timing = &self.config.timing;

        // Random timeouts let one node campaign before the others (§5.2). Figure 2 has no backoff.
        let factor = if self.rules().pre_vote() { self.backoff.factor() } else { 1 };
        let max = timing.election_timeout_max() * factor;

        // A large factor raises the minimum too, because each short timeout ends a slow election.
        let min = timing.election_timeout_min().max(timing.election_timeout_max() * (factor / 4));
        random.duration(min, max)
    }

    pub(crate) fn quorum(&self) -> &Quorum {
        self.replica.members.quorum()
    }

    /// Whether this node may campaign. A voter of priority 0 never does. A removed voter may until
    /// its removal is committed: it may be the only node with that entry, and so the only electable
    /// one (thesis §4.2.2).
    pub(crate) fn may_lead(&self) -> bool {
        self.replica.members.possible(self.replica.commit).any(|members| {
            let may = |member: &Member| {
                member.priority > 0 && self.config.part.is_this_incarnation(member)
            };
            members.quorum().contains(self.me()) && members.member(self.me()).is_some_and(may)
        })
    }

    /// Applies a record persisted before a restart. The first record may be one that a checkpoint
    /// kept. The log before it is then unknown until that checkpoint is replayed.
    pub(crate) fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match record {
            Record::HardState(hard) => {
                self.log.count_record();
                self.replay_hard(hard)
            }
            Record::Entries(batch) => self.log.replay_entries(&mut self.replica, batch),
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

    fn replay_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Corrupt> {
        let Checkpoint { hard, members, snapshot, keeps } = checkpoint;
        Replica::check_checkpoint(&members, keeps, self.log.records())?;
        self.replay_hard(hard)?;
        self.log.replay_checkpoint(&mut self.replica, snapshot, members, keeps);
        Ok(())
    }

    /// Persists a record without entries.
    pub(crate) fn persist(&mut self, context: &mut Context<'_, R>, record: Record) {
        self.log.count_record();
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
        let members_changed = self.log.store(&mut self.replica, &batch);
        context.persist(Record::Entries(batch));
        if members_changed {
            self.replica.emit_members(context);
        }
    }

    /// Whether the log of a candidate that ends with `last` is at least as up to date as this one
    /// (§5.4.1).
    pub(crate) fn is_up_to_date(&self, last: EntryId) -> bool {
        // Entry ids compare by term first. The length of the log only breaks a tie.
        last >= self.log.last() || !self.rules().vote_for_up_to_date_log()
    }

    pub(crate) fn fingerprint<H: core::hash::Hasher>(&self, now: Instant, hasher: &mut H) {
        use core::hash::Hash;
        let Self { config: _, hard, replica, log, backoff } = self;
        (hard, log, backoff).hash(hasher);
        replica.fingerprint(now, hasher);
    }
}
