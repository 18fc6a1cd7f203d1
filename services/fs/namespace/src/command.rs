//! The commands in the master's log, and their responses.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use crate::chunks::{CHUNK_BYTES, Commit, Handle, Lease, RequestId, Stamp, Version};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::{NodeId, SmallSet};

use crate::disks::{DiskCommand, DiskDuty};
use crate::inode::{InodeError, Op, Outcome, ReservationId, SessionId};
use crate::staging::Spare;
use crate::{Error, Path};

/// The most copies that a file can ask for.
pub const MAX_COPIES: u8 = 16;

/// The group of a new file or directory. From feature level 3 on, it stands for the parent's group.
pub(crate) const DEFAULT_GROUP: &str = "supergroup";

/// Identifies a file or directory across renames. Never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct InodeId(pub u64);

/// An entry of the log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The proposer's clock, since 1970. It dates files, and no lease or retention counts by it.
    pub now_ms: u64,
    pub command: Command,
}

impl Entry {
    pub fn encode(&self) -> Bytes {
        synod_codec::to_vec(self).into()
    }

    /// Like `encode`. With a `session`, the command takes effect only while that session lasts.
    pub fn encode_in(&self, session: Option<SessionId>) -> Bytes {
        let Some(session) = session else { return self.encode() };
        Self { now_ms: self.now_ms, command: Command::InSession(session, self.encode()) }.encode()
    }

    /// The inverse of `encode_in`.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, Option<SessionId>)> {
        match synod_codec::decode(bytes).ok()? {
            Self { command: Command::InSession(session, inner), .. } => {
                Some((synod_codec::decode(&inner).ok()?, Some(session)))
            }
            entry => Some((entry, None)),
        }
    }
}

/// A change of the master's state. Every command is safe to repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// A client changes the tree at this path: [`Done::Changed`].
    Change(RequestId, Path, Change),
    /// A client wants to write: [`Done::Leased`], or [`Done::Written`] if it has already.
    Lease(LeaseRequest),
    /// A primary makes a mutation take effect: [`Done::Committed`].
    Commit(Commit),
    /// A maintenance command from the leader of this epoch.
    Duty(Epoch, Duty),
    /// A chunk server has these replicas, and becomes a holder of those that are current:
    /// [`Done::Noted`]. Only for a state that [is upgraded](crate::Namespace::is_upgraded).
    Adopt(NodeId, Vec<(Handle, Stamp)>),
    /// A client changes an inode, under its reservation if it has one: [`Done::Inode`]. Only for a
    /// state that [is extended](crate::Namespace::is_extended), like the next.
    Inode(RequestId, Option<ReservationId>, Op),
    /// A storage node or an operator adds or changes disks: [`Done::Disk`].
    Disk(RequestId, DiskCommand),
    /// An encoded [`Entry`] that belongs to this session: its response, or [`Done::SessionEnded`].
    /// Only a server proposes it, from feature level 9 on. A `Command` in place of the bytes would
    /// let a request nest without a limit.
    InSession(SessionId, Bytes),
}

/// A change of the tree, at a path.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Makes a directory and its missing parents, unless it exists.
    MakeDirectory(Access),
    /// Makes an empty file and its missing parents.
    Create {
        /// The file's owner and permissions.
        access: Access,
        /// The file's replication and chunk size.
        layout: Layout,
        /// Whether a file that has the name goes to the trash.
        replace: bool,
    },
    /// Moves a file or directory.
    Rename {
        /// The new path. Its parent directory must exist.
        to: Path,
        /// Whether a file that has the name makes way for a file, or an empty directory for a directory.
        replace: bool,
    },
    /// Moves a file or directory to the trash.
    Delete {
        /// Whether a directory may have entries.
        recursive: bool,
    },
    /// Restores the most recent deletion at the path.
    Undelete,
    /// Drops from the trash what was deleted at or below the path.
    Purge,
    /// Copies a file or tree to this path; the two share their chunks until either is written.
    Snapshot(Path),
    /// Sets attributes, all or none.
    Set(Vec<Attribute>),
}

/// A settable attribute of a file or directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Attribute {
    /// The number of copies of a file.
    Copies(u8),
    /// The owner and permissions.
    Access {
        /// The value that the client read; [`Error::Superseded`] if it has changed.
        from: Access,
        /// The new value.
        to: Access,
    },
    /// The time of modification, in milliseconds since 1970.
    Modified(u64),
    /// The time of access, which reads do not change.
    Accessed(u64),
}

