//! The proposer: gets a ballot promised by a majority, then a value accepted in it (§2.2).
//!
//! ```text
//!   Request ──▶ Preparing ──majority promised──▶ Accepting ──▶ the learners know
//!                 ▲    │                           │    │
//!                 │    └──refused──▶ Delayed ◀─────┘    │
//!                 └──────Retry──────────┴───────────────┘   with a higher ballot
//! ```

use core::time::Duration;

use synod_engine::quorum::{Outcome, Tally};
use synod_engine::{Context, NodeId, SmallSet};

use crate::basic::node::Paxos;
use crate::basic::{Ballot, Config, Message, Proposal, Record, Rules, Timer, Value};

#[derive(Clone, Default, Hash)]
pub(crate) struct Proposer {
    /// The highest round that this proposer has used or seen.
    pub(crate) round: u64,
    /// The work in progress, or `None` without a request.
    pub(crate) work: Option<Work>,
}

#[derive(Clone, Hash)]
pub(crate) struct Work {
    /// The value to propose, unless an accepted one must be adopted.
    pub(crate) value: Value,
    /// The nodes that wait for the outcome. Bounded by the number of nodes.
    clients: SmallSet<NodeId>,
    /// The number of abandoned ballots.
    failed: u32,
    /// The present attempt.
    pub(crate) phase: Phase,
}

#[derive(Clone, Hash)]
pub(crate) enum Phase {
    /// Phase 1: waiting for promises.
    Preparing {
        ballot: Ballot,
        promises: Tally,
        /// Among the promises, the accepted proposal whose value must be adopted.
        accepted: Option<Proposal>,
    },
    /// Phase 2: waiting for the outcome.
    Accepting { proposal: Proposal, refusals: Tally },
    /// Refused: backing off in favour of another proposer.
    Delayed,
}

impl Proposer {
    /// Handles a client's request. The first value is the one to propose; later requests wait for
    /// the same outcome.
    pub(crate) fn request<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Paxos<R>>,
        from: NodeId,
        value: Value,
    ) {
        match &mut self.work {
            Some(work) => {
                work.clients.insert(from);
            }
            None => {
                let clients = SmallSet::from([from]);
                self.work = Some(Work { value, clients, failed: 0, phase: Phase::Delayed });
                self.prepare(config, context);
            }
        }
    }

    /// Phase 1a: the next higher ballot.
    fn prepare<R: Rules>(&mut self, config: &Config<R>, context: &mut Context<'_, Paxos<R>>) {
        let Some(work) = &mut self.work else { return };

        // Wrapping around would reuse a ballot.
        let Some(round) = self.round.checked_add(1) else { return };
        self.round = round;
        let ballot = Ballot { round, proposer: Self::signature(config) };
        work.phase = Phase::Preparing { ballot, promises: Tally::default(), accepted: None };

        // The requests are held until the ballot is durable. A restarted proposer could otherwise
        // use it again, for another value (§2.5).
        if config.rules.ballot_is_durable() {
            context.persist(Record::Propose(ballot));
        }

        for acceptor in config.acceptors.iter() {
            context.send(acceptor, Message::Prepare { ballot });
        }

        // Two proposers can preempt each other for ever (§2.4). Random, growing timeouts let one
        // finish.
        let attempt = config.attempt(work.failed);
        let after = context.random().duration(attempt, 2 * attempt);
        context.set_timer(Timer::Retry, after);
    }

    /// Starts a higher ballot after the backoff or a timeout. The value may have been chosen
    /// anyway, so a proposer that acceptors do not notify also asks the learners.
    pub(crate) fn retry<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Paxos<R>>,
    ) {
        if let Some(work) = &mut self.work {
            work.failed = work.failed.saturating_add(1);
            if matches!(work.phase, Phase::Accepting { .. }) && !config.is_notified(config.node) {
                let learners = config.learners.iter().filter(|node| **node != config.node);
                learners.for_each(|learner| context.send_now(*learner, Message::Ask));
            }
        }
        self.prepare(config, context);
    }

    /// The proposer id in this node's ballots, which makes them unique.
    fn signature<R: Rules>(config: &Config<R>) -> NodeId {
        match config.proposers.first() {
            Some(first) if !config.rules.one_ballot_per_proposer() => *first,
            _ => config.node,
        }
    }

    /// Handles a promise (phase 1b). Starts phase 2a once a majority has promised.
    pub(crate) fn promise<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Paxos<R>>,
        from: NodeId,
        promised: Ballot,
        reported: Option<Proposal>,
    ) {
        let Some(work) = &mut self.work else { return };
        let Phase::Preparing { ballot, promises, accepted } = &mut work.phase else { return };

        // A promise for an earlier ballot says nothing about what the acceptor has accepted since.
        let matches = promised == *ballot || !config.rules.promises_match_ballot();
        if !matches || !config.acceptors.contains(from) {
            return;
        }

        promises.record(from, true);

        // If a value is chosen, all higher ballots carry it (P2b). The highest reported proposal is
        // therefore the only one that matters (§2.2, P2c).
        if let Some(reported) = reported {
            let highest = accepted.as_ref().is_none_or(|known| known.ballot < reported.ballot);
            if highest || !config.rules.adopt_highest_accepted() {
                *accepted = Some(reported);
            }
        }

        // A majority shares an acceptor with every majority that may choose a value in a lower
        // ballot.
        let majority = promises.outcome(&config.acceptors) == Outcome::Won;
        if !majority && config.rules.majority_of_promises() {
            return;
        }

        // The proposer may use its own value only if no acceptor reported one (§2.2).
        let adopted = accepted.take().filter(|_| config.rules.adopt_accepted());
        let value = adopted.map_or_else(|| work.value.clone(), |proposal| proposal.value);
        let proposal = Proposal { ballot: *ballot, value };

        for acceptor in config.acceptors.iter() {
            context.send_now(acceptor, Message::Accept { proposal: proposal.clone() });
        }
        work.phase = Phase::Accepting { proposal, refusals: Tally::default() };
    }

    /// Handles a refusal. Backs off once the current ballot cannot reach a majority (§2.4).
    pub(crate) fn refused<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Paxos<R>>,
        from: NodeId,
        refused: Ballot,
        promised: Ballot,
    ) {
        // Even an outdated refusal shows which round the next ballot must exceed.
        self.round = self.round.max(promised.round);
        let Some(work) = &mut self.work else { return };
        let (ballot, tally) = match &mut work.phase {
            Phase::Preparing { ballot, promises, .. } => (*ballot, promises),
            Phase::Accepting { proposal, refusals } => (proposal.ballot, refusals),
            Phase::Delayed => return,
        };
        if refused != ballot {
            return;
        }

        tally.record(from, false);

        // One refusal is no reason to give up, since the other acceptors may still form a majority.
        if tally.outcome(&config.acceptors) == Outcome::Lost {
            work.phase = Phase::Delayed;
            let after = context.random().duration(Duration::ZERO, config.backoff(work.failed));
            context.set_timer(Timer::Retry, after);
        }
    }

    /// Stops once the outcome is known, and returns the waiting clients.
    pub(crate) fn stop(&mut self) -> SmallSet<NodeId> {
        self.work.take().map(|work| work.clients).unwrap_or_default()
    }
}
