//! The election: a replica waits for its turn and stands, primaries vote.

use synod_consensus::Epoch;
use synod_engine::{Context, NodeId, SmallSet};

use super::ballot::{self, Ballot};
use super::{Cause, Config, Failover, Message, Role, Rules, Timer};
use crate::Leadership;

impl<R: Rules> Failover<R> {
    /// Handles the loss of the primary: this replica waits for its turn to stand.
    pub(super) fn orphan(&mut self, context: &mut Context<'_, Self>) {
        let (rank, stand) = (self.rank(), self.config.stand());
        let by_chance = ballot::first_turn(stand, context.random());
        context.set_timer(Timer::Stand, by_chance + ballot::rank_delay(stand, rank));
        self.role = Role::Orphaned { rank };
    }

    /// The number of other live nodes in the shard that have more data.
    fn rank(&self) -> u32 {
        let fellows = self.config.shards[self.shard].nodes.iter();
        let progress = fellows.filter_map(|node| self.peers.progress(*node));
        progress.filter(|progress| *progress > self.data.progress).count() as u32
    }

    /// Handles the end of the wait for this replica's turn, or for votes.
    pub(super) fn take_turn(&mut self, context: &mut Context<'_, Self>) {
        let Config { node, rules, .. } = &*self.config;
        let Role::Orphaned { rank: before } = self.role else { return self.orphan(context) };
        let rank = self.rank();
        // The last leader has all the data.
        let is_fresh = self.data.is_fresh || self.latest().leader == *node;
        if rank > before {
            context.set_timer(Timer::Stand, ballot::rank_delay(self.config.stand(), rank - before));
            self.role = Role::Orphaned { rank };
        } else if is_fresh || self.config.data_age_ms.is_none() || !rules.stale_data_waits() {
            self.stand(context, Cause::Failed);
        } else {
            self.orphan(context);
        }
    }

    /// Asks the primaries for their votes.
    pub(super) fn stand(&mut self, context: &mut Context<'_, Self>, cause: Cause) {
        let Config { node, candidates, rules, .. } = &*self.config;
        let owner = if rules.own_epochs() { Some(*node) } else { candidates.iter().next() };
        let epoch = candidates.epoch_after(self.known, owner.unwrap_or(*node));
        let request = Message::AuthRequest { epoch, leadership: self.latest(), cause };
        let voters = self.memory.voters(&self.config);
        for other in
            candidates.iter().filter(|node| voters.contains(*node) || !rules.primaries_vote())
        {
            context.send(other, request.clone());
        }
        self.known = epoch;
        self.role = Role::Standing { epoch, votes: SmallSet::new() };
        context.set_timer(Timer::Stand, self.config.timeout());
    }

    /// Handles a replica's request to replace the leader of `leadership` and lead in `epoch`.
    pub(super) fn vote(
        &mut self,
        context: &mut Context<'_, Self>,
        candidate: NodeId,
        epoch: Epoch,
        leadership: Leadership,
        cause: Cause,
    ) {
        let Config { node, candidates, rules, .. } = &*self.config;
        let Some(shard) = self.config.shard_of(candidate) else { return };
        let ballot = Ballot {
            is_voter: self.memory.voters(&self.config).contains(*node),
            round: candidates.block(epoch),
            last_round: candidates.block(self.memory.voted),
            is_current: leadership == self.memory.leaderships[shard],
            cause,
            // For two timeouts after a vote, no other replica of the shard gets one, except at an
            // operator's request. Redis has no exception: not even the same replica gets another.
            agrees_on_failure: self.has_failed(leadership.leader)
                && self.truces.get(&shard).is_none_or(|chosen| *chosen == candidate),
        };
        self.known = self.known.max(epoch);
        if !ballot.is_granted(*rules) {
            return;
        }
        self.memory.voted = epoch;
        if rules.vote_is_durable() {
            context.persist(self.memory.clone());
        }
        // Another vote for the same replica does not extend this period. Otherwise two replicas
        // with half of the votes each would keep them forever.
        self.truces.entry(shard).or_insert_with(|| {
            context.set_timer(Timer::Truce(shard), 2 * self.config.timeout());
            candidate
        });
        context.send(candidate, Message::AuthAck { epoch });
    }

    /// Counts a vote for this replica.
    pub(super) fn count(&mut self, context: &mut Context<'_, Self>, from: NodeId, epoch: Epoch) {
        let Config { node, rules, .. } = &*self.config;
        let Role::Standing { epoch: wanted, votes } = &mut self.role else { return };
        if *wanted != epoch {
            return;
        }
        votes.insert(from);
        if ballot::is_elected(&self.memory.voters(&self.config), votes, *rules) {
            self.learn(context, Leadership { epoch, leader: *node });
            self.beat(context);
        }
    }
}
