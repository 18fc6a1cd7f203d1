//! The requests that a POSIX file system needs beyond [`Change`](crate::Change), and their answers.
//!
//! A master accepts them once it [is extended](crate::Namespace::is_extended). Owners and modes are
//! stored here, and enforced by the kernel of a mount.

mod error;
mod rights;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use crate::chunks::Chunk;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::objects::{ObjectAnswer, ObjectOp, ObjectQuery};
use crate::packs::PackOp;
use crate::quotas::{Quota, Room};
use crate::{InodeId, Layout, Path, Status};
pub use error::InodeError;
pub use rights::Right;

/// The largest [contents](Update::contents) that a command may carry.
pub const MAX_CONTENTS_BYTES: usize = 64 << 10;
/// The largest sum of the names and values of one inode's extended attributes.
pub(crate) const MAX_ATTRIBUTES_BYTES: usize = 64 << 10;
/// The most open files that one [`Renewal`] may list.
pub const MAX_OPEN_FILES: usize = 100_000;
/// The most directories of one reservation.
pub(crate) const MAX_RESERVED_DIRECTORIES: usize = 4_096;
/// Stands for the newest deletion in [`Op::Undelete`], from feature level 6 on.
pub const NEWEST_DELETION: u64 = 0;
/// The most blocked deletions that the outcome of [`Op::Undelete`] lists.
pub const MAX_BLOCKED: usize = 20;
/// The time after sending a command for which a client may rely on its reservation.
pub const RESERVATION_MS: u64 = 1_000;
/// The most locks that a mount keeps under one [`Delegation`]. Even a full master takes them back.
pub const MAX_DELEGATED_LOCKS: usize = 64;
/// The session of a [conflict](InodeAnswer::Conflict) that stands for a delegation whose mount does
/// not answer. That mount may hold any lock on the file, or none.
pub const SILENT_DELEGATE: SessionId = SessionId(1);

/// A file or directory that a request is about.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Subject {
    Id(InodeId),
    /// By its path. Symbolic links are not followed.
    Path(Path),
}

impl From<InodeId> for Subject {
    fn from(id: InodeId) -> Self {
        Self::Id(id)
    }
}

impl From<&Path> for Subject {
    fn from(path: &Path) -> Self {
        Self::Path(path.clone())
    }
}

/// A name in a directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Name {
    In(InodeId, String),
    Path(Path),
}

impl From<&Path> for Name {
    fn from(path: &Path) -> Self {
        Self::Path(path.clone())
    }
}

/// The type of an inode. Requests by [`Change`](crate::Change) see all but directories as files.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Kind {
    File,
    Directory,
    /// A symbolic link to this target of 1 to 4,095 bytes.
    Symlink(Bytes),
    Fifo,
    Socket,
    /// A block device with this number.
    BlockDevice(u32),
    /// A character device with this number.
    CharDevice(u32),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Time {
    /// Seconds since 1970.
    pub seconds: i64,
    /// Nanoseconds after that second.
    pub nanos: u32,
}

impl Time {
    /// The time this many milliseconds after 1970.
    pub fn from_ms(time_ms: u64) -> Self {
        Self { seconds: (time_ms / 1_000) as i64, nanos: (time_ms % 1_000) as u32 * 1_000_000 }
    }

    /// Milliseconds since 1970; zero for an earlier time.
    pub fn to_ms(self) -> u64 {
        let Ok(seconds) = u64::try_from(self.seconds) else { return 0 };
        seconds.saturating_mul(1_000).saturating_add(u64::from(self.nanos / 1_000_000))
    }
}

/// A user or a group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Owner {
    /// The name, which clients other than mounts see.
    pub name: String,
    /// The number, if a mount has set it.
    pub id: Option<u32>,
}

/// The attributes of an inode.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stat {
    /// The attributes that all clients see.
    pub status: Status,
    pub kind: Kind,
    /// The owner's number, if a mount has set it.
    pub uid: Option<u32>,
    /// The group's number, if a mount has set it.
    pub gid: Option<u32>,
    /// The permission bits with setuid, setgid and sticky.
    pub mode: u16,
    /// The number of names; zero after the deletion.
    pub links: u32,
    /// The time of access, which reads do not change.
    pub accessed: Time,
    /// The last change of the contents.
    pub modified: Time,
    /// The last change of the inode.
    pub changed: Time,
    pub has_attributes: bool,
    /// Whether the inode is part of a read-only snapshot.
    pub is_read_only: bool,
}

