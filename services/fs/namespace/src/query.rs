//! What the master can be asked, and what it answers.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};
use synod_chunks::{Chunk, Handle, Lease, Version};
use synod_engine::NodeId;

use crate::{Access, InodeId, Layout, Path, Reports, Roster, Server, Survey};

/// The most items in one answer. After a full page, ask for the next.
pub const PAGE: usize = 500;

/// A question; each has the [`Answer`] of its name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Query {
    /// What is at this path?
    Status(Path),
    /// What is in this directory, after this name?
    Entries(Path, String),
    /// How much is at and below this path?
    Usage(Path),
    /// Where are the chunks of this file, from this index on?
    Chunks(InodeId, u32),
    /// What was deleted at or below this path, from this number on?
    Trash(Path, u64),
    /// Which chunk servers are there?
    Servers,
    /// What should this server hold, from this handle on?
    Holdings(NodeId, Handle),
    /// How safe are the chunks? For the leader.
    Health,
    /// This server is alive; what should it repair? For the leader.
    Repairs(NodeId, Heartbeat),
    /// Gives the leader the state of the cluster's nodes. Only its own node sends this.
    Roster(Roster),
    /// What have the servers reported? For the leader, from its own node.
    Reports,
    /// Which files are in danger? The leader's server computes the answer from the [`Reports`].
    Survey,
    /// How much of the trash was deleted at or below this path?
    TrashUsage(Path),
}

/// The answer to the [`Query`] of the same name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// Of one file or directory.
    Status(Status),
    /// In the order of the names' bytes.
    Entries(Vec<(String, Status)>),
    /// Of a tree.
    Usage(Usage),
    /// The file's length, and its chunks by index, with the holders that are up first. Holes are absent.
    Chunks((u64, BTreeMap<u32, Chunk>)),
    /// The oldest first.
    Trash(Vec<Deleted>),
    /// All that have reported, until they are removed and hold no chunk.
    Servers(BTreeMap<NodeId, Server>),
    /// Within a range of handles.
    Holdings(Holdings),
    /// Of the whole file system.
    Health(Health),
    /// Leases of which the server is the primary.
    Repairs(Vec<Lease>),
    /// The leader has received the roster.
    Roster,
    /// Of all servers.
    Reports(Reports),
    /// Of the whole file system.
    Survey(Box<Survey>),
    /// The sum over the deleted trees.
    TrashUsage(Usage),
}

/// A file or directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// Which.
    pub id: InodeId,
    /// How a file is stored; `None` for a directory.
    pub layout: Option<Layout>,
    /// The bytes of a file, or the entries of a directory.
    pub size: u64,
    /// Whose it is.
    pub access: Arc<Access>,
    /// When it was changed last, since 1970.
    pub modified_ms: u64,
    /// When it was made, unless a client has set another time.
    pub accessed_ms: u64,
}

impl Status {
    /// Whether it is a directory.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.layout.is_none()
    }

    /// The bytes of a file; 0 for a directory.
    #[must_use]
    pub fn length(&self) -> u64 {
        if self.is_directory() { 0 } else { self.size }
    }
}

/// How much a tree holds.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// With its root.
    pub directories: u64,
    /// How many files.
    pub files: u64,
    /// The sum of their lengths.
    pub bytes: u64,
    /// The same, each times the copies that it asks for.
    pub bytes_with_copies: u64,
}

/// Something in the trash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deleted {
    /// Rises with each deletion.
    pub number: u64,
    /// Where it was.
    pub path: Path,
    /// What it is.
    pub status: Status,
}

/// What a chunk server tells the leader, again and again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// How it is.
    pub server: Server,
    /// The handles that this heartbeat reports on. A long report takes several.
    pub range: Range<Handle>,
    /// Those whose replica it found damaged, stale or missing; a [`PAGE`] at most.
    pub damaged: Vec<Handle>,
}

/// What a chunk server should hold within a range of handles. Its other replicas in the range are garbage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holdings {
    /// Where the next range begins; `None` if this is the last.
    pub next: Option<Handle>,
    /// The chunks of which it is a holder, in order.
    pub held: Vec<Chunk>,
    /// Those in whose lease's chain it is, in order.
    pub leased: Vec<Handle>,
    /// No lease had a higher version when this was true.
    pub horizon: Version,
}

impl Holdings {
    /// Whether the master has no use for the replica of this chunk, which is not below the range.
    #[must_use]
    pub fn disowns(&self, handle: Handle) -> bool {
        self.next.is_none_or(|next| handle < next)
            && self.held.binary_search_by_key(&handle, |chunk| chunk.handle).is_err()
            && self.leased.binary_search(&handle).is_err()
    }
}

/// How safe the chunks are, those in the trash included.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Health {
    /// How many there are.
    pub chunks: u64,
    /// Those with fewer intact copies on servers that are up than they ask for, or than there are servers.
    pub under_replicated: u64,
    /// Those with none.
    pub unavailable: u64,
    /// Each server.
    pub servers: BTreeMap<NodeId, ServerHealth>,
}

/// How a chunk server is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerHealth {
    /// Where and how it is.
    pub server: Server,
    /// How many chunks it holds.
    pub chunks: u64,
    /// The sum of their lengths.
    pub bytes: u64,
    /// How many of them it reports as damaged, stale or missing.
    pub damaged: u64,
}
