//! Host folders, as they are copied onto the virtual disk, and the guest's changes to them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::to_vec;

use crate::{Inbound, StreamId};

/// A folder that is preopened for the guest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Folder {
    /// The folder's path in the guest.
    pub name: String,
    /// All items below the folder by relative path, each with its modification time in nanoseconds
    /// since 1970.
    pub items: BTreeMap<String, (Item, u64)>,
    /// The permission bits of the files and directories, by relative path.
    pub modes: BTreeMap<String, u32>,
}

/// A file system object in a folder.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Item {
    Directory,
    File(Bytes),
    /// A symbolic link to this path.
    Symlink(String),
}

/// A difference between the guest's folder and the host's. A list has the removals first,
/// bottom-up, and then the other updates, top-down.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The index of the folder.
    pub folder: usize,
    /// The path, relative to the folder.
    pub path: String,
    /// The operation on the path.
    pub update: Update,
    /// The times and the mode after the update. Unused for a removal.
    pub attributes: Attributes,
}

/// An operation on one path of a host's folder.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Update {
    /// Removes the path.
    Remove,
    /// Creates or replaces the path. An existing directory keeps its contents.
    Put(Item),
    /// Changes parts of an existing file.
    Patch(Patch),
}

/// The changed parts of a large file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Patch {
    /// The size of the file to which the patch applies.
    pub old_size_bytes: u64,
    /// The modification time of the file to which the patch applies.
    pub old_modified_ns: u64,
    /// The size to which the file is truncated before the ranges are written.
    pub kept_bytes: u64,
    /// The offset and the new contents of each changed range.
    pub ranges: Vec<(u64, Bytes)>,
    /// The final size.
    pub size_bytes: u64,
}

/// The metadata of a changed path. Times are nanoseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Attributes {
    pub accessed_ns: u64,
    pub modified_ns: u64,
    /// The permission bits, if the object came from the host. WASI cannot set any.
    pub mode: Option<u32>,
    /// Whether the object was created, linked or moved at this path since the last write-back.
    pub is_new_name: bool,
}

/// A part of a transfer to the folder writer: one output on
/// [`StreamId::CHANGES`](crate::StreamId::CHANGES).
///
/// A transfer is an encoded `Option<Vec<Change>>`, which is `None` if the changes are too large.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Piece {
    /// The id of the transfer: the number of log entries on which its changes depend.
    pub transfer: u64,
    /// Whether the guest has ended, so that no changes follow this transfer.
    pub is_final: bool,
    /// The size of the whole transfer.
    pub size_bytes: u64,
    /// The position of `data` in the transfer.
    pub offset: u64,
    pub data: Bytes,
}

/// A message from the folder writer: one input on [`StreamId::CHANGES`](crate::StreamId::CHANGES).
/// The first number is the id of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WriterReply {
    /// The writer wants to retry after a failure.
    Ready,
    /// The writer has this many bytes of the transfer. Repeated while it writes them.
    Received(u64, u64),
    /// The changes are on the host's disk.
    Written(u64),
    /// A patch does not apply to the host's file. Nothing was written.
    Mismatch(u64),
    /// Some changes could not be written. [`Ready`](Self::Ready) follows later.
    Failed(u64),
}

impl From<WriterReply> for Inbound {
    fn from(reply: WriterReply) -> Self {
        Self::Data(StreamId::CHANGES, to_vec(&reply).into())
    }
}
