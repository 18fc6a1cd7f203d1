//! Leads a ballot that a majority has promised: proposes values for successive instances without
//! another phase 1, counts acceptances, confirms reads, and checks that a majority still follows
//! (*Paxos Made Simple* §2.2, §3).

mod adoption;
mod forwarded;
mod membership;
mod reading;
mod replication;
mod transfer;

use synod_consensus::{Batch, Event, Index, Membership, Refusal};
use synod_engine::{NodeId, SmallMap, Token};
use synod_log::{LeaderRequests, Transfer};

use crate::multi::progress::Progress;
use crate::multi::role::Becomes;
use crate::multi::slots::Slots;
use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules, Timer};

/// The state of a leader: the progress of its followers and its own disk, and its pending requests.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    followers: SmallMap<NodeId, Progress>,
    /// The last instance for which this leader has proposed a value.
    last: Index,
    /// The last instance that is durable locally. The leader counts itself only up to here.
    pub(crate) stored: Index,
    /// The last instance for which phase 1 found a value. Once it is chosen, the commit index
    /// covers all earlier ballots.
    adopted: Index,
    /// The membership to propose once all earlier values are chosen, and its request.
    next: Option<(Membership, Option<Token>)>,
    /// The pending membership change. Nothing is proposed after it: the window is closed.
    closed: Option<Index>,
    /// Whether the entry at `closed` is chosen, and the new members are being notified.
    is_closed_chosen: bool,
    /// Whether the local record that `closed` is chosen has been requested.
    is_noted: bool,
    /// Whether phase 1 found values after `closed`.
    is_cut: bool,
    /// The last membership change that is durably recorded as chosen on this node.
    noted: Index,
    /// The instance at or before which the current membership took effect.
    since: Index,
    /// The last instance at the previous heartbeat. A follower that has it lags by at most one
    /// heartbeat.
    last_at_heartbeat: Index,
    /// Whether an acknowledgement arrived since the chosen index was last computed.
    acknowledged: bool,
    pub(crate) requests: LeaderRequests,
    /// Whether this leader was removed and has attempted a transfer.
    has_resigned: bool,
}

impl Leader {
    /// The next index to send to each follower.
    pub(crate) fn next_indexes(&self) -> SmallMap<NodeId, Index> {
        self.followers.iter().map(|(node, progress)| (*node, progress.next)).collect()
    }

    /// Becomes leader, and proposes the values that phase 1 `gathered` again in its own ballot.
    pub(crate) fn new<R: Rules>(
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        gathered: Slots,
    ) -> Self {
        assert_eq!(state.promised.proposer, state.me(), "a leader has promised its own ballot");
        state.led();
        context.set_timer(Timer::Election, state.config.timing.election_timeout_min());

        let mut leader = Self {
            followers: SmallMap::new(),
            last: state.replica.commit,
            stored: state.replica.commit,
            adopted: state.replica.commit,
            next: None,
            closed: None,
            is_closed_chosen: false,
            is_noted: false,
            is_cut: false,
            noted: Index::ZERO,
            since: state.replica.members.since(),
            last_at_heartbeat: state.replica.commit,
            acknowledged: true,
            requests: LeaderRequests::new(&state.replica, state.promised.epoch()),
            has_resigned: false,
        };

        leader.follow_members(state);
        leader.adopt(state, context, gathered);

        // There may be nothing to adopt. The heartbeat announces the leader in any case.
        leader.heartbeat(state, context);
        leader
    }

    /// Cancels a user's request. A proposal that is not appended yet never takes effect. An
    /// appended one ends normally.
    pub(crate) fn cancel<R: Rules>(&mut self, context: &mut Context<'_, R>, token: Token) {
        let change = self.next.take_if(|(_, owner)| *owner == Some(token));
        if change.is_some() {
            context.emit_now(Event::Refused { token, refusal: Refusal::Cancelled });
        } else {
            self.requests.cancel(context, token);
        }
    }

    /// Proposes the queued commands unless a transfer or membership change is in progress, advances
    /// the commit index, and sends followers their missing values.
    pub(crate) fn flush<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        // Phase 1 covered all later instances, so new values need only phase 2 (§3).
        if self.may_propose() {
            self.propose_gathered(state, context);
        }

        self.requests.answer_forwarded(context);

        // Committing first lets this flush's messages carry the new chosen index.
        if core::mem::take(&mut self.acknowledged) {
            self.commit(state, context);
        }

        let becomes = self.settle_members(state, context);

        let read_round = self.start_reads(state, context);

