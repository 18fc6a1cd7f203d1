//! The requests of the local user, the events reported to it, and the node's timers.

use alloc::vec::Vec;
use core::fmt;

use synod_engine::Token;

use crate::basic::Value;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Get this value chosen, or learn which other one is. Ends in [`Event::Chosen`] or
    /// [`Event::Refused`].
    Propose(Value),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// This value is chosen, permanently. Reported once in each run of the node, and again for
    /// every later request.
    Chosen {
        /// The chosen value, which any node may have proposed.
        value: Value,
        /// The requests that this answers.
        own: Vec<Token>,
    },
    /// The request was refused. Its value may still be chosen if another client requested it.
    Refused { token: Token, refusal: Refusal },
}

/// The reason why a request was refused. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refusal {
    /// Too many requests wait for the outcome; ask again later.
    Busy,
    /// The value is too large; a retry will fail too.
    TooLarge { max_bytes: usize },
}

/// The timers of a node, each of one role.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The proposer's timer: try a higher ballot after a timeout or a backoff.
    Retry,
    /// The client's timer: resend to the next proposer.
    Resend,
    /// The learner's timer: ask for missed messages.
    Ask,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chosen { value, own } => write!(f, "chosen {value} (own: {})", own.len()),
            Self::Refused { token, refusal } => write!(f, "refused {token}: {refusal}"),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy => write!(f, "too many requests are open; try again"),
            Self::TooLarge { max_bytes } => write!(f, "larger than {max_bytes} bytes"),
        }
    }
}
