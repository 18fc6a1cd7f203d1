//! The requests and events between the engine and its host node.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::fmt;

use synod_engine::Token;

use crate::{Answer, Call, Deadline, Error, Expiry, Members, Ring, TimedAnswer, TimedCall, View};

/// A request to the engine.
#[derive(Clone, Debug)]
pub enum Request {
    /// A client's call; it is [answered](Event::Answered) once.
    Call(Call),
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

/// An event from the engine.
#[derive(Clone, Debug)]
pub enum Event {
    /// The result of a call.
    Answered(Token, Result<Answer, Error>),
    /// The store's status.
    Status(Token, View),
    /// A ring to append to the log through the [`RingProposer`](crate::RingProposer). The engine proposes
    /// again if it is not committed.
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

/// A request to a [`TimedStore`](crate::TimedStore). Made from a [`Request`] or a [`TimedCall`].
#[derive(Clone, Debug)]
pub struct TimedRequest {
    pub(crate) request: Request,
    pub(crate) expiry: Expiry,
    /// The calls of a batch after the first.
    pub(crate) following: Vec<TimedCall>,
}

impl TimedRequest {
    /// Independent calls in one request; `None` without calls. The first is answered under the
    /// request's token, and each further one under the next number.
    #[must_use]
    pub fn batch(mut calls: Vec<TimedCall>) -> Option<Self> {
        let first = (!calls.is_empty()).then(|| calls.remove(0))?;
        Some(Self { following: calls, ..first.into() })
    }
}

impl From<Request> for TimedRequest {
    fn from(request: Request) -> Self {
        Self { request, expiry: Expiry::KeyspaceDefault, following: Vec::new() }
    }
}

impl From<TimedCall> for TimedRequest {
    fn from(timed: TimedCall) -> Self {
        Self { request: Request::Call(timed.call), expiry: timed.expiry, following: Vec::new() }
    }
}

impl Borrow<Request> for TimedRequest {
    fn borrow(&self) -> &Request {
        &self.request
    }
}

/// An event from a [`TimedStore`](crate::TimedStore).
#[derive(Clone, Debug)]
pub struct TimedEvent {
    /// The event, without deadlines.
    pub event: Event,
    /// The deadlines of the values, if the event is an answer.
    deadlines: Vec<Vec<Option<Deadline>>>,
}

impl TimedEvent {
    pub(crate) fn answered(token: Token, result: Result<TimedAnswer, Error>) -> Self {
        match result {
            Ok(TimedAnswer { answer, deadlines }) => {
                Self { event: Event::Answered(token, Ok(answer)), deadlines }
            }
            Err(error) => Self::plain(Event::Answered(token, Err(error))),
        }
    }

    pub(crate) fn plain(event: Event) -> Self {
        Self { event, deadlines: Vec::new() }
    }

    /// The result of a call, if the event is one.
    #[must_use]
    pub fn into_result(self) -> Option<Result<TimedAnswer, Error>> {
        let Event::Answered(_, result) = self.event else { return None };
        Some(result.map(|answer| TimedAnswer { answer, deadlines: self.deadlines }))
    }
}

impl From<TimedEvent> for Event {
    fn from(timed: TimedEvent) -> Self {
        timed.event
    }
}

impl Borrow<Event> for TimedEvent {
    fn borrow(&self) -> &Event {
        &self.event
    }
}

impl fmt::Display for TimedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.event.fmt(f)
    }
}
