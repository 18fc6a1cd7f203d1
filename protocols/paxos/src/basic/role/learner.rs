//! The learner: finds out what a majority of the acceptors has accepted (§2.3).
//!
//! A learner is notified by the acceptors or by a distinguished learner. Without the outcome it
//! also asks periodically, because messages are lost, distinguished learners fail, and a restart
//! erases the acceptances that it had received.
//!
//! Asking may never succeed. An acceptor reports only its last acceptance, and after crashes and
//! lost messages each may be in a different ballot, so no majority is visible. Only a new ballot
//! can then show whether a value is chosen (§2.3, last paragraph). After enough fruitless rounds,
//! the learner asks a proposer to start one.

use synod_engine::{Context, NodeId, SmallMap};

use crate::basic::node::Paxos;
use crate::basic::{Config, Message, Proposal, Rules, Timer};

#[derive(Clone, Default, Hash)]
pub(crate) struct Learner {
    /// The highest proposal that each acceptor is known to have accepted.
    pub(crate) accepted: SmallMap<NodeId, Proposal>,
    /// The number of `Ask` rounds since the first known acceptance.
    failed: u32,
}

impl Learner {
    /// Records an acceptance. Returns the proposal if it now has a majority, which means that its
    /// value is chosen.
    pub(crate) fn accepted<R: Rules>(
        &mut self,
        config: &Config<R>,
        from: NodeId,
        proposal: Proposal,
    ) -> Option<Proposal> {
        // An acceptor's ballots only rise, so a lower one is a delayed message.
        let outdated =
            self.accepted.get(&from).is_some_and(|known| known.ballot >= proposal.ballot);
        if outdated || !config.acceptors.contains(from) {
            return None;
        }

        self.accepted.insert(from, proposal.clone());

        // A value is chosen by a majority within one ballot (§2.2). The same value accepted in
        // different ballots can still lose against a value from a ballot between them.
        let agrees = |node| {
            self.accepted.get(&node).is_some_and(|other| {
                other.ballot == proposal.ballot
                    || !config.rules.acceptances_match_ballot() && other.value == proposal.value
            })
        };
        let majority = config.acceptors.is_quorum(agrees);
        (majority || !config.rules.majority_of_acceptances()).then_some(proposal)
    }

    /// Asks all acceptors and learners for the outcome, and schedules the next round.
    pub(crate) fn ask<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Paxos<R>>,
    ) {
        let learners = config.learners.iter().copied();
        let learners = learners.filter(|node| !config.acceptors.contains(*node));

        // This node's own acceptor may be needed for a majority, and reports only to the
        // distinguished learners by itself.
        let asks_itself =
            config.acceptors.contains(config.node) && !config.is_notified(config.node);
        let asked = config.acceptors.iter().chain(learners);
        for node in asked.filter(|node| *node != config.node || asks_itself) {
            context.send_now(node, Message::Ask);
        }

        self.settle(config, context);
        Self::ask_later(config, context);
    }

    /// Asks a proposer for a new ballot with the highest accepted value, as a client would. That
    /// ballot yields any value that is or may yet be chosen.
    fn settle<R: Rules>(&mut self, config: &Config<R>, context: &mut Context<'_, Paxos<R>>) {
        // A learner has no value of its own, and may only ask for one that a client proposed.
        let last = self.accepted.values().max_by_key(|proposal| proposal.ballot);
        let Some(Proposal { value, .. }) = last else { return };
        self.failed = self.failed.saturating_add(1);

        // A new ballot would preempt one that is about to finish (§2.4).
        if self.failed <= config.vain_asks {
            return;
        }

        let any = context.random().below(config.proposers.len() as u64) as usize;
        if let Some(proposer) = config.proposers.iter().nth(any) {
            context.send_now(*proposer, Message::Request { value: value.clone() });
        }
    }

    /// Sets the timer for the next `Ask` round.
    pub(crate) fn ask_later<R: Rules>(config: &Config<R>, context: &mut Context<'_, Paxos<R>>) {
        let after = context.random().duration(config.ask(), 2 * config.ask());
        context.set_timer(Timer::Ask, after);
    }
}
