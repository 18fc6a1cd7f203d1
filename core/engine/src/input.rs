//! The inputs that a driver passes to an engine.

use core::fmt;

use crate::{Engine, NodeId, TaskId, Token};

/// An input to one step of an engine.
pub enum Input<E: Engine> {
    /// The first input after each start, once all records are replayed. Replayed records are
    /// durable.
    Start,
    /// A peer, or the engine itself, sent a message.
    Message {
        /// The sender. For a held send to itself, the engine's own node.
        from: NodeId,
        /// The received message.
        message: E::Message,
    },
    /// A timer fired and is no longer set.
    Timer(E::Timer),
    /// A request from the local user. The answer is an event that carries the token.
    Request {
        /// Identifies the request. No other unanswered request may use this token.
        token: Token,
        /// The operation that the user asks for.
        request: E::Request,
    },
    /// The local user no longer waits for the answer. The request may still take effect.
    Cancel(Token),
    /// A link's session began or ended.
    Link {
        /// The node at the other end of the link.
        peer: NodeId,
        /// The link's new state.
        state: LinkState,
    },
    /// A task finished or failed. The output type defines how failure is reported.
    TaskDone {
        /// The task's id.
        id: TaskId,
        /// The task's result.
        output: E::Output,
    },
    /// The local user has processed all events up to this position. The engine defines the
    /// numbering; a replicated log uses the applied index.
    Applied(u64),
    /// Ends every batch of inputs: the engine sends what it has buffered. The driver never delays a
    /// flush to wait for more input.
    Flush,
}

/// Whether a link can carry messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LinkState {
    /// A session began; nothing sent in an earlier session will arrive any more.
    Opened,
    /// The session ended. Ordered messages in flight may be lost.
    Closed,
}

impl<E: Engine> Clone for Input<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Start => Self::Start,
            Self::Message { from, message } => {
                Self::Message { from: *from, message: message.clone() }
            }
            Self::Timer(timer) => Self::Timer(*timer),
            Self::Request { token, request } => {
                Self::Request { token: *token, request: request.clone() }
            }
            Self::Cancel(token) => Self::Cancel(*token),
            Self::Link { peer, state } => Self::Link { peer: *peer, state: *state },
            Self::TaskDone { id, output } => Self::TaskDone { id: *id, output: output.clone() },
            Self::Applied(position) => Self::Applied(*position),
            Self::Flush => Self::Flush,
        }
    }
}

impl<E: Engine> fmt::Display for Input<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start => write!(f, "start"),
            Self::Message { from, message } => write!(f, "{from} says {message}"),
            Self::Timer(timer) => write!(f, "timer {timer:?}"),
            Self::Request { token, request } => write!(f, "request {token} {request:?}"),
            Self::Cancel(token) => write!(f, "cancel {token}"),
            Self::Link { peer, state: LinkState::Opened } => write!(f, "link to {peer} opened"),
            Self::Link { peer, state: LinkState::Closed } => write!(f, "link to {peer} closed"),
            Self::TaskDone { id, output } => write!(f, "task {id} done {output:?}"),
            Self::Applied(position) => write!(f, "applied {position}"),
            Self::Flush => write!(f, "flush"),
        }
    }
}

impl<E: Engine> fmt::Debug for Input<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
