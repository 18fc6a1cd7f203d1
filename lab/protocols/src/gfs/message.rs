//! The requests and messages of the GFS model. The steps are those of the paper's figure 2.

use std::fmt;

use synod_engine::{Class, Instant, NodeId};

use super::node::SERVERS;

/// The size of a chunk.
pub(super) const CHUNK_UNITS: usize = 4;

pub(super) type Handle = u64;

/// The size of a value. Two sizes suffice to show padding.
pub(super) fn units(value: &str) -> usize {
    if value.chars().count() > 4 { 2 } else { 1 }
}

/// The server that gets the leases of a chunk. It never changes, so there are never two primaries.
pub(super) fn primary(handle: Handle) -> NodeId {
    SERVERS[handle as usize % SERVERS.len()]
}

/// A request of a user.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    /// A write to the table at `offset`, or a record append to the log.
    Mutate {
        value: String,
        offset: Option<usize>,
    },
    Snapshot {
        from: String,
        to: String,
    },
    Create(String),
}

/// One attempt at a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Id {
    pub(super) client: NodeId,
    /// Unique in the run. It also identifies the record of an append.
    pub(super) request: u64,
    pub(super) attempt: u32,
}

/// A request to the master.
#[derive(Clone, Debug)]
pub(super) enum Query {
    /// Step 1, for the last chunk of a file. `full` names a chunk that had no room.
    Locate {
        path: &'static str,
        full: Option<Handle>,
    },
    Snapshot {
        from: String,
        to: String,
    },
    Create(String),
}

/// The end of an attempt.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Stored {
        handle: Handle,
        offset: usize,
    },
    /// The chunk was padded, and the record belongs into the next one (§3.3).
    Full(Handle),
    /// Some replicas may have applied the mutation. The client tries again.
    Failed(&'static str),
    /// The master has changed the namespace.
    Done,
    Refused(&'static str),
}

/// A change of a chunk, at the offset that the primary has chosen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mutation {
    pub(super) id: Id,
    pub(super) handle: Handle,
    pub(super) serial: u64,
    pub(super) offset: usize,
    pub(super) is_padding: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Message {
    Ask(Id, Query),
    /// Step 2.
    Located(Id, Handle),
    Grant {
        handle: Handle,
        until: Instant,
    },
    /// Step 3. Each server passes the data on to the next one.
    Push(Id, String),
    Pushed(Id),
    /// Step 4. Without an offset, the primary chooses one.
    Write {
        id: Id,
        handle: Handle,
        offset: Option<usize>,
    },
    /// Step 5.
    Forward(Mutation),
    /// Step 6.
    Applied {
        id: Id,
        has_data: bool,
    },
    /// Step 7, or the master's answer.
    Reply(Id, Outcome),
    Revoke(Handle),
    Revoked(Handle),
    Copy {
        from: Handle,
        to: Handle,
    },
    Copied(Handle),
    /// A restarted master asks for a server's chunks (§2.6.2).
    Poll,
    Report(Vec<Handle>),
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Ordered { lane: 0 }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mutate { value, offset: Some(offset) } => {
                write!(f, "write {value} at offset {offset}")
            }
            Self::Mutate { value, offset: None } => write!(f, "append {value}"),
            Self::Snapshot { from, to } => write!(f, "snapshot {from} to {to}"),
            Self::Create(path) => write!(f, "create {path}"),
        }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Locate { path, .. } => write!(f, "locate {path}"),
            Self::Snapshot { from, to } => write!(f, "snapshot {from} to {to}"),
            Self::Create(path) => write!(f, "create {path}"),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stored { handle, offset } => {
                write!(f, "stored at offset {offset} of chunk {handle}")
            }
            Self::Full(handle) => write!(f, "chunk {handle} is full"),
            Self::Done => f.write_str("done"),
            Self::Failed(reason) | Self::Refused(reason) => f.write_str(reason),
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ask(_, query) => query.fmt(f),
            Self::Located(_, handle) => {
                write!(f, "located: chunk {handle}, whose primary is server {}", primary(*handle).0)
            }
            Self::Grant { handle, .. } => write!(f, "grant a lease on chunk {handle}"),
            Self::Push(_, value) => write!(f, "data {value}"),
            Self::Pushed(_) => f.write_str("ack of the data"),
            Self::Write { handle, offset: Some(offset), .. } => {
                write!(f, "write at offset {offset} of chunk {handle}")
            }
            Self::Write { handle, offset: None, .. } => write!(f, "append to chunk {handle}"),
            Self::Forward(Mutation { handle, serial, offset, is_padding, .. }) => {
                let contents = if *is_padding { "padding" } else { "data" };
                write!(
                    f,
                    "forward serial number {serial}: {contents} at offset {offset} of chunk {handle}"
                )
            }
            Self::Applied { has_data: true, .. } => f.write_str("applied"),
            Self::Applied { has_data: false, .. } => f.write_str("error: the data is missing"),
            Self::Reply(_, outcome) => write!(f, "reply: {outcome}"),
            Self::Revoke(handle) => write!(f, "revoke the lease on chunk {handle}"),
            Self::Revoked(handle) => write!(f, "revoked the lease on chunk {handle}"),
            Self::Copy { from, to } => write!(f, "copy chunk {from} to chunk {to}"),
            Self::Copied(handle) => write!(f, "copied to chunk {handle}"),
            Self::Poll => f.write_str("poll: which chunks do you have?"),
            Self::Report(handles) => write!(f, "report of the chunks {handles:?}"),
        }
    }
}
