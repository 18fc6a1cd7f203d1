//! The requests and events between the engine and its host node.

use alloc::vec::Vec;
use core::fmt;

use synod_engine::Token;

use crate::{Error, Members, Ring, TimedAnswer, TimedCall, View};

#[derive(Clone, Debug)]
pub enum Request {
    /// A client's call; it is [answered](Event::Answered) once.
    Call(TimedCall),
    /// Independent calls. The first is answered under the request's token, and each further one
    /// under the next number.
    Calls(Vec<TimedCall>),
    /// Requests the store's status; see [`Event::Status`].
    Status,
    /// The newest ring in the log.
    Ring(Ring),
    /// [Proposes](Event::Propose) a ring for these members if one is due. Send this a few times per
    /// second while this node leads the log.
    Lead(Members),
    /// The node's clock and disk state. Send this a few times per second.
    Surroundings {
        /// The time of day, since 1970.
        wall_us: u64,
        /// Whether the disk is too full for more rows.
        is_disk_low: bool,
    },
}

#[derive(Clone, Debug)]
pub enum Event {
    /// The result of a call.
    Answered(Token, Result<TimedAnswer, Error>),
    Status(Token, View),
    /// A ring to append to the log through the [`RingProposer`](crate::RingProposer). The engine proposes
    /// again if it is not committed.
    Propose(Ring),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answered(token, Ok(timed)) => {
                write!(f, "{token} is done, {}", timed.answer.guarantee)
            }
            Self::Answered(token, Err(error)) => write!(f, "{token} failed: {error}"),
            Self::Status(token, view) => write!(f, "{token} is shown {view}"),
            Self::Propose(ring) => write!(f, "propose {ring:?}"),
        }
    }
}
