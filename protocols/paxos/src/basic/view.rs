//! A node at one moment, for traces, scripts and the lab.

use alloc::vec::Vec;
use core::fmt;

use serde::Serialize;
use synod_engine::NodeId;

use crate::basic::node::Paxos;
use crate::basic::role::proposer::Phase;
use crate::basic::{Ballot, Proposal, Rules, Value};

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    /// The chosen value, once known.
    pub chosen: Option<Value>,
    /// The proposer's phase. `None` without a request, or if the node is not a proposer.
    pub attempt: Option<Attempt>,
    /// The ballot below which the acceptor accepts nothing.
    pub promised: Option<Ballot>,
    /// The acceptor's last accepted proposal.
    pub accepted: Option<Proposal>,
    /// The number of local requests that wait for the outcome.
    pub waiting: usize,
}

/// The phase of a proposer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub enum Attempt {
    /// Waiting for promises of this ballot.
    Preparing(Ballot),
    /// Waiting for this to be accepted.
    Accepting(Proposal),
    /// Backing off in favour of another proposer.
    Delayed,
}

impl View {
    pub(crate) fn of<R: Rules>(node: &Paxos<R>) -> Self {
        let work = node.proposer.as_ref().and_then(|proposer| proposer.work.as_ref());
        let attempt = work.map(|work| match &work.phase {
            Phase::Preparing { ballot, .. } => Attempt::Preparing(*ballot),
            Phase::Accepting { proposal, .. } => Attempt::Accepting(proposal.clone()),
            Phase::Delayed => Attempt::Delayed,
        });
        let acceptor = node.acceptor.as_ref();
        Self {
            chosen: node.outcome.clone(),
            attempt,
            promised: acceptor.and_then(|acceptor| acceptor.promised),
            accepted: acceptor.and_then(|acceptor| acceptor.accepted.clone()),
            waiting: node.client.waiting(),
        }
    }
}

impl<R: Rules> Paxos<R> {
    /// The acceptors that have promised the proposer's ballot. Empty outside phase 1.
    pub fn promises(&self) -> Vec<NodeId> {
        let work = self.proposer.as_ref().and_then(|proposer| proposer.work.as_ref());
        match work.map(|work| &work.phase) {
            Some(Phase::Preparing { promises, .. }) => promises.clone().granted().collect(),
            Some(Phase::Accepting { .. } | Phase::Delayed) | None => Vec::new(),
        }
    }

    /// The highest acceptance that the learner has heard of from each acceptor. Empty once the
    /// outcome is known.
    pub fn acceptances(&self) -> impl Iterator<Item = (&NodeId, &Proposal)> {
        self.learner.iter().flat_map(|learner| &learner.accepted)
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.chosen {
            Some(value) => write!(f, "chosen {value}")?,
            None => write!(f, "open")?,
        }

        match &self.attempt {
            Some(Attempt::Preparing(ballot)) => write!(f, ", preparing {ballot}")?,
            Some(Attempt::Accepting(proposal)) => write!(f, ", proposing {proposal}")?,
            Some(Attempt::Delayed) => write!(f, ", giving way")?,
            None => {}
        }

        if let Some(promised) = self.promised {
            write!(f, ", promised {promised}")?;
        }

        if let Some(accepted) = &self.accepted {
            write!(f, ", accepted {accepted}")?;
        }

        if self.waiting > 0 {
            write!(f, ", {} waiting", self.waiting)?;
        }
        Ok(())
    }
}
