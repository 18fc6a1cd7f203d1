//! Queries to the master, and their answers.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use crate::chunks::{Chunk, Handle, Lease, Version};
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap};

use crate::disks::{DiskAnswer, DiskQuery};
use crate::inode::{InodeAnswer, InodeError, InodeQuery};
use crate::{Access, InodeId, Layout, Path, Reports, Roster, Server, Survey};

/// The most items in one answer. After a full page, ask for the next.
pub const PAGE: usize = 500;

/// A read-only request. Each variant has an [`Answer`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Query {
    Status(Path),
    /// The entries of this directory, after this name.
    Entries(Path, String),
    Usage(Path),
    /// The locations of this file's chunks, from this index on.
    Chunks(InodeId, u32),
    /// The deletions at or below this path, from this number on.
    Trash(Path, u64),
    Servers,
    /// The chunks that this server should hold, from this handle on.
    Holdings(NodeId, Handle),
    /// The replication health of all chunks. Only the leader answers.
    Health,
    /// A server's heartbeat, which also fetches its pending repairs. Only the leader answers.
    Repairs(NodeId, Heartbeat),
    /// Gives the leader the state of the cluster's nodes. Only its own node sends this.
    Roster(Roster),
    /// The reports of the chunk servers. Only the leader's own node sends this.
    Reports,
    /// The files that lack copies. The leader's server computes the answer from the [`Reports`].
    Survey,
    /// The usage of the trash that was deleted at or below this path.
    TrashUsage(Path),
    Inode(InodeQuery),
    Disk(DiskQuery),
    /// The current state of these chunks, at most a [`PAGE`].
    Locate(Vec<Handle>),
}

/// The answer to the [`Query`] of the same name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    Status(Status),
    /// In the order of the names' bytes.
    Entries(Vec<(String, Status)>),
    Usage(Usage),
    /// The file's length, and its chunks by index, with the holders that are up first. Holes are absent.
    Chunks((u64, BTreeMap<u32, Chunk>)),
    /// The oldest first.
    Trash(Vec<Deleted>),
    /// All servers that have reported, until they are removed and hold no chunk.
    Servers(SmallMap<NodeId, Server>),
    /// The holdings within a range of handles.
    Holdings(Holdings),
    /// The health of the whole file system.
    Health(Health),
    /// Leases of which the server is the primary.
    Repairs(Vec<Lease>),
    /// The leader has received the roster.
    Roster,
    Reports(Reports),
    /// The survey of the whole file system.
    Survey(Box<Survey>),
    /// The sum over the deleted trees.
    TrashUsage(Usage),
    Inode(Result<Box<InodeAnswer>, InodeError>),
    Disk(DiskAnswer),
    /// For each handle, the chunk if a file has it. A handle that was never issued has a chunk
    /// without holders, whose stamp no replica has.
    Located(Vec<Option<Chunk>>),
}

/// A file or directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The inode id.
    pub id: InodeId,
    /// The layout of a file; `None` for a directory.
    pub layout: Option<Layout>,
    /// The bytes of a file, or the entries of a directory.
    pub size: u64,
    /// The owner and permissions.
    pub access: Arc<Access>,
    /// The time of the last change, since 1970.
    pub modified_ms: u64,
    /// The time of creation, unless a client has set another access time.
    pub accessed_ms: u64,
}

impl Status {
    /// Whether the entry is a directory.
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

/// The totals of a tree.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The number of directories, including the tree's root.
    pub directories: u64,
    pub files: u64,
    /// The sum of their lengths, and of those of the parts of open uploads.
    pub bytes: u64,
    /// The sum of each file's length times its requested copies.
    pub bytes_with_copies: u64,
}

/// A file or directory in the trash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deleted {
    /// Rises with each deletion.
    pub number: u64,
    /// The path before the deletion.
    pub path: Path,
    pub status: Status,
}

/// A chunk server's periodic report to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The server's address and state.
    pub server: Server,
    /// The handles that this heartbeat reports on. A long report takes several.
    pub range: Range<Handle>,
    /// The chunks whose replica is damaged, stale or missing; at most a [`PAGE`].
    pub damaged: Vec<Handle>,
}

impl Heartbeat {
    /// The end of the last range, from a server that has not yet checked all its replicas since it
    /// started. No chunk has this handle, so older leaders see no difference from `u64::MAX`.
    pub const UNAUDITED_END: Handle = Handle(u64::MAX - 1);
}

/// The chunks that a server should hold within a range of handles. Its other replicas in the range
/// are garbage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holdings {
    /// The start of the next range; `None` if this is the last.
    pub next: Option<Handle>,
    /// The chunks that the server holds, in order.
    pub held: Vec<Chunk>,
    /// The chunks whose lease has the server in its chain, in order.
    pub leased: Vec<Handle>,
    /// Upper bound on the versions of all leases at the time of this answer.
    pub horizon: Version,
}

impl Holdings {
    /// Whether the master has no use for the replica of this chunk, which is not below the range.
    pub fn disowns(&self, handle: Handle) -> bool {
        self.next.is_none_or(|next| handle < next)
            && self.held.binary_search_by_key(&handle, |chunk| chunk.handle).is_err()
            && self.leased.binary_search(&handle).is_err()
    }
}

/// The replication health of all chunks, including those in the trash.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Health {
    pub chunks: u64,
    /// Chunks with fewer intact copies on live servers than requested. The request is capped at the
    /// number of servers.
    pub under_replicated: u64,
    /// Chunks without an intact copy on a live server.
    pub unavailable: u64,
    pub servers: SmallMap<NodeId, ServerHealth>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerHealth {
    /// The server's address and state.
    pub server: Server,
    /// The number of chunks that the server holds.
    pub chunks: u64,
    /// The sum of their lengths.
    pub bytes: u64,
    /// The number of those chunks that it reports as damaged, stale or missing.
    pub damaged: u64,
}
