//! The values that a [`Server`](crate::Server) and its driver exchange.

use bytes::Bytes;
use synod_engine::NodeId;

use crate::message::{Channel, Commands, Down, Response, Up};
use crate::record::BatchId;

/// The node's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Time {
    /// A clock that never jumps, with any origin.
    pub elapsed_ms: u64,
    /// The wall clock.
    pub wall_ms: u64,
}

/// Identifies a link on one of its two nodes. A link delivers its messages in order, or breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub(crate) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub(crate) batch: BatchId,
    /// Whether the proposal is the last piece of its batch.
    pub(crate) is_last: bool,
}

/// The log's report on a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The entry was applied on this node.
    Applied,
    /// The entry is in no log, because this node's disk is full.
    DiskFull,
    /// The entry is in no log.
    Refused,
    /// The entry may still be committed.
    Unknown,
}

/// The end of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The response, and the request's commands.
    Done(Response, Commands),
    /// No leader was reached in time, or the wait was cancelled. Nothing has changed.
    NotRun,
    /// The commands may have run, or may run later.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Propose an entry, and report to [`Server::proposed`](crate::Server::proposed).
    Propose(Ticket, Bytes),
    /// Make a linearizable read, and report to [`Server::confirmed`](crate::Server::confirmed).
    Confirm(Ticket),
    Open(LinkId, NodeId),
    /// Send a message to the leader.
    Up(LinkId, Up),
    /// Send a message to a gateway.
    Down(LinkId, Down),
    Close(LinkId),
    /// The request of the connection with this number has ended.
    Answer(u64, Answer),
    /// The wait after [`Server::begin_read`](crate::Server::begin_read) has ended for the connection
    /// with this number. If the node has not caught up, the request must be submitted instead.
    CaughtUp(u64, bool),
    /// Deliver a message to the subscribers of a channel.
    Publish(Channel, Vec<u8>, Vec<u8>),
    /// Close the connections of subscribers, which may miss messages.
    MessagesLost,
}