/// Changes to one inode, which take effect together. `None` keeps a value.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Update {
    /// The permission bits, at most `0o7777`.
    pub mode: Option<u16>,
    pub owner: Option<Owner>,
    pub group: Option<Owner>,
    /// The length of a file, which is cut or padded with zeros.
    pub size: Option<u64>,
    pub accessed: Option<Time>,
    pub modified: Option<Time>,
    /// The bytes of a file that is empty so far. They are kept in the master's state until they
    /// move to chunk servers. After [`InodeError::NoRoom`], write them as usual.
    pub contents: Option<Bytes>,
}

/// A new inode. Its directory must exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Make {
    pub name: Name,
    pub kind: Kind,
    /// The replication and chunk size of a file.
    pub layout: Layout,
    /// The first attributes. The defaults are the owner `synod`, the directory's group, and the
    /// mode 644 or 755.
    pub update: Update,
    /// Whether a file that has the name is removed, unless it has an upload lock.
    pub replace: bool,
    /// A lock to take on the new file.
    pub lock: Option<Lock>,
    /// The inode's number, if the client was given [`numbers`](Self::numbers) earlier.
    pub id: Option<InodeId>,
    /// The count of numbers after the new inode's own that the client may give to later inodes.
    pub numbers: u16,
}

impl Make {
    /// An inode with default attributes, at a name that must be free.
    pub fn new(name: impl Into<Name>, kind: Kind) -> Self {
        let (name, layout, update) = (name.into(), Layout::default(), Update::default());
        Self { name, kind, layout, update, replace: false, lock: None, id: None, numbers: 0 }
    }
}

/// A random number that identifies a client that holds locks or open files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SessionId(pub u64);

/// A random number under which a mount reserves the directories that it makes.
///
/// No other client can add a name to a reserved directory. The mount therefore knows which names are
/// free, and can create a file together with its contents when it is closed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ReservationId(pub u64);

/// Locks of different families do not conflict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum LockFamily {
    /// The locks of `fcntl`.
    Posix,
    /// The locks of `flock`.
    Flock,
    /// The one writer that HDFS allows for a file.
    Upload,
}

/// The state to which a range is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LockMode {
    Free,
    /// Locked for reading.
    Shared,
    /// Locked for writing.
    Exclusive,
}

/// An advisory lock on a range of a file. It ends with its session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lock {
    pub session: SessionId,
    /// The holder within its session.
    pub owner: u64,
    pub family: LockFamily,
    pub mode: LockMode,
    /// The first byte.
    pub first: u64,
    /// The last byte.
    pub last: u64,
    /// The holder's process, for `F_GETLK`.
    pub pid: u32,
}

/// The right of a session to decide on the `fcntl` and `flock` locks of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delegation {
    pub session: SessionId,
    /// Differs between the session's requests for delegations.
    pub number: u64,
}

/// Begins or extends a session.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Renewal {
    pub session: SessionId,
    /// The time without a renewal after which the session ends: at most an hour, and zero to end it.
    pub timeout_ms: u32,
    /// The files that the client has open, if that has changed. Their data outlives their deletion.
    pub open: Option<BTreeSet<InodeId>>,
    /// The [`Outcome::number`] of a renewal that ended before the client listed its open files. Files
    /// that were deleted later are kept. `u64::MAX` for a client that keeps no files.
    pub seen: u64,
}

/// A change. Each variant documents its [`Outcome::stats`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Op {
    /// Makes an inode: the inode and its directory.
    Make(Box<Make>),
    /// Gives a file another name: the file and the directory.
    Link(Subject, Name),
    /// Removes a name: the inode and the directory.
    Remove {
        /// The name. An inode that loses its last name goes to the trash. If the name is given by its
        /// directory's number, one that is younger than ten minutes stays there for only as long.
        name: Name,
        /// Whether the name must be that of an empty directory, or must not be a directory's.
        is_directory: bool,
    },
    /// Moves a name: the inode, both directories, and a replaced inode.
    Rename {
        from: Name,
        to: Name,
        /// Whether an inode that has the new name is removed.
        replace: bool,
    },
    /// Changes attributes: the inode.
    Update(Subject, Box<Update>),
    /// Sets or removes an extended attribute: the inode.
    SetAttribute {
        /// The inode.
        subject: Subject,
        /// The name, of 1 to 255 bytes.
        name: String,
        /// The new value; `None` removes the attribute.
        value: Option<Bytes>,
        /// Whether the attribute must exist, or must not exist.
        exists: Option<bool>,
    },
    /// Restores a deletion: the inode. From feature level 6 on, the inodes of its run follow that
    /// stay in the trash because their names are taken.
    Undelete {
        /// The path before the deletion.
        path: Path,
        /// The [number](crate::Deleted::number) of the deletion.
        number: u64,
        /// The new path. Missing parents are made.
        to: Path,
    },
    /// Locks or unlocks a range: the file, unless it is gone.
    Lock(Subject, Lock),
    /// Begins, extends or ends a session: nothing.
    Renew(Renewal),
    /// Ends the command's reservation: nothing.
    Release,
    /// Allows the variants below, and quotas: nothing. Only the leader's own server proposes it.
    EnableObjects,
    /// Like [`Make`](Self::Make), with this time of change in milliseconds since 1970.
    MakeAt(Box<Make>, u64),
    /// Like [`Update`](Self::Update), with this time of change.
    UpdateAt(Subject, Box<Update>, u64),
    /// Like [`Remove`](Self::Remove).
    RemoveBy {
        name: Name,
        /// Whether the name must be that of an empty directory.
        is_directory: bool,
        /// The process that removes it. Undeleting a tree leaves out the temporary files of others.
        process: u32,
    },
    /// Changes buckets or objects.
    Object(Box<ObjectOp>),
    /// Changes packs: nothing.
    Pack(Box<PackOp>),
    /// Like [`EnableObjects`](Self::EnableObjects), and begins the rules of feature level 6 too.
    EnableLevel6,
    /// Stores staged contents, or asks for a spare. The response is [`Done::Staged`](crate::Done::Staged).
    Stage(Box<crate::staging::StageRequest>),
    /// Begins the rules of feature level 8: nothing.
    EnableLevel8,
    /// Asks for the delegation of a file: nothing. Needs feature level 8, like the next two.
    Delegate(InodeId, Delegation),
    /// Ends a delegation, and sets the locks that its session holds on the file: nothing.
    Return(InodeId, Delegation, Vec<Lock>),
    /// Waits until a file's delegation has ended or is overdue: nothing. Only a server proposes it.
    Recall(Subject),
}

