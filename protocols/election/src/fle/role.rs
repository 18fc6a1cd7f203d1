//! A node's roles in the election, each with its own data.

pub(crate) mod looking;
pub(crate) mod settled;

use self::looking::Looking;
use self::settled::Settled;
use super::Round;

/// A node's role. Changed in `node.rs` only.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    /// Has not looked for a leader since it started. Ignores all messages and sends none.
    Idle,
    /// Looks for a leader.
    Looking(Looking),
    /// Has found a leader.
    Settled(Settled),
}

impl Role {
    /// The round it is in; that of an idle node comes before the first.
    pub(crate) fn round(&self) -> Round {
        match self {
            Self::Idle => Round::default(),
            Self::Looking(looking) => looking.round,
            Self::Settled(settled) => settled.round,
        }
    }
}
