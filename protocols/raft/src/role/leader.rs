//! Leads a term: replicates, commits, confirms reads, and makes sure that a majority still follows
//! (§5.3, §5.4, §8).

mod forwarded;
mod membership;
mod old_log;
mod reading;
mod replication;
mod rest;
mod transfer;

use alloc::vec;

use synod_consensus::{Batch, Index, Payload};
use synod_engine::{NodeId, SmallMap};
use synod_log::{LeaderRequests, Transfer};

use crate::progress::Progress;
use crate::role::Becomes;
use crate::role::leader::replication::send_entries;
use crate::role::leader::rest::Rest;
use crate::state::{Context, State};
use crate::{AppendResult, Message, Rules, Timer};

/// The state of a leader: the progress of its followers and its own disk, and its pending requests.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    followers: SmallMap<NodeId, Progress>,
    /// The last index that is durable locally. The leader counts itself only up to here.
    pub(crate) stored: Index,
    /// The index of this term's no-op. Once it is committed, the commit index is current (§8).
    noop: Index,
    /// The last index at the previous heartbeat. A follower that has it lags by at most one
    /// heartbeat.
    last_at_heartbeat: Index,
    /// Whether an acknowledgement arrived since the commit index was last computed.
    acknowledged: bool,
    pub(crate) requests: LeaderRequests,
    rest: Rest,
    /// Whether this leader was removed and has attempted a transfer.
    has_resigned: bool,
}

impl Leader {
    /// Becomes leader and appends a no-op of the new term (§8), since entries of earlier terms are
    /// not committed by counting.
    pub(crate) fn new<R: Rules>(state: &mut State<R>, context: &mut Context<'_, R>) -> Self {
        assert!(
            state.hard.vote == Some(state.me()) || !state.rules().one_vote_per_term(),
            "a leader has voted for itself in its term"
        );
        context.set_timer(Timer::Election, state.config.timing.election_timeout_min());
        context.set_timer(Timer::Heartbeat, state.config.timing.heartbeat());
        state.backoff.reset(state.term());

        let noop = state.log.last().index.next();
        let mut leader = Self {
            followers: SmallMap::new(),
            stored: Index::ZERO,
            noop,
            last_at_heartbeat: noop,
            acknowledged: false,
            requests: LeaderRequests::new(&state.replica, state.term()),
            rest: Rest::default(),
            has_resigned: false,
        };

        // Each follower is first assumed to have the whole log, so the no-op is its probe (§5.3).
        leader.follow_members(state);
        leader.store(state, context, Batch::new(noop, state.term(), vec![Payload::Noop]));
        leader
    }

    /// Appends the queued proposals unless a transfer is in progress, advances the commit index,
    /// and sends followers their missing entries.
    pub(crate) fn flush<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        // A successor can catch up only with a log that stops growing (thesis §3.10).
        if self.requests.transfer.is_none() && !self.has_resigned {
            self.append_gathered(state, context);
        }

        self.requests.answer_forwarded(context);

        // Committing first lets this flush's messages carry the new commit index.
        if core::mem::take(&mut self.acknowledged) {
            self.commit(state, context);
        }

        let becomes = self.settle_members(state, context);

        let read_round = self.start_reads(state, context);

        for (peer, progress) in &mut self.followers {
            send_entries(state, context, *peer, progress);

            // Followers' reads and forwarded proposals wait for the commit index, so it is sent
            // without waiting for the next regular heartbeat.
            let round = read_round.as_ref().and_then(|round| round.for_follower(*peer));
            if round.is_some() || progress.waits_for(state.replica.commit) {
                let term = state.term();
                let commit = state.replica.commit;
                let matched = progress.matched;
                let heartbeat = Message::Heartbeat { term, commit, matched, round };
                context.send_now(*peer, heartbeat);
                progress.sent_commit = commit;
            }
        }

        self.call_successor(state, context);

        // A single voter is its own majority, and will get no reply.
        if read_round.is_some() {
            self.requests.answer_reads(&state.replica, context, &self.followers);
        }
        becomes
    }

    /// Leaves the leader role and ends all pending requests as refused or unknown. A pending
    /// transfer is returned instead, since it may have succeeded.
    pub(crate) fn retire<R: Rules>(
        self,
        context: &mut Context<'_, R>,
        leader: Option<NodeId>,
    ) -> Option<Transfer> {
        self.abort_reads(context);

        // A successor that was asked to campaign is the best guess for redirecting users.
        let leader = leader.or(self.requests.transfer.as_ref().and_then(Transfer::called));
        self.requests.retire(context, leader)
    }

    /// Turns what was proposed since the last flush into entries.
    fn append_gathered<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        let term = state.term();
        let max_bytes = state.config.bounds.max_append_bytes;
        while let Some(batch) =
            self.requests.proposals.append(state.log.last().index.next(), term, max_bytes)
        {
            self.store(state, context, batch);
        }
    }

    /// Appends a batch to the log. A held message to this node acknowledges the batch once it is
    /// durable.
    fn store<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        batch: Batch,
    ) {
        assert_eq!(batch.first(), state.log.last().index.next(), "a leader only appends");
        assert_eq!(batch.epoch(), state.term(), "a leader appends entries of its own term");

        let last = batch.last();
        self.requests.open_bytes += batch.size_bytes();
        state.store(context, batch);

        // The leader writes in parallel with its followers, and is counted like one of them. A
        // majority of followers can commit without it (thesis §10.2.1).
        if state.rules().entries_are_durable() {
            let result = AppendResult::Matches(last);
            context.send(state.me(), Message::AppendReply { term: state.term(), result });
        } else {
            self.stored = last;
            self.acknowledged = true;
        }
    }

    /// The last index that a majority holds.
    pub(crate) fn reached<R: Rules>(&self, state: &State<R>) -> Option<Index> {
        // Only voters are counted. A leader that is being removed leaves itself out (§6).
        state.quorum().reached(|node| match self.followers.get(&node) {
            _ if node == state.me() => self.stored,
            Some(progress) if progress.is_arbiter() && !state.rules().arbiters_hold_nothing() => {
                self.stored
            }
            Some(progress) => progress.matched,
            None => Index::ZERO,
        })
    }

    /// The entry that a follower is sent next.
    pub(crate) fn next_for(&self, follower: NodeId) -> Option<Index> {
        self.followers.get(&follower).map(|progress| progress.next)
    }

    /// Commits up to the last entry that a majority holds, if that entry is of this term (§5.4.2).
    fn commit<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        let Some(reached) = self.reached(state) else { return };

        // An entry of an earlier term can still be overwritten even if a majority holds it (§5.4.2,
        // figure 8). It is committed indirectly, by the next entry of this term.
        let is_own = state.log.epoch_at(reached) == Some(state.term());
        if is_own || !state.rules().own_term_commit() {
            let own = &mut |last| self.requests.proposals.committed(last);
            state.log.commit_to(&mut state.replica, context, reached, own);
        }

        // Committed entries count as open until the local disk has them, so that a stalled disk
        // slows proposals instead of filling the memory.
        let inherited = Index(self.noop.0 - 1);
        let closed = state.replica.commit.min(self.stored.max(inherited));
        self.requests.open_bytes = state.log.size_behind(closed);
    }
}
