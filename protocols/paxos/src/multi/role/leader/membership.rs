//! Membership changes at the leader: one voter at a time, or several through a joint membership,
//! which the leader ends automatically.
//!
//! A membership is an ordinary value, and takes effect from the next instance on (*Paxos Made
//! Simple* §3). The *window closes* after it: nothing further is proposed until
//!
//! 1. the old members have chosen the value; and
//! 2. a majority of the new members confirms, in the leader's ballot, that it durably knows that
//!    the value is chosen, and therefore holds everything before it.
//!
//! Only then does the leader commit the change and report it to its user. The old members may then
//! be shut down permanently.
//!
//! A change is proposed only once everything before it is chosen. It therefore replaces the
//! membership that it was derived from, in whichever ballot it is proposed again. Otherwise a
//! change accepted after a value that ends up not chosen could follow a different change and undo
//! it. The resulting majorities might share no node with the current ones.
//!
//! A candidate that is unaware of the change may get promises from a majority of the old members.
//! It then receives everything that an informed leader of a lower ballot got accepted after the
//! change. The reason is that this majority shares a node with every majority of the new members,
//! since voters change one at a time or through a joint membership. If it receives any such value,
//! the new members must decide on it. The leader then makes the change known, and runs phase 1 with
//! them in a higher ballot. If it receives none, nothing was chosen there, nor will be in a lower
//! ballot.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use synod_consensus::{BadChange, Batch, Change, Event, Index, Membership, Payload, Peer, Refusal};
use synod_engine::quorum::Quorum;
use synod_engine::{NodeId, Token};
use synod_log::{Followers, Presence, Successor};

use crate::multi::progress::Progress;
use crate::multi::role::{Becomes, Leader};
use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules};

