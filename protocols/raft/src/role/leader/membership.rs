//! Membership changes at the leader (§6; thesis chapter 4): one voter at a time, or several through
//! a joint membership, which the leader ends automatically.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use synod_consensus::{Batch, Change, Event, MemberRole, Membership, Payload, Peer, Refusal};
use synod_engine::Token;
use synod_log::{Followers, Presence, Successor};

use crate::Rules;
use crate::progress::{Mode, Progress};
use crate::role::{Becomes, Leader};
use crate::state::{Context, State};

impl Leader {
    /// Handles a membership change. Its entry takes effect as soon as it is appended (§6; thesis
    /// §4.1).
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
                self.append_gathered(state, context);
                self.requests.proposals.appended(state.log.last().index.next(), token);
                self.store_members(state, context, members);
            }
            Err(refusal) => context.emit_now(Event::Refused { token, refusal }),
        }
    }

    /// Computes the membership after the changes in `changes`. A change must be allowed now, new
    /// voters must have caught up (thesis §4.2.1), and enough voters must respond to commit it.
    pub(super) fn next_members<R: Rules>(
        &self,
        state: &State<R>,
        changes: &[Change],
    ) -> Result<Membership, Refusal> {
        let members = &state.replica.members;
        let rules = state.rules();

        // An earlier leader may have left an uncommitted change on other nodes, whose majority need
        // not overlap with this one's. Committing the no-op rules it out (thesis §4.1, as corrected
        // in 2015).
        let is_current = state.replica.commit >= self.noop || !rules.noop_before_change();

        // Majorities are only guaranteed to overlap between consecutive memberships (thesis §4.1).
        let is_settled = members.since() <= state.replica.commit && !members.current().is_joint();
        let is_due = is_current && (is_settled || !rules.one_change_at_a_time());
        if !is_due || self.requests.transfer.is_some() {
            return Err(Refusal::ChangePending);
        }

        let standing = |node| self.followers.standing(node);
        members.changed(changes, (state.me(), state.log.last().index), standing)
    }

    /// Appends a membership entry and starts replicating to its members.
    pub(super) fn store_members<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        members: Membership,
    ) {
        let payload = Payload::Members(Arc::new(members));
        let index = state.log.last().index.next();
        self.store(state, context, Batch::new(index, state.term(), vec![payload]));
        self.follow_members(state);

        // The lease was granted by the old members, and must be earned again from the new ones.
        self.requests.promises.members_changed();
    }

    /// Updates the set of followers from the membership.
    pub(super) fn follow_members<R: Rules>(&mut self, state: &State<R>) {
        let next = state.log.last().index.next();
        synod_log::follow_members(&mut self.followers, &state.replica, |member| {
            match member.seat == MemberRole::Arbiter {
                true => Progress::arbiter(Presence::of(member)),
                false => Progress::new(next, Presence::of(member)),
            }
        });
    }

    /// Leaves a joint membership once it is committed (§6). Once this node's own removal is
    /// committed, transfers leadership to the best voter, or steps down if none takes over (thesis
    /// §4.2.2, §3.10).
    pub(super) fn settle_members<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        // Each step below waits for the newest membership to be committed under this leader.
        if state.replica.members.since() > state.replica.commit || self.noop > state.replica.commit
        {
            return Becomes::Same;
        }

        // The old members can no longer decide alone, so the new ones may (§6).
        if state.replica.members.current().is_joint() {
            let next = state.replica.members.current().after_joint();
            self.store_members(state, context, next);
            return Becomes::Same;
        }

        if state.replica.is_voter() || self.requests.transfer.is_some() {
            return Becomes::Same;
        }

        // A transfer saves the group an election timeout. It is tried only once, so that a removed
        // leader does not stay for ever.
        let eligible = state.replica.successors(&self.followers);
        let best = Successor::best(eligible, state.log.last().index);
        let successor = best.filter(|_| !self.has_resigned);
        let Some(successor) = successor else { return Becomes::Follower { leader: None } };
        self.has_resigned = true;
        self.requests.begin_transfer(&state.replica, context, successor, None);
        Becomes::Same
    }

    /// The status of the other members.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        synod_log::peers(&self.followers, |_, progress| {
            matches!(progress.mode, Mode::Install { .. })
        })
    }
}
