//! The messages between nodes.
//!
//! All are datagrams: a token is resent until it is acknowledged, and the next heartbeat replaces a
//! lost one. No message is sent *now*, because an epoch is a promise.

use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::{Class, NodeId};

use crate::Leadership;

/// A token that circulates in the ring.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Token {
    /// A candidate in a round.
    Candidate {
        /// The round: higher than the epoch of the previous leader, and lower than that of the
        /// next.
        round: Epoch,
        node: NodeId,
    },
    /// The announcement of a leader.
    Leader(Leadership),
}

/// The messages between neighbours, and the leader's heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Passes a token to the successor.
    Pass(Token),
    /// Acknowledges a token to its sender.
    Taken(Token),
    /// Sent periodically by the leader to all others. Also informs nodes that missed the
    /// announcement.
    Heartbeat {
        /// The epoch in which it leads.
        epoch: Epoch,
    },
}

impl Token {
    /// The token's round or epoch. A token with a higher number supersedes one with a lower number.
    pub const fn number(self) -> Epoch {
        match self {
            Self::Candidate { round, .. } => round,
            Self::Leader(leadership) => leadership.epoch,
        }
    }
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Candidate { round, node } => write!(f, "candidate {node} in round {round}"),
            Self::Leader(leadership) => write!(f, "leader {leadership}"),
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pass(token) => write!(f, "pass on {token}"),
            Self::Taken(token) => write!(f, "taken: {token}"),
            Self::Heartbeat { epoch } => write!(f, "heartbeat of epoch {epoch}"),
        }
    }
}
