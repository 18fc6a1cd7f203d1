//! A leader accepts forwarded proposals (decision 0007). It accepts each once, even if the network
//! duplicates it, and answers with the index before it sends the entry.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{Refusal, ReplicatedLog as _};
use synod_engine::NodeId;
use synod_log::{Forwarded, Owner};

use crate::role::{Leader, Role};
use crate::state::{Context, State};
use crate::{Message, Raft, Rules};

impl<R: Rules> Raft<R> {
    /// Handles forwarded proposals. A non-leader refuses them, unless it may have led this term and
    /// appended them. In that case it does not answer, and the follower may never learn the
    /// outcome.
    pub(crate) fn forwarded(
        &mut self,
        context: &mut Context<'_, R>,
        from: NodeId,
        lane: u64,
        first: u64,
        commands: Vec<Bytes>,
    ) {
        if let Role::Leader(leader) = &mut self.role {
            leader.forwarded(&self.state, from, lane, first, commands);
        } else if self.state.hard.vote != Some(self.state.me()) {
            let refusal = Refusal::NotLeader { leader: self.status().leader };
            let (term, answers) = (self.state.term(), vec![Err(refusal); commands.len()]);
            context.send(from, Message::Forwarded { term, lane, first, answers });
        }
    }
}

impl Leader {
    /// Queues or refuses the proposals that a member forwarded.
    pub(crate) fn forwarded<R: Rules>(
        &mut self,
        state: &State<R>,
        from: NodeId,
        lane: u64,
        first: u64,
        commands: Vec<Bytes>,
    ) {
        let Some(follower) = self.followers.get(&from) else { return };
        let is_arbiter = follower.is_arbiter();
        let is_new = self.lanes.take(from, lane, first, commands.len() as u64);
        if !is_new && state.rules().forwarded_once() {
            return;
        }
        for (number, command) in (first..).zip(commands) {
            let forwarded = Forwarded { from, lane, number };
            // An arbiter would never see the commit, so its users are redirected to the leader.
            let taken = match is_arbiter {
                true => Err(Refusal::NotLeader { leader: Some(state.me()) }),
                false => self.takes(state, &command),
            };
            match taken {
                Ok(()) => self.proposals.gather(Owner::Peer(forwarded), command),
                Err(refusal) => self.lanes.refuse(forwarded, refusal),
            }
        }
    }

    /// Answers the forwarded proposals that were appended or refused.
    pub(super) fn answer_forwarded<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let term = state.term();
        for (from, lane, first, answers) in self.lanes.receipts(self.proposals.placed()) {
            context.send_now(from, Message::Forwarded { term, lane, first, answers });
        }
    }
}
