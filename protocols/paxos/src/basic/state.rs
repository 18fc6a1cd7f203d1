//! The durable records, which survive a crash. Each role keeps its own part in memory.
//!
//! Each of the five records is durable before it takes effect on any node, including its own:
//!
//! | record | written by | takes effect when |
//! |---|---|---|
//! | `Propose` | proposer | a `Prepare` of the ballot is sent |
//! | `Promise` | acceptor | the `Promise` is sent |
//! | `Accept` | acceptor | the `Accepted` is sent |
//! | `Acknowledge` | learner that counted a majority | the outcome is reported, to its user or to a peer |
//! | `Commit` | node that received the outcome | the outcome is passed on |
//!
//! `Acknowledge` is a record because a learner's report must stay stable, even though a chosen
//! value stays chosen without it. With distinguished learners, the one that counts a majority is
//! the only node that knows the outcome, and all others rely on it. If it forgot after a crash, it
//! would report as open a value that it had reported as chosen. It might also be unable to count a
//! majority again, since the acceptors may have accepted the value in different ballots by then. It
//! therefore persists the proposal, with its ballot, before it reports. A node that only receives
//! the outcome has no ballot, and persists just the value.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::basic::{Ballot, Proposal, Value};

/// A durable fact. There are at most a few per ballot, so none is a checkpoint.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Record {
    /// The proposer has used this ballot.
    Propose(Ballot),
    /// The acceptor has promised this ballot.
    Promise(Ballot),
    /// The acceptor has accepted this proposal, which implies the promise.
    Accept(Proposal),
    /// The learner has itself counted a majority of acceptances of this proposal, so its value is
    /// chosen.
    Acknowledge(Proposal),
    /// Another node has reported that this value is chosen.
    Commit(Value),
}

impl synod_engine::Record for Record {}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Propose(ballot) => write!(f, "Propose {ballot}"),
            Self::Promise(ballot) => write!(f, "Promise {ballot}"),
            Self::Accept(proposal) => write!(f, "Accept {proposal}"),
            Self::Acknowledge(proposal) => write!(f, "Acknowledge {proposal}"),
            Self::Commit(value) => write!(f, "Commit {value}"),
        }
    }
}
