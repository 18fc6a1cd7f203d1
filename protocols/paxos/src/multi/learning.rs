//! Catch-up on missed chosen values (*Paxos Made Simple* §2.3): the requests, and the handling of
//! their answers in each role.
//!
//! Next: `serving.rs` for where the values come from.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_consensus::{Batch, Index, Membership, Snapshot};
use synod_engine::{Context, NodeId};

use crate::Ballot;
use crate::multi::role::{Becomes, Role};
use crate::multi::state::State;
use crate::multi::{Message, MultiPaxos, Rules};

impl<R: Rules> MultiPaxos<R> {
    /// Handles `Learn` from a follower, a candidate, or a node without a leader. The values known
    /// here were chosen in ballots up to this node's promise, so a node that promised at least that
    /// ballot may accept them.
    pub(crate) fn learn_asked(
        &mut self,
        context: &mut Context<'_, Self>,
        node: NodeId,
        ballot: Ballot,
        from: Index,
    ) {
        let promised = self.state.promised;

        // The requester stores learned values in its own ballot. If that were below the ballot that
        // chose them, it could get two values for one instance.
        if ballot < promised {
            context.send(node, Message::Refused { ballot, promised });
        } else if let Role::Leader(leader) = &mut self.role
            && ballot == promised
        {
            leader.learn_asked(&mut self.state, context, node, ballot, from);
        } else {
            self.state.serve(context, node, ballot, from);
        }
    }

    /// Handles chosen values that this node lacked.
    pub(crate) fn learned(
        &mut self,
        context: &mut Context<'_, Self>,
        values: Vec<Batch>,
        chosen: Index,
    ) {
        let becomes = match &mut self.role {
            Role::Follower(follower) => {
                follower.learned(&mut self.state, context, values, chosen);
                Becomes::Same
            }
            Role::Candidate(candidate) => {
                let known = self.state.learn(context, values);
                self.state.commit_to(context, known, |_| Vec::new());
                candidate.learned(&mut self.state, context)
            }
            // A leader learned all it needs in phase 1, so the answer is late.
            Role::Leader(_) => Becomes::Same,
        };
        self.become_(context, becomes);
    }

    /// Handles a snapshot in place of missing values. Its data is already durable here.
    pub(crate) fn install(
        &mut self,
        context: &mut Context<'_, Self>,
        snapshot: Snapshot,
        members: Arc<Membership>,
    ) {
        let becomes = match &mut self.role {
            Role::Follower(follower) => {
                follower.install(&mut self.state, context, snapshot, members);
                Becomes::Same
            }
            Role::Candidate(candidate) if snapshot.index > self.state.replica.commit => {
                self.state.install(context, snapshot, members);
                candidate.learned(&mut self.state, context)
            }
            Role::Candidate(_) | Role::Leader(_) => Becomes::Same,
        };
        self.become_(context, becomes);
    }
}

impl<R: Rules> State<R> {
    /// Asks a random peer for missed values, when there is no leader and this node believes that it
    /// may not lead. A missed membership change may allow it to lead, and only the removed members
    /// may know that the change is chosen. A non-member with no accepted values beyond the chosen
    /// ones does not ask.
    pub(crate) fn poll_peers(&self, context: &mut Context<'_, MultiPaxos<R>>) {
        let me = self.me();
        let members = self.replica.members.current();
        if !members.contains(me) && self.slots.last() <= self.replica.commit {
            return;
        }

        let others = members.iter().map(|member| member.node).filter(|node| *node != me);
        let others: Vec<_> = others.collect();
        if others.is_empty() {
            return;
        }

        // Any one peer may be down or equally uninformed, so each attempt draws another.
        let node = others[context.random().below(others.len() as u64) as usize];
        let ballot = self.promised;
        let from = self.replica.commit.next();
        context.send_now(node, Message::Learn { ballot, from });
    }
}