impl Leader {
    /// Handles a membership change. Its value closes the window once proposed.
    pub(crate) fn change<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        token: Token,
        changes: &[Change],
    ) {
        match self.next_members(state, changes) {
            Ok(members) => {
                // Proposals that arrived before the change keep their place before it.
                self.propose_gathered(state, context);
                self.next = Some((members, Some(token)));
            }
            Err(refusal) => context.emit_now(Event::Refused { token, refusal }),
        }
    }

    /// Computes the membership after the changes in `changes`. A change must be allowed now, new
    /// voters must have caught up, and enough voters must respond to complete it.
    fn next_members<R: Rules>(
        &self,
        state: &State<R>,
        changes: &[Change],
    ) -> Result<Membership, Refusal> {
        // An acceptor without values would promise that nothing was chosen.
        if changes.iter().any(Change::adds_arbiter) {
            return Err(Refusal::BadChange(BadChange::NoArbiters));
        }

        let members = &state.replica.members;
        let rules = state.rules();

        // Majorities are only guaranteed to overlap between consecutive memberships. The adopted
        // values may hold a change too, so they must be chosen first.
        let is_none = self.closed.is_none() && self.next.is_none();
        let is_over = is_none && !members.current().is_joint();
        let is_due =
            state.replica.commit >= self.adopted && (is_over || !rules.one_change_at_a_time());
        if !is_due || self.requests.transfer.is_some() || self.has_resigned {
            return Err(Refusal::ChangePending);
        }

        let standing = |node| self.followers.standing(node);
        members.changed(changes, (state.me(), self.last), standing)
    }

    /// Proposes the next membership, once everything before it is chosen.
    fn propose_members<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        // An earlier instance that is still open could end up holding another change.
        let is_chosen = state.replica.commit == self.last || !state.rules().change_follows_chosen();
        let is_due = is_chosen && self.requests.transfer.is_none();
        let Some((members, token)) = self.next.take_if(|_| is_due) else { return };

        let payload = Payload::Members(Arc::new(members));
        let index = self.last.next();
        if let Some(token) = token {
            self.requests.proposals.appended(index, token);
        }

        self.store(state, context, &Batch::new(index, state.promised.epoch(), vec![payload]));
        self.close(state, index);
    }

    /// Closes the window: no value is proposed after the membership change at `index`.
    pub(super) fn close<R: Rules>(&mut self, state: &State<R>, index: Index) {
        assert_eq!(index, self.last, "the window closes at the last proposed value");
        if state.rules().window_closes_for_change() {
            self.closed = Some(index);
            self.is_closed_chosen = false;
            self.is_noted = false;
        }
    }

    /// The instance at which the window is closed, and the quorum that applies after it.
    fn new_quorum<R: Rules>(&self, state: &State<R>) -> Option<(Index, Quorum)> {
        let closed = self.closed?;

        // The change is not committed here yet, so its members are read from the value itself.
        let entry = state.slots.run_from(closed, 0);
        let members =
            entry.as_ref().and_then(Batch::members).unwrap_or(state.replica.members.current());
        let quorum = members.quorum();
        let both = state.rules().both_majorities();
        Some((closed, if both { quorum } else { Quorum::of(quorum.incoming().clone()) }))
    }

    /// Whether a majority of the new members knows that the change is chosen.
    pub(super) fn is_change_known<R: Rules>(&self, state: &State<R>) -> bool {
        let Some((closed, quorum)) = self.new_quorum(state) else { return true };
        let knows = |node: NodeId| match self.followers.get(&node) {
            Some(progress) => progress.chosen >= closed,
            None => node == state.me() && self.noted >= closed,
        };
        quorum.is_quorum(knows) || !state.rules().new_majority_holds_prefix()
    }

    /// Persists that the change is chosen. A held message to this node confirms it once it is
    /// durable.
    fn note_chosen<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        closed: Index,
    ) {
        assert!(self.is_closed_chosen, "only a chosen change is recorded as chosen");

        state.mark_chosen(context, closed);
        if !core::mem::replace(&mut self.is_noted, true) {
            let ballot = state.promised;
            let prefix = state.replica.commit;
            let accepted = Message::Accepted { ballot, prefix, beyond: None, chosen: closed };
            context.send(state.me(), accepted);
        }
    }

    /// Opens the window once the new members are ready, and then leaves a joint membership. Once
    /// this node's own removal is complete, transfers leadership to the best voter, or steps down
    /// if none takes over.
    pub(super) fn settle_members<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        if let Some(closed) = self.closed {
            if self.is_closed_chosen {
                self.note_chosen(state, context, closed);
            }
            if state.replica.commit < closed {
                return Becomes::Same;
            }
            self.closed = None;
            self.is_closed_chosen = false;

            // Phase 1 asked only the old members, whose reports do not settle the later instances.
            if self.is_cut && state.rules().values_behind_change_are_asked_for_again() {
                return Becomes::Candidate { handover: None };
            }
        }

        if state.replica.commit < self.adopted {
            return Becomes::Same;
        }

        // The joint membership is in force, so the old members can no longer decide alone.
        if state.replica.members.current().is_joint() && self.next.is_none() {
            self.next = Some((state.replica.members.current().after_joint(), None));
        }

        if self.next.is_some() {
            self.propose_members(state, context);
            return Becomes::Same;
        }

        if state.replica.is_voter() || self.requests.transfer.is_some() {
            return Becomes::Same;
        }

        // A transfer saves the group an election timeout. It is tried only once, so that a removed
        // leader does not stay for ever.
        let eligible = state.replica.successors(&self.followers);
        let best = Successor::best(eligible, self.last);
        let successor = best.filter(|_| !self.has_resigned);
        let Some(successor) = successor else { return Becomes::Follower { leader: None } };
        self.has_resigned = true;
        self.requests.begin_transfer(&state.replica, context, successor, None);
        Becomes::Same
    }

    /// Updates the set of followers from the membership.
    pub(super) fn follow_members<R: Rules>(&mut self, state: &mut State<R>) {
        let next = state.replica.commit.next();
        synod_log::follow_members(&mut self.followers, &state.replica, |member| {
            state.serving.forget(member.node);
            Progress::new(next, Presence::of(member))
        });
    }

    /// Whether a majority of the members durably knows the current membership.
    pub(crate) fn members_are_known<R: Rules>(&self, state: &State<R>) -> bool {
        let knows = |node: NodeId| match self.followers.get(&node) {
            Some(progress) => progress.chosen >= self.since,
            None => node == state.me(),
        };
        state.quorum().is_quorum(knows)
    }

    /// The status of the other members.
    pub(crate) fn peers<R: Rules>(&self, state: &State<R>) -> Vec<Peer> {
        synod_log::peers(&self.followers, |node, _| state.serving.installs(node))
    }
}
