//! Rules for promising ballots, campaigning, and following a leader.
//!
//! A requested ballot is promised if it is the highest so far, and a node that leads in it is
//! followed. But a live leader is not deposed by a node that lost its link or was paused, unless
//! the leader started a transfer. Any node that a majority can reach may lead, and then stays
//! leader. If a follower has promised a higher ballot to a failed candidate, the leader regains
//! that follower by taking a still higher ballot.
//!
//! Next: the private `role::candidate`, and `role::leader::transfer`.

use synod_consensus::Index;
use synod_engine::{Context, Instant, NodeId};

use crate::Ballot;
use crate::multi::role::{Becomes, CandidateAnswer, Follower, Role};
use crate::multi::state::State;
use crate::multi::{Message, MultiPaxos, Rules, Timer};

impl<R: Rules> MultiPaxos<R> {
    /// Whether a message from a leader other than `node` arrived within the shortest election
    /// timeout. Always true on a leader, which steps down when no majority responds.
    fn follows_other_than(&self, node: NodeId, now: Instant) -> bool {
        match &self.role {
            Role::Follower(follower) => {
                follower.leader != Some(node) && follower.has_live_leader(&self.state, now)
            }
            Role::Candidate(_) => false,
            Role::Leader(_) => true,
        }
    }

    /// Whether this node may promise `node` a ballot that is not part of a leadership transfer.
    fn is_free_for(&self, node: NodeId, now: Instant) -> bool {
        // Leases and stickiness protect the current leader, so they do not stop its own next
        // ballot.
        let is_leader =
            matches!(&self.role, Role::Follower(follower) if follower.leader == Some(node));
        let is_unbound = is_leader || self.state.replica.bound_for(now).is_zero();
        is_unbound && !(self.state.config.sticky_leader && self.follows_other_than(node, now))
    }

    /// Phase 1a (§2.2): promises the ballot if it is the highest, and reports the accepted values.
    /// This does not reset a follower's election timer. Otherwise failing candidates could keep a
    /// node that could win from campaigning.
    pub(crate) fn prepare_asked(
        &mut self,
        context: &mut Context<'_, Self>,
        node: NodeId,
        ballot: Ballot,
        from: Index,
        handover: Option<Ballot>,
    ) {
        self.state.observe_ballot(ballot);

        // A candidate has not promised its own ballot yet, but must not give way to a lower one.
        let highest = match &self.role {
            Role::Candidate(candidate) => candidate.ballot.max(self.state.promised),
            Role::Follower(_) | Role::Leader(_) => self.state.promised,
        };

        // Only the leader that received a lease promise can release it. A transfer from an older
        // ballot therefore does not count.
        let is_handover = handover.is_some_and(|handover| self.state.promised <= handover);

        let is_free = is_handover || self.is_free_for(node, context.now());
        let is_kept = ballot >= highest || !self.state.rules().promises_are_kept();

        // A request for the promised ballot is a retry, or asks for the next piece of the report.
        if ballot != self.state.promised && !(is_free && is_kept) {
            context.send(node, Message::Refused { ballot, promised: highest });
            return;
        }

        if ballot != self.state.promised {
            self.enter(context, ballot);
        }
        self.state.report(context, node, from);
    }

    /// Promises a ballot whose proposer is not yet known to lead.
    pub(crate) fn enter(&mut self, context: &mut Context<'_, Self>, ballot: Ballot) {
        self.state.promise(context, ballot);
        self.become_(context, Becomes::Follower { leader: None });
    }

    /// Handles a message from a leader: follows it, unless a higher ballot is promised.
    pub(crate) fn follow(
        &mut self,
        context: &mut Context<'_, Self>,
        leader: NodeId,
        ballot: Ballot,
    ) -> Option<(&mut Follower, &mut State<R>)> {
        self.state.observe_ballot(ballot);
        let promised = self.state.promised;

        // The promise forbids lower ballots (§2.2, P1a). The refusal notifies the outdated leader.
        if ballot < promised && self.state.rules().promises_are_kept() {
            context.send(leader, Message::Refused { ballot, promised });
            return None;
        }

        // An acceptor may accept a ballot whose `Prepare` it missed. That implies the promise.
        if ballot != promised {
            self.enter(context, ballot);
        }

        match &self.role {
            Role::Leader(_) => return None,
            // The old leader goes on until it receives the successor's `Prepare`. A successor that
            // returned to it would drop the promises, and leave the group without a leader.
            Role::Candidate(candidate) if candidate.handover == Some(ballot) => return None,
            Role::Follower(follower) if follower.leader == Some(leader) => {}
            Role::Follower(_) | Role::Candidate(_) => {
                self.become_(context, Becomes::Follower { leader: Some(leader) });
            }
        }

        let Role::Follower(follower) = &mut self.role else { return None };
        self.state.led();
        follower.record_contact(&self.state, context);
        Some((follower, &mut self.state))
    }

