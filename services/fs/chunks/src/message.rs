//! What clients, chunk servers and the master say about chunks.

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
    /// The lease under which it was written.
    pub version: Version,
    /// How many mutations led to it.
    pub serial: u64,
    /// A primary that restarts may repeat a serial for other contents; this tells the two apart.
    pub nonce: u32,
}

impl Stamp {
    /// Whether `other` is later. Of two that differ only in their nonce, neither is.
    #[must_use]
    pub fn precedes(self, other: Self) -> bool {
        (self.version, self.serial) < (other.version, other.serial)
    }
}

/// A committed state of a chunk, and where to read it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// Which chunk.
    pub handle: Handle,
    /// Which state.
    pub stamp: Stamp,
    /// Its length in bytes. If the file goes on, the rest of the chunk reads as zeros.
    pub length: u32,
    /// The servers that synced it.
    pub holders: Vec<NodeId>,
}

/// The right to change a chunk, until the master grants another or revokes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// Which chunk.
    pub handle: Handle,
    /// Which lease.
    pub version: Version,
    /// Who holds the chunk after the next commit, the primary first.
    pub chain: Vec<NodeId>,
    /// What to build on. After a snapshot this is another chunk, which the chain copies.
    pub base: Chunk,
    /// Whether replicas check all their blocks first, as they do for a repair or before a holder is dropped.
    pub verify: bool,
}

/// Names a request, so that it takes effect once however often it is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestId {
    /// Drawn at random. A session has one request under way at a time.
    pub session: u64,
    /// Rises with each request of the session.
    pub number: u64,
}

/// What a client asks of a primary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Write {
    /// Which request this is.
    pub id: RequestId,
    /// Where the bytes go.
    pub position: Position,
    /// The bytes.
    pub payload: Payload,
}

/// Where in a chunk a write goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Position {
    /// At this offset, over whatever is there.
    At(u32),
    /// At this offset, unless that would overwrite something.
    Vacant(u32),
    /// At the end, unless the chunk would grow beyond this size: record append.
    EndWithin(u32),
}

/// The bytes of a write, or their name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Payload {
    /// The bytes themselves.
    Inline(Bytes),
    /// They wait in a buffer on each server of the chain.
    Pushed {
        /// The buffer's name, drawn at random.
        buffer: u64,
        /// How many bytes.
        length: u32,
    },
}

impl Payload {
    /// How many bytes.
    #[must_use]
    pub fn length(&self) -> u32 {
        match self {
            Self::Inline(bytes) => bytes.len() as u32,
            Self::Pushed { length, .. } => *length,
        }
    }
}

/// What a primary asks of each replica of its chain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mutation {
    /// Which chunk.
    pub handle: Handle,
    /// The state before. A server that lacks it fetches it from its holders.
    pub base: Chunk,
    /// The state after.
    pub stamp: Stamp,
    /// What is written at which offset, in this order. A repair has none.
    pub edits: Vec<(u32, Payload)>,
    /// Whether to check all blocks of the base first.
    pub verify: bool,
}

/// What a primary tells the master once the whole chain has prepared a mutation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Commit {
    /// Which chunk.
    pub handle: Handle,
    /// Its new state.
    pub stamp: Stamp,
    /// Its new length in bytes.
    pub length: u32,
    /// The writes in it, each with its offset in the chunk.
    pub writes: Vec<(RequestId, u32)>,
}

/// Why a chunk server did not do what it was asked. No committed byte was changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fault {
    /// Its replica is missing, or has missed a write.
    Stale,
    /// A block does not match its checksum.
    Damaged,
    /// It has prepared a later mutation.
    Fenced,
    /// It lacks the base, and no holder could supply it.
    NoSource,
    /// Its buffers are all taken, or the pushed bytes have expired.
    Busy,
    /// Its disk is full.
    Full,
    /// The request is out of bounds.
    Invalid,
    /// Its disk or the connection to it failed.
    Io(String),
}

impl Fault {
    /// Whether fetching the chunk from its holders would help.
    #[must_use]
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

/// Why a write was not acknowledged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WriteError {
    /// It does not fit at its [`Position`]. Nothing was written.
    NoRoom,
    /// The lease is over. The master knows whether the write took effect.
    LeaseOver,
    /// This server failed. The master knows whether the write took effect.
    Server(NodeId, Fault),
}

impl WriteError {
    /// The server that the next chain should do without, if any is to blame.
    #[must_use]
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
