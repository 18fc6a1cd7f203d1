//! The term rule (§5.1): a node enters any later term that it sees, and sends its own term to a
//! peer in an earlier one.
//!
//! Next: the dispatch table in `node.rs`.

use synod_consensus::Index;
use synod_engine::{Context, NodeId};

use crate::record::HardState;
use crate::role::Becomes;
use crate::{AppendResult, Message, Raft, ReadResult, Rules, Term};

impl<R: Rules> Raft<R> {
    /// Enters the message's term if it is higher. Returns whether to handle the message: it is of
    /// the current term (§5.1), or it refuses a pre-vote. A refusing node may still be in an
    /// earlier term.
    pub(crate) fn observe_term(
        &mut self,
        context: &mut Context<'_, Self>,
        message: &Message,
    ) -> bool {
        // These messages carry a proposed term. Entering it would cause the disruption that the
        // pre-vote exists to prevent (thesis §9.6).
        if matches!(message, Message::PreVote { .. } | Message::PreVoteReply { granted: true, .. })
        {
            return true;
        }

        let term = message.term();
        if term > self.state.term() {
            self.enter(context, term);
        }

        // A reply of an earlier term describes a vote or a log that may have changed since.
        let is_refusal = matches!(message, Message::PreVoteReply { granted: false, .. });
        term == self.state.term()
            || is_refusal
            || message.is_reply() && !self.state.rules().replies_are_of_this_term()
    }

    /// Enters a later term, with no vote cast.
    pub(crate) fn enter(&mut self, context: &mut Context<'_, Self>, term: Term) {
        assert!(term > self.state.term(), "a node enters only a later term");
        let hard = HardState { term, vote: None };
        if self.state.rules().vote_is_durable() {
            self.state.set_hard(context, hard);
        } else {
            self.state.hard = hard;
        }

        // The sender of a later term need not be its leader, so none is known yet (§5.1).
        self.become_(context, Becomes::Follower { leader: None });
    }

    /// Answers a request of an earlier term with the current term, and no other information.
    pub(crate) fn answer_from_later_term(
        &self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        message: &Message,
    ) {
        let term = self.state.term();

        // The sender may lead this very term by the time the answer arrives. Index 0 and round 0
        // ensure that it then confirms nothing.
        let answer = match message {
            Message::Vote { .. } => Message::VoteReply { term, granted: false },
            Message::Append { .. } | Message::Install { .. } => {
                let nothing = AppendResult::Matches(Index::ZERO);
                Message::AppendReply { term, result: nothing }
            }
            Message::Heartbeat { .. } | Message::TimeoutNow { .. } | Message::Rest { .. } => {
                Message::HeartbeatReply { term, round: 0, promise_ms: 0 }
            }
            Message::ReadIndex { id, .. } => {
                Message::ReadIndexReply { term, id: *id, result: ReadResult::NotLeader }
            }
            Message::Pull { .. }
            | Message::Pulled { .. }
            | Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::Forward { .. }
            | Message::Forwarded { .. }
            | Message::ReadIndexReply { .. } => return,
        };
        context.send(from, answer);
    }
}