        let ballot = state.promised;
        let chosen = self.announced_chosen(state);
        for (peer, progress) in &mut self.followers {
            replication::send_values(state, context, *peer, progress, chosen, self.last);

            // The leader is the distinguished learner (§2.3). Followers wait for its chosen index,
            // so it is sent without waiting for the next regular heartbeat.
            let round = read_round.as_ref().and_then(|round| round.for_follower(*peer));
            if round.is_some() || progress.announced_chosen < chosen {
                let prefix = progress.prefix;
                let last = None;
                let beat = Message::Heartbeat { ballot, chosen, prefix, last, round };
                context.send_now(*peer, beat);
                progress.announced_chosen = chosen;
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
        // A successor that was asked to take over is the best guess for redirecting users.
        let leader = leader.or(self.requests.transfer.as_ref().and_then(Transfer::called));
        if let Some((_, Some(token))) = self.next {
            context.emit_now(Event::Refused { token, refusal: Refusal::NotLeader { leader } });
        }
        self.requests.retire(context, leader)
    }

    /// Whether the window is open: no proposed membership change is pending.
    pub(crate) fn is_open(&self) -> bool {
        self.closed.is_none()
    }

    /// Whether new values may be proposed: not during a transfer or a membership change.
    fn may_propose(&self) -> bool {
        let changes = self.closed.is_some() || self.next.is_some();
        !changes && self.requests.transfer.is_none() && !self.has_resigned
    }

    /// Turns what was proposed since the last flush into values of the next instances.
    fn propose_gathered<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        let epoch = state.promised.epoch();
        let max_bytes = state.config.bounds.max_append_bytes;
        while let Some(batch) = self.requests.proposals.append(self.last.next(), epoch, max_bytes) {
            self.store(state, context, &batch);
        }
    }

    /// Accepts the leader's own proposal. A held message to this node acknowledges it once it is
    /// durable.
    fn store<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        batch: &Batch,
    ) {
        assert_eq!(batch.first(), self.last.next(), "a leader proposes instances in order");

        let prefix = batch.last();
        self.last = prefix;
        self.requests.open_bytes += batch.size_bytes();
        state.accept(context, batch);

        // The leader is an acceptor like any other: it counts only once its acceptance is durable
        // (§2.5).
        if state.rules().accept_is_durable() {
            let ballot = state.promised;
            let chosen = Index::ZERO;
            context.send(state.me(), Message::Accepted { ballot, prefix, beyond: None, chosen });
        } else {
            self.stored = prefix;
            self.acknowledged = true;
        }
    }

    /// Commits the longest prefix that a majority has accepted. Each run of values is counted
    /// separately, because followers accept in any order (§3).
    fn commit<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        let chosen = self.chosen(state);
        self.is_closed_chosen = self.closed.is_some_and(|closed| chosen >= closed);

        // The user may shut down the old members once a change is reported. A chosen change is
        // therefore withheld until the new members can continue without them.
        let withheld =
            self.closed.filter(|_| self.is_closed_chosen && !self.is_change_known(state));
        let to = withheld.map_or(chosen, |closed| Index(closed.0 - 1));

        let proposals = &mut self.requests.proposals;
        let members = state.replica.members.since();
        state.commit_to(context, to, |last| proposals.committed(last));
        if state.replica.members.since() > members {
            self.since = state.replica.members.since();
            self.follow_members(state);
            self.requests.promises.members_changed();
        }

        // Chosen values count as open until the local disk has them, so that a stalled disk slows
        // proposals instead of filling the memory.
        let done = state.replica.commit.min(self.stored.max(self.adopted));
        self.requests.open_bytes = state.slots.size_behind(done);
    }

    /// The last instance up to which all values are accepted by a majority in this ballot, or were
    /// already known to be chosen.
    fn chosen<R: Rules>(&self, state: &State<R>) -> Index {
        if !state.rules().majority_accepts() {
            return self.stored;
        }

        let me = state.me();
        let quorum = state.quorum();
        let prefix = |node: NodeId| match self.followers.get(&node) {
            Some(progress) => progress.prefix,
            None if node == me => self.stored,
            None => Index::ZERO,
        };

        // Raft's restriction to the leader's own term is not needed: adopted values are accepted
        // anew, so all counted acceptances are in this ballot.
        let mut chosen = state.replica.commit.max(quorum.reached(prefix).unwrap_or_default());

        // Beyond that prefix, each run may have a different majority.
        if self.followers.values().any(Progress::has_gap) {
            for run in state.slots.range(chosen.next(), self.last) {
                let has = |node: NodeId| match self.followers.get(&node) {
                    Some(progress) => progress.has(run.first(), run.last()),
                    None => node == me && run.last() <= self.stored,
                };
                if !quorum.is_quorum(has) {
                    break;
                }
                chosen = run.last();
            }
        }
        chosen
    }

    /// The chosen index to send to followers. It includes a chosen membership change that this node
    /// has not committed yet.
    fn announced_chosen<R: Rules>(&self, state: &State<R>) -> Index {
        let closed = self.closed.filter(|_| self.is_closed_chosen);
        closed.unwrap_or_default().max(state.replica.commit)
    }

    /// The last instance that may be evicted, given the progress of the local disk and the state
    /// machine.
    pub(crate) fn evictable<R: Rules>(&self, state: &State<R>) -> Index {
        state.replica.applied.min(self.stored.max(self.adopted))
    }
}
