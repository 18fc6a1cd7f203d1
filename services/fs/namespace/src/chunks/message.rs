//! The messages about chunks between clients, chunk servers and the master.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

/// The name of a chunk. It never changes and is never used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct Handle(pub u64);

impl fmt::Display for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The number of a lease: higher than that of every earlier lease, on any chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct Version(pub u64);

/// Names one state of a chunk's contents. The default names the empty chunk.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// The lease under which this state was written.
    pub version: Version,
    /// The number of mutations that led to this state.
    pub serial: u64,
    /// Distinguishes states with the same serial, which a restarted primary may reuse for other
    /// contents.
    pub nonce: u32,
}

impl Stamp {
    /// Whether `other` is later. Of two that differ only in their nonce, neither is.
    pub fn precedes(self, other: Self) -> bool {
        (self.version, self.serial) < (other.version, other.serial)
    }

    /// Whether the state began in the master's log, so that the members may still have its bytes.
    pub fn is_logged(self) -> bool {
        self.serial == 0 && self != Self::default()
    }
}

/// A committed state of a chunk, and where to read it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Chunk {
    pub handle: Handle,
    /// The stamp of the committed state.
    pub stamp: Stamp,
    /// The chunk's length in bytes. If the file continues past this chunk, the rest of the chunk
    /// reads as zeros.
    pub length: u32,
    /// The servers that have synced this state.
    pub holders: Vec<NodeId>,
}

impl Chunk {
    /// Names the contents, without their holders.
    ///
    /// A replica that no longer has the requested state answers with a later committed one. The bytes
    /// of a read are therefore those of this state only if the master still lists it after the read.
    pub fn state(&self) -> (Handle, Stamp, u32) {
        (self.handle, self.stamp, self.length)
    }
}

/// The right to change a chunk, until the master grants another or revokes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lease {
    pub handle: Handle,
    /// The number of the lease.
    pub version: Version,
    /// The holders of the chunk after the next commit, primary first.
    pub chain: Vec<NodeId>,
    /// The state to build on. After a snapshot, this is another chunk, which the chain copies.
    pub base: Chunk,
    /// Whether replicas check all their blocks first, as they do for a repair or before a holder is dropped.
    pub verify: bool,
}

/// Names a request, so that it takes effect once however often it is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestId {
    /// A random session id. A session has one request in flight at a time.
    pub session: u64,
    /// Rises with each request of the session.
    pub number: u64,
}

/// A client's write request to a primary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Write {
    pub id: RequestId,
    /// The position in the chunk.
    pub position: Position,
    pub payload: Payload,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Position {
    /// At this offset, over whatever is there.
    At(u32),
    /// At this offset, unless that would overwrite something.
    Vacant(u32),
    /// At the end, unless the chunk would grow beyond this size: record append.
    EndWithin(u32),
}

/// The bytes of a write, or a reference to them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Payload {
    Inline(Bytes),
    /// The bytes are in a buffer on each server of the chain.
    Pushed {
        /// The buffer's name, drawn at random.
        buffer: u64,
        /// The length in bytes.
        length: u32,
    },
}

impl Payload {
    /// The length in bytes.
    pub fn length(&self) -> u32 {
        match self {
            Self::Inline(bytes) => bytes.len() as u32,
            Self::Pushed { length, .. } => *length,
        }
    }
}

/// A change that a primary asks each replica of its chain to prepare.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mutation {
    pub handle: Handle,
    /// The state before. A server that lacks it fetches it from its holders.
    pub base: Chunk,
    /// The state after.
    pub stamp: Stamp,
    /// The offsets and payloads to write, in order. Empty for a repair.
    pub edits: Vec<(u32, Payload)>,
    /// Whether to check all blocks of the base first.
    pub verify: bool,
}

/// A primary's request to the master after the whole chain has prepared a mutation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Commit {
    /// The changed chunk.
    pub handle: Handle,
    /// The stamp of the chunk's new state.
    pub stamp: Stamp,
    /// The chunk's new length in bytes.
    pub length: u32,
    /// The writes in the mutation, each with its offset in the chunk.
    pub writes: Vec<(RequestId, u32)>,
}

/// The reason why a chunk server failed a request. No committed byte was changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fault {
    /// The server's replica is missing, or has missed a write.
    Stale,
    /// A block does not match its checksum.
    Damaged,
    /// The replica has prepared a later mutation.
    Fenced,
    /// The server lacks the base, and no holder could supply it.
    NoSource,
    /// The server's buffers are all taken, or the pushed bytes have expired.
    Busy,
    Full,
    /// The request is out of bounds.
    Invalid,
    /// The server's disk or the connection to it failed.
    Io(String),
}

impl Fault {
    /// Whether fetching the chunk from its holders would help.
    pub fn needs_copy(&self) -> bool {
        matches!(self, Self::Stale | Self::Damaged)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stale => "its copy is stale or missing",
            Self::Damaged => "its copy is damaged",
            Self::Fenced => "it has seen a later write",
            Self::NoSource => "it cannot fetch an intact copy",
            Self::Busy => "it is busy",
            Self::Full => "its disk is full",
            Self::Invalid => "the request is out of bounds",
            Self::Io(why) => why,
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WriteError {
    /// The write does not fit at its [`Position`]. Nothing was written.
    NoRoom,
    /// The lease is over. The master knows whether the write took effect.
    LeaseOver,
    /// This server failed. The master knows whether the write took effect.
    Server(NodeId, Fault),
}

impl WriteError {
    /// The server that the next chain should do without, if any is to blame.
    pub fn culprit(&self) -> Option<NodeId> {
        match self {
            Self::Server(server, Fault::Io(_) | Fault::Full | Fault::NoSource) => Some(*server),
            Self::Server(..) | Self::NoRoom | Self::LeaseOver => None,
        }
    }
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRoom => f.write_str("another client has written there"),
            Self::LeaseOver => f.write_str("the lease is over"),
            Self::Server(server, fault) => write!(f, "chunk server {}: {fault}", server.0),
        }
    }
}
