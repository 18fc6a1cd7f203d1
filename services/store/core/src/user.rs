//! What the node around the engine says to it, and is told.

use core::fmt;

use synod_engine::Token;

use crate::{Answer, Call, Error, Members, Ring, View};

/// What the engine is asked or told.
#[derive(Clone, Debug)]
pub enum Request {
    /// A client's call; it is [answered](Event::Answered) once.
    Call(Call),
    /// How the store is; see [`Event::Status`].
    Status,
    /// The log has come to this ring.
    Ring(Ring),
    /// This node leads the log, and these belong to the cluster: it may [propose](Event::Propose).
    Lead(Members),
    /// What an engine cannot see by itself. To be said a few times a second.
    Surroundings {
        /// The time of day, since 1970.
        wall_us: u64,
        /// Whether the disk is too full for more rows.
        is_disk_low: bool,
    },
}

/// What the engine tells.
#[derive(Clone, Debug)]
pub enum Event {
    /// What came of a call.
    Answered(Token, Result<Answer, Error>),
    /// How the store is.
    Status(Token, View),
    /// This is to [follow](crate::Command::Follow) in the log. If it does not, it is proposed again.
    Propose(Ring),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answered(token, Ok(answer)) => write!(f, "{token} is done, {}", answer.guarantee),
            Self::Answered(token, Err(error)) => write!(f, "{token} failed: {error}"),
            Self::Status(token, view) => write!(f, "{token} is shown {view}"),
            Self::Propose(ring) => write!(f, "propose {ring:?}"),
        }
    }
}
