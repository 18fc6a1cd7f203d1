//! The acceptor, which holds the group's durable state (§2.2).
//!
//! An acceptor promises ballots and accepts proposals, and forgets neither. All its messages are
//! held until its records are durable.

use synod_engine::{Context, NodeId};

use crate::basic::node::Paxos;
use crate::basic::{Ballot, Config, Message, Proposal, Record, Rules};

#[derive(Clone, Default, Hash)]
pub(crate) struct Acceptor {
    /// The ballot below which nothing is accepted.
    pub(crate) promised: Option<Ballot>,
    /// The last accepted proposal.
    pub(crate) accepted: Option<Proposal>,
}

impl Acceptor {
    /// Phase 1b. A ballot that was promised before is promised again: the answer may have been lost.
    pub(crate) fn prepare<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Paxos<R>>,
        from: NodeId,
        ballot: Ballot,
    ) {
        if let Some(promised) = self.above(config, ballot) {
            return context.send(from, Message::Refused { ballot, promised });
        }
        if self.promised != Some(ballot) {
            self.promised = Some(ballot);
            if config.rules.promise_is_durable() {
                context.persist(Record::Promise(ballot));
            }
        }
        context.send(from, Message::Promise { ballot, accepted: self.accepted.clone() });
    }

    /// Phase 2b. A repeated proposal is reported again, since the first report may have been lost.
    pub(crate) fn accept<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Paxos<R>>,
        from: NodeId,
        proposal: &Proposal,
    ) {
        if let Some(promised) = self.above(config, proposal.ballot) {
            let ballot = proposal.ballot;
            return context.send(from, Message::Refused { ballot, promised });
        }
        if self.accepted.as_ref() != Some(proposal) {
            self.promised = Some(proposal.ballot);
            self.accepted = Some(proposal.clone());
            if config.rules.accept_is_durable() {
                context.persist(Record::Accept(proposal.clone()));
            }
        }
        for learner in config.notified() {
            context.send(learner, Message::Accepted { proposal: proposal.clone() });
        }
    }

    /// Resends the last acceptance to a learner (§2.3).
    pub(crate) fn ask<R: Rules>(&self, context: &mut Context<'_, Paxos<R>>, from: NodeId) {
        if let Some(proposal) = self.accepted.clone() {
            context.send(from, Message::Accepted { proposal });
        }
    }

    /// The promised ballot, if it is above `ballot` and must be kept.
    fn above<R: Rules>(&self, config: &Config<R>, ballot: Ballot) -> Option<Ballot> {
        self.promised.filter(|promised| *promised > ballot && config.rules.promises_are_kept())
    }
}
