//! The requests, events and timer of a gossiping node.

use core::fmt;

use bytes::Bytes;
use synod_engine::Token;

use crate::{Rumor, RumorId};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Starts a rumor with this payload. Ends in [`Event::Started`] or [`Event::Refused`].
    Start(Bytes),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// The rumor was started, and spreads from the next round on.
    Started {
        token: Token,
        /// The rumor, with its new id.
        rumor: Rumor,
    },
    /// The rumor was not started. No state changed.
    Refused { token: Token, refusal: Refusal },
    /// A new rumor arrived from a peer.
    Heard(Rumor),
    /// This rumor was evicted to make room. It may be reported as new again.
    Forgot(RumorId),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refusal {
    /// The node is full of hot rumors. Retry later.
    Busy,
    /// The rumor is too large and will never be started.
    TooLarge { max_bytes: usize },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The round ends and the next begins.
    Round,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { token, rumor } => write!(f, "started {} for {token}", rumor.id),
            Self::Refused { token, refusal } => write!(f, "refused {token}: {refusal}"),
            Self::Heard(rumor) => write!(f, "heard {}", rumor.id),
            Self::Forgot(id) => write!(f, "forgot {id}"),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy => write!(f, "too many rumors are being spread; try again"),
            Self::TooLarge { max_bytes } => write!(f, "larger than {max_bytes} bytes"),
        }
    }
}
