//! A leader accepts forwarded proposals (decision 0007). It accepts each once, even if the network
//! duplicates it, and answers with the index before it sends the entry.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{Refusal, ReplicatedLog as _};
use synod_engine::NodeId;
use synod_log::{Forwarded, Owner};

use crate::Ballot;
use crate::multi::role::{Leader, Role};
use crate::multi::state::{Context, State};
use crate::multi::{Message, MultiPaxos, Rules};

impl<R: Rules> MultiPaxos<R> {
    /// Handles forwarded proposals. A non-leader refuses them, unless it may have led this ballot
    /// and proposed them. In that case it does not answer, and the follower may never learn the
    /// outcome.
    pub(crate) fn forwarded(
        &mut self,
        context: &mut Context<'_, R>,
        from: NodeId,
        ballot: Ballot,
        lane: u64,
        first: u64,
        commands: Vec<Bytes>,
    ) {
        let is_current = ballot == self.state.promised;
        if let Role::Leader(leader) = &mut self.role
            && is_current
        {
            leader.forwarded(&self.state, from, lane, first, commands);
        } else if ballot.proposer != self.state.me() {
            let refusal = Refusal::NotLeader { leader: self.status().leader };
            let answers = vec![Err(refusal); commands.len()];
            context.send(from, Message::Forwarded { ballot, lane, first, answers });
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
        if !self.followers.contains_key(&from) {
            return;
        }
        let is_new = self.lanes.take(from, lane, first, commands.len() as u64);
        if !is_new && state.rules().forwarded_once() {
            return;
        }
        for (number, command) in (first..).zip(commands) {
            let forwarded = Forwarded { from, lane, number };
            match self.takes(state, &command) {
                Ok(()) => self.proposals.gather(Owner::Peer(forwarded), command),
                Err(refusal) => self.lanes.refuse(forwarded, refusal),
            }
        }
    }

    /// Answers the forwarded proposals that were proposed or refused.
    pub(super) fn answer_forwarded<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        let ballot = state.promised;
        for (from, lane, first, answers) in self.lanes.receipts(self.proposals.placed()) {
            context.send_now(from, Message::Forwarded { ballot, lane, first, answers });
        }
    }
}