    pub(crate) fn promised(
        &mut self,
        context: &mut Context<'_, Self>,
        node: NodeId,
        ballot: Ballot,
        answer: CandidateAnswer,
    ) {
        self.state.answered(ballot);

        // A report for an earlier ballot may lack values that the acceptor has accepted since
        // (§2.2).
        let any = !self.state.rules().own_ballot_only();
        let becomes = match &mut self.role {
            Role::Candidate(candidate) if candidate.ballot == ballot || any => {
                candidate.promised(&mut self.state, context, node, answer)
            }
            Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) => Becomes::Same,
        };
        self.become_(context, becomes);
    }

    /// Handles a refusal from a node that promised a higher ballot or has a live leader. A leader
    /// that a member refuses campaigns for a higher ballot at once: the competing ballot has no
    /// leader, or this leader would have received its messages. A node that may not lead and sent a
    /// `Learn` promises the peer's higher ballot, so that its next request is answered.
    pub(crate) fn refused(
        &mut self,
        context: &mut Context<'_, Self>,
        node: NodeId,
        ballot: Ballot,
        promised: Ballot,
    ) {
        self.state.observe_ballot(promised);
        self.state.answered(ballot);
        if self.polls_peers(context.now()) && self.state.promised == ballot && promised > ballot {
            return self.enter(context, promised);
        }

        let becomes = match &mut self.role {
            Role::Candidate(candidate) if candidate.ballot == ballot => {
                candidate.refused(&self.state, node)
            }
            Role::Leader(_)
                if self.state.promised == ballot
                    && promised > ballot
                    && self.state.replica.members.current().contains(node) =>
            {
                Becomes::Candidate { handover: None }
            }
            Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) => Becomes::Same,
        };
        self.become_(context, becomes);
    }

    /// Whether this node has no leader, may not lead, and is free to promise any ballot.
    fn polls_peers(&self, now: Instant) -> bool {
        let is_alone = matches!(&self.role, Role::Follower(follower) if follower.leader.is_none());
        is_alone && !self.state.may_lead() && self.state.replica.bound_for(now).is_zero()
    }

    /// Handles `TakeOver`. Starts phase 1 at once if this node has exactly the values that the
    /// leader had proposed. A node that has fallen behind since would only stall the group.
    pub(crate) fn take_over(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        ballot: Ballot,
        last: Index,
    ) {
        let Some((follower, state)) = self.follow(context, from, ballot) else { return };
        if follower.has_exactly(state, last) && state.may_lead() {
            self.become_(context, Becomes::Candidate { handover: Some(ballot) });
        }
    }

    /// Handles the election timeout: the leader was silent, phase 1 failed, or a leader must check
    /// its quorum.
    pub(crate) fn election_timeout(&mut self, context: &mut Context<'_, Self>) {
        self.state.timed_out();
        let bound = self.state.replica.bound_for(context.now());
        let becomes = match &mut self.role {
            Role::Leader(leader) => leader.check_quorum(&self.state, context),
            // A candidate promises its own ballot, which the lease promise forbids. The random
            // delay separates followers whose promises end together (§2.4).
            Role::Follower(_) | Role::Candidate(_) if !bound.is_zero() => {
                let timing = &self.state.config.timing;
                let spread = timing.election_timeout_max() - timing.election_timeout_min();
                let later = spread.min(timing.election_timeout_min() / 2);
                let timeout = context.random().duration(bound, bound + later);
                context.set_timer(Timer::Election, timeout);
                Becomes::Same
            }
            Role::Follower(_) | Role::Candidate(_) if self.state.may_lead() => {
                Becomes::Candidate { handover: None }
            }
            Role::Follower(follower) => {
                if let Some(transfer) = follower.requests.transfer.take() {
                    context.emit_all_now(transfer.end(None));
                }
                follower.wait(&self.state, context);
                self.state.poll_peers(context);

                // This node may have been removed, and its last known leader may be out of date.
                Becomes::Follower { leader: None }
            }
            Role::Candidate(_) => Becomes::Follower { leader: None },
        };
        self.become_(context, becomes);
    }
}