/// The result of an [`Op`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Outcome {
    /// The inodes that the operation has changed, as they are now.
    pub stats: Vec<Stat>,
    /// Whether a `Make` has begun or extended its reservation, a `Lock` comes with the offer of a
    /// delegation, or a `Delegate` has got it.
    pub is_granted: bool,
    /// Whether a renewal has begun its session, so that earlier locks are gone.
    pub is_new_session: bool,
    /// A number that is higher than those of all earlier deletions.
    pub number: u64,
}

/// A read-only request. Each variant has an [`InodeAnswer`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum InodeQuery {
    /// No client sends a retired query. They keep the numbers of the following variants.
    Retired1,
    Stat(Subject),
    /// The attributes of the inode that has this name.
    Lookup(Name),
    /// The attributes of a file, and what a reader needs first.
    Open(Subject),
    /// The entries of a directory after this name, at most a [`PAGE`](crate::PAGE).
    Entries(Subject, String),
    Attributes(Subject),
    /// The lock that stands in the way of this one.
    Conflict(Subject, Lock),
    /// A directory with snapshots, at or below this one.
    Snapshotted(Subject),
    Retired2,
    /// The space at an inode.
    Room {
        subject: Subject,
        /// The number of copies of the files that are to be written.
        copies: u8,
        /// Whether the query fails for a caller who may not write there.
        for_writing: bool,
    },
    /// The quotas at or below a directory.
    Quotas(Subject),
    Object(Box<ObjectQuery>),
    Retired3,
    /// Whether the master accepts staged contents from the caller.
    MayStage,
    /// `Lookup` and `Open` in one.
    OpenName(Name),
    /// The delegations of a session that other clients wait for, at most a [`PAGE`](crate::PAGE).
    Recalls(SessionId),
}

/// The answer to the [`InodeQuery`] of the same name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum InodeAnswer {
    Retired1,
    Stat(Stat),
    /// The attributes; `None` if the directory has no such name.
    Lookup(Option<Stat>),
    Open(Opened),
    /// The number of the directory's parent, and the entries in the order of their names' bytes.
    Entries((InodeId, Vec<(String, Stat)>)),
    /// The values by name.
    Attributes(BTreeMap<String, Bytes>),
    /// The lock, if there is one. Its session is withheld: it is zero, or [`SILENT_DELEGATE`].
    Conflict(Option<Lock>),
    /// The directory's path, if there is such a directory.
    Snapshotted(Option<String>),
    Retired2,
    Room(Room),
    /// The quotas, by the paths of their directories.
    Quotas(Vec<(String, Quota)>),
    Object(ObjectAnswer),
    Retired3,
    /// Whether the master accepts staged contents.
    MayStage(bool),
    /// The inode; `None` if the directory has no such name.
    OpenName(Option<Opened>),
    Recalls(Vec<(InodeId, Delegation)>),
}

/// A file as it is when it is opened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Opened {
    pub stat: Stat,
    /// The first chunks, by index.
    pub chunks: BTreeMap<u32, Chunk>,
    /// The whole file, if it is in the master's state.
    pub contents: Option<Bytes>,
}
