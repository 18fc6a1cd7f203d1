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
        // Ignoring the request would be safe too. The refusal lets the proposer give up early.
        if let Some(promised) = self.above(config, ballot) {
            return context.send(from, Message::Refused { ballot, promised });
        }

        if self.promised != Some(ballot) {
            self.promised = Some(ballot);
            if config.rules.promise_is_durable() {
                context.persist(Record::Promise(ballot));
            }
        }

        // The reported proposal may be chosen, so the proposer must know it (§2.2, P2c). The reply
        // is held until the promise is durable (§2.5).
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
        // The proposer of the higher ballot relies on this acceptor's report staying complete
        // (§2.2, P1a).
        if let Some(promised) = self.above(config, proposal.ballot) {
            let ballot = proposal.ballot;
            return context.send(from, Message::Refused { ballot, promised });
        }

        if self.accepted.as_ref() != Some(proposal) {
            // The `Prepare` may never have arrived here. Raising the promise keeps a lower ballot
            // from replacing this acceptance.
            self.promised = Some(proposal.ballot);
            self.accepted = Some(proposal.clone());
            if config.rules.accept_is_durable() {
                context.persist(Record::Accept(proposal.clone()));
            }
        }

        // The reports are held: a value that a learner counts must survive a crash (§2.5).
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
