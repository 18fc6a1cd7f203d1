//! State shared by all roles: the durable state in memory, and the commit and applied indices.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_consensus::{Batch, Epoch, Index, Membership};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{Corrupt, Instant, NodeId};
use synod_log::{Backoff, EntryId, Replica, StoredLog};

use crate::message::{MAX_RUNS, Summary};
use crate::record::{Checkpoint, Epochs, Record};
use crate::{Config, Rules, Zab, Zxid};

pub(crate) type Context<'a, R> = synod_engine::Context<'a, Zab<R>>;

/// The state of a node apart from its role.
#[derive(Clone, Debug)]
pub(crate) struct State<R> {
    pub(crate) config: Config<R>,
    pub(crate) epochs: Epochs,
    pub(crate) replica: Replica,
    pub(crate) log: StoredLog,
    /// The index just before the first entry of the snapshot's last epoch.
    pub(crate) snapshot_began: Index,
    /// The newest accepted epoch that any member has reported during this run.
    pub(crate) highest_seen: Epoch,
    pub(crate) backoff: Backoff,
}

impl<R: Rules> State<R> {
    pub(crate) fn new(config: Config<R>) -> Self {
        Self {
            epochs: Epochs::default(),
            replica: Replica::new(&config.shared()),
            log: StoredLog::new(&config.bounds),
            snapshot_began: Index::ZERO,
            highest_seen: Epoch::default(),
            backoff: Backoff::default(),
            config,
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
        self.log.records() == 0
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

    pub(crate) fn quorum(&self) -> &Quorum {
        self.replica.members.quorum()
    }

    /// The voters of an election, as known to this node: those of the newest membership. A removed
    /// node uses the previous membership until its removal is committed, because it may be the only
    /// node with that entry, and so the only electable one. A node that returned as another
    /// incarnation has no vote.
    pub(crate) fn electorate(&self) -> Quorum {
        let me = self.me();
        let mut possible = self.replica.members.possible(self.replica.commit);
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
        let incoming = self.quorum().incoming();
        let outgoing = self.quorum().outgoing();
        if self.quorum().is_joint() {
            Quorum::joint(others(incoming), others(outgoing))
        } else {
            Quorum::of(others(incoming))
        }
    }

    /// The index just before the first entry of `entry`'s epoch. `entry` must be the snapshot's
    /// last entry or a later one. An epoch later than the snapshot's begins after the snapshot.
    pub(crate) fn began(&self, entry: EntryId) -> Index {
        // The log may no longer reach back to the epoch's first entry, so recorded values come
        // first.
        if entry.epoch == self.epochs.current {
            self.epochs.began
        } else if self.replica.snapshot.is_some_and(|snapshot| snapshot.epoch == entry.epoch) {
            self.snapshot_began
        } else {
            let first = self.log.first_of_epoch_at(entry.index).unwrap_or(entry);
            first.index.previous().unwrap_or_default()
        }
    }

    pub(crate) fn zxid(&self, entry: EntryId) -> Zxid {
        let counter = entry.index.0.saturating_sub(self.began(entry).0);
        let half = |whole: u64| u32::try_from(whole).unwrap_or(u32::MAX);
        Zxid::new(half(entry.epoch.0), half(counter))
    }

    pub(crate) fn summary(&self) -> Summary {
        let mut runs = Vec::new();
        let base = self.log.base();
        let mut end = self.log.last();

        // Each epoch has one leader, so its last entry identifies all entries of that epoch.
        while end.index > base.index && runs.len() < MAX_RUNS {
            runs.push(end);
            let first = self.log.first_of_epoch_at(end.index).unwrap_or(end);
            end = self.log.entry_before(first.index).unwrap_or(base);
        }
        Summary { current: self.epochs.current, runs, base }
    }

    /// Applies a record persisted before a restart. The first record may be one that a checkpoint
    /// kept. The log before it is then unknown until that checkpoint is replayed.
    pub(crate) fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        match record {
            Record::Epochs(epochs) => {
                self.log.count_record();
                self.replay_epochs(epochs)
            }
            Record::Entries(batch) => self.log.replay_entries(&mut self.replica, batch),
            Record::Truncated(last) => {
                if last < self.log.base().index || last > self.log.last().index {
                    return Err(Corrupt(format!(
                        "a truncation after {last} is outside the log {}",
                        *self.log
                    )));
                }
                self.log.truncate_after(&mut self.replica, last);
                Ok(())
            }
            Record::Checkpoint(checkpoint) => self.replay_checkpoint(checkpoint),
        }
    }

    /// Replays the accepted and current epochs, which never decrease.
    fn replay_epochs(&mut self, epochs: Epochs) -> Result<(), Corrupt> {
        // An epoch is accepted (phase 1) before it becomes current (phase 2).
        let falls = epochs.accepted < self.epochs.accepted || epochs.current < self.epochs.current;
        if falls || epochs.current > epochs.accepted {
            return Err(Corrupt(format!("{epochs} after {}", self.epochs)));
        }

        self.epochs = epochs;
        Ok(())
    }

    fn replay_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Corrupt> {
        let Checkpoint { epochs, members, snapshot, began, keeps } = checkpoint;
        Replica::check_checkpoint(&members, keeps, self.log.records())?;
        self.replay_epochs(epochs)?;
        self.snapshot_began = began;
        self.log.replay_checkpoint(&mut self.replica, snapshot, members, keeps);
        Ok(())
    }

    /// Persists a record that neither adds nor truncates entries.
    pub(crate) fn persist(&mut self, context: &mut Context<'_, R>, record: Record) {
        self.log.count_record();
        context.persist(record);
    }

    /// Accepts `epoch` from `leader`.
    pub(crate) fn accept(&mut self, context: &mut Context<'_, R>, epoch: Epoch, leader: NodeId) {
        assert!(epoch > self.epochs.accepted, "a node accepts only a later epoch");
        self.epochs.accepted = epoch;
        self.epochs.leader = Some(leader);

        // A node that forgot this promise could acknowledge an earlier leader's proposals, which
        // the new leader never saw (§IV.A, step f.1.1).
        if self.rules().accepted_epoch_is_durable() {
            self.persist(context, Record::Epochs(self.epochs));
        }
    }

    /// Makes the accepted epoch the current one, once its leader's history is adopted. That
    /// leader's own entries follow `began`.
    pub(crate) fn enter(&mut self, context: &mut Context<'_, R>, began: Index) {
        let epochs = Epochs { current: self.epochs.accepted, began, ..self.epochs };

        // NEWLEADER is repeated at every resynchronisation, and then needs no record.
        if self.epochs != epochs {
            self.epochs = epochs;
            self.persist(context, Record::Epochs(epochs));
        }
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

    /// Durably truncates the log after `last`.
    pub(crate) fn truncate(&mut self, context: &mut Context<'_, R>, last: Index) {
        assert!(last >= self.replica.commit, "committed entries are never truncated");
        if last >= self.log.last().index {
            return;
        }

        let members_changed = self.log.truncate_after(&mut self.replica, last);
        if members_changed {
            self.replica.emit_members(context);
        }
        context.persist(Record::Truncated(last));
    }

    /// Founds the group with these members.
    pub(crate) fn found(&mut self, context: &mut Context<'_, R>, members: Arc<Membership>) {
        self.replica.members.rebase(Index::ZERO, members);
        self.write_checkpoint(context);
        self.replica.emit_members(context);
    }

    pub(crate) fn fingerprint<H: core::hash::Hasher>(&self, now: Instant, hasher: &mut H) {
        use core::hash::Hash;
        let Self { config: _, epochs, replica, log, snapshot_began, highest_seen, backoff } = self;
        (epochs, log, snapshot_began, highest_seen, backoff).hash(hasher);
        replica.fingerprint(now, hasher);
    }
}
