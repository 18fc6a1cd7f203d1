//! The message between electing nodes.
//!
//! There is only one message type. Each message carries the sender's whole state, so a later one
//! supersedes an earlier one, and a lost one is repeated. No message is sent *now*: a vote reveals
//! the last zxid of a history, which an outer engine may have written in the same step.

use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use super::{Round, State, Vote};

/// A node's state and vote. A looking node sends it to all voters when it begins to look, when its
/// vote changes, and periodically while nothing happens. Voters also send it as an answer to a
/// looking node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Notification {
    pub state: State,
    /// The round in which the sender votes or, if it has stopped looking, in which its leader was
    /// elected.
    pub round: Round,
    /// The sender's vote, or its leader once it no longer looks. `None` for a looking node without
    /// a vote, which only asks for the leader.
    pub vote: Option<Vote>,
    /// Whether the receiver may answer. False in answers. Otherwise, during a membership change,
    /// two nodes that see each other as non-voters would answer each other forever.
    pub asks: bool,
}

impl synod_engine::Message for Notification {
    /// Ordered, so that an earlier vote does not arrive after a later one. If that still happens,
    /// the next repetition corrects it.
    fn class(&self) -> Class {
        Class::Ordered { lane: 0 }
    }

    /// A vote is not a promise, because the result of the election is only a suggestion.
    fn counts(&self) -> bool {
        false
    }
}

impl fmt::Display for Notification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { state, round, vote, .. } = self;
        match (state, vote) {
            (State::Looking, None) => write!(f, "looking, who leads?"),
            (State::Looking, Some(vote)) => write!(f, "looking, round {round}: {vote}"),
            (State::Leading, _) | (_, None) => write!(f, "{state}, round {round}"),
            (State::Following | State::Observing, Some(vote)) => {
                write!(f, "{state} {vote}, round {round}")
            }
        }
    }
}