/// Owner and permissions. Only mounts enforce them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Access {
    /// The owner's name, at most 255 bytes.
    pub owner: String,
    /// The group's name, at most 255 bytes.
    pub group: String,
    /// The permission bits, at most `0o1777`.
    pub mode: u16,
    /// The entries of an access control list, with commas between them; at most 4,096 bytes.
    pub acl: String,
}

impl Access {
    /// The access of a new file or directory, with the default group and no ACL.
    #[must_use]
    pub fn new(owner: &str, mode: u16) -> Self {
        Self { owner: owner.into(), group: DEFAULT_GROUP.into(), mode, acl: String::new() }
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let fits = self.owner.len().max(self.group.len()) <= 255 && self.acl.len() <= 4_096;
        if fits && self.mode <= 0o1777 { Ok(()) } else { Err(Error::BadAccess) }
    }
}

/// The replication and chunk size of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Layout {
    /// 1 to [`MAX_COPIES`], each on another server; 3 by default.
    pub copies: u8,
    /// At most 64 MiB, which is the default. Clients ask for 64 KiB at least.
    pub chunk_bytes: u32,
}

impl Default for Layout {
    fn default() -> Self {
        Self { copies: 3, chunk_bytes: CHUNK_BYTES }
    }
}

impl Layout {
    pub(crate) fn check(self) -> Result<Self, Error> {
        let fits = (1..=MAX_COPIES).contains(&self.copies)
            && (1..=CHUNK_BYTES).contains(&self.chunk_bytes);
        if fits { Ok(self) } else { Err(Error::BadLayout) }
    }
}

/// A client asks under which lease it can write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseRequest {
    pub id: RequestId,
    pub file: InodeId,
    /// The chunk to write.
    pub target: Target,
    /// The lease under which its last attempt failed. That is revoked, so the attempt has either taken
    /// effect by now or never will.
    pub failed: Option<(Handle, Version)>,
    /// Servers that a new chain should do without, if it can.
    pub avoid: Vec<NodeId>,
}

/// A chunk of a file, by its index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Target {
    /// The chunk with this index.
    Index(u32),
    /// The last one, or this one if the file ends before it.
    LastFrom(u32),
}

/// A command that [`Maintenance`](crate::Maintenance) proposes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Duty {
    /// A new leader takes over. Later proposals of earlier leaders are refused.
    Begin,
    /// A chunk server is new, or has changed.
    Register(NodeId, Server),
    /// This chunk is to be checked and moved to this chain: [`Done::Repairing`].
    Repair(Handle, Vec<NodeId>),
    /// Time has passed, for leases and the trash.
    Tick {
        elapsed_ms: u64,
        /// The retention time of the trash.
        trash_ms: u64,
    },
    /// Sets the servers that get no new chunks. Only proposed when every node is upgraded.
    Drain(SmallSet<NodeId>),
    /// Drops a removed server from the list, unless it holds a chunk.
    Forget(NodeId),
    /// Allows the commands for inodes and disks. Only proposed at feature level 3, like the next.
    Extend,
    /// Records a change of a disk.
    Disk(DiskDuty),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Server {
    /// `host:port`.
    pub address: String,
    /// Servers of one rack may fail together.
    pub rack: String,
    /// Whether the leader receives the server's heartbeats.
    pub is_up: bool,
    /// Whether the server's free disk space has dropped to the reserve.
    pub is_full: bool,
    /// Whether the server is the only node of its cluster, so that one copy must suffice.
    pub is_alone: bool,
}

pub type Response = Result<Done, Error>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Done {
    /// This file or directory was created or changed.
    Changed(InodeId),
    /// The chunk with this index can be written under this lease.
    Leased(u32, Box<Lease>),
    /// The write has taken effect, at this offset of the file.
    Written(u64),
    /// A mutation of this chunk has taken effect.
    Committed(Handle),
    /// The primary of this lease is to begin a round.
    Repairing(Box<Lease>),
    /// Any other duty.
    Noted,
    /// A commit without writes has changed this chunk's holders, but not its stamp. The lease is
    /// over, and the primary must not build on the stamp that it prepared.
    Moved(Handle),
    /// The result of an [`Op`].
    Inode(Result<Box<Outcome>, InodeError>),
    /// This disk was added or changed.
    Disk(NodeId),
    /// A mount has a reservation or a delegation that the command needs, and is asked to end it.
    /// Nothing was changed. The server proposes the command again.
    Reserved,
    /// The result of an [`Op::Stage`], and the next spare.
    Staged(Result<Box<Outcome>, InodeError>, Option<Box<Spare>>),
    /// The command's session has ended. Nothing was changed, and another session may send the same
    /// request.
    SessionEnded,
}
