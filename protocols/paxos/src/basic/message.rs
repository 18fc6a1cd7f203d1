//! The messages between Paxos nodes.
//!
//! Every message is a datagram. Loss, duplication and reordering cost time, never safety.
//!
//! # Messages that are sent immediately, and why that is safe
//!
//! Every message is held until the sender's records are durable, except these:
//!
//! * **Accept** reveals a ballot that is already durable: the ballot's `Prepare` was held until it
//!   was, and the `Accept` follows the promises that answer that `Prepare`. It may overtake a
//!   promise that the same node is about to make as an acceptor. A proposer that crashes never uses
//!   this ballot again, so the ballot cannot get a second value.
//! * **Request** and **Ask** reveal nothing.

use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use crate::basic::{Ballot, Proposal, Value};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Asks a proposer to get a value chosen, this one if possible. A client resends it to the next
    /// proposer until the outcome is known. A learner sends it when its `Ask`s yield no outcome.
    Request {
        /// The client's value, or a value that the learner knows to be accepted.
        value: Value,
    },
    /// Phase 1a (§2.2): from a proposer to the acceptors. Answered by `Promise` or `Refused`.
    Prepare { ballot: Ballot },
    /// Phase 1b (§2.2): the acceptor will accept nothing below this ballot.
    Promise {
        /// The ballot that was asked about.
        ballot: Ballot,
        /// The highest proposal that the acceptor has accepted.
        accepted: Option<Proposal>,
    },
    /// Phase 2a (§2.2): from a proposer to the acceptors, once a majority has promised the ballot.
    /// Answered by `Refused`, or by `Accepted` to the learners.
    Accept { proposal: Proposal },
    /// Phase 2b (§2.3): from an acceptor to the learners that it notifies.
    Accepted { proposal: Proposal },
    /// From an acceptor to a proposer: a `Prepare` or `Accept` came too late (§2.4).
    Refused {
        /// The ballot that is refused.
        ballot: Ballot,
        /// The ballot that was promised to another.
        promised: Ballot,
    },
    /// Asks the receiver to repeat its last acceptance, or the outcome (§2.3). A learner sends it
    /// to the acceptors and other learners. A proposer that acceptors do not notify sends it to the
    /// learners.
    Ask,
    /// The outcome. Sent to any node that asks, and by a distinguished learner to all other
    /// learners (§2.3).
    Chosen { value: Value },
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }

    /// True for messages that rely on the sender's record of used, promised and accepted ballots.
    /// They are not trusted from a node that lost its disk.
    fn counts(&self) -> bool {
        match self {
            Self::Prepare { .. }
            | Self::Promise { .. }
            | Self::Accept { .. }
            | Self::Accepted { .. } => true,
            Self::Request { .. } | Self::Refused { .. } | Self::Ask | Self::Chosen { .. } => false,
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request { value } => write!(f, "Request {value}"),
            Self::Prepare { ballot } => write!(f, "Prepare {ballot}"),
            Self::Promise { ballot, accepted: None } => write!(f, "Promise {ballot}"),
            Self::Promise { ballot, accepted: Some(accepted) } => {
                write!(f, "Promise {ballot}, accepted {accepted}")
            }
            Self::Accept { proposal } => write!(f, "Accept {proposal}"),
            Self::Accepted { proposal } => write!(f, "Accepted {proposal}"),
            Self::Refused { ballot, promised } => {
                write!(f, "Refused {ballot}, promised {promised}")
            }
            Self::Ask => write!(f, "Ask"),
            Self::Chosen { value } => write!(f, "Chosen {value}"),
        }
    }
}
