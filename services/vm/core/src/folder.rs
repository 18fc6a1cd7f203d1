//! Host folders, as they are copied onto the virtual disk, and the guest's changes to them.

use alloc::collections::BTreeMap;
use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::hash_chained;

/// A folder that is preopened for the guest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Folder {
    /// The folder's path in the guest.
    pub name: String,
    /// All items below the folder by relative path, each with its modification time in nanoseconds
    /// since 1970.
    pub items: BTreeMap<String, (Item, u64)>,
}

/// A file system object in a folder.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Item {
    /// A directory.
    Directory,
    /// A file with these bytes.
    File(Bytes),
    /// A symbolic link to this path.
    Symlink(String),
}

impl Item {
    pub(crate) fn content(&self) -> &[u8] {
        match self {
            Self::Directory => &[],
            Self::File(bytes) => bytes,
            Self::Symlink(target) => target.as_bytes(),
        }
    }

    pub(crate) fn digest(&self) -> u64 {
        let kind = match self {
            Self::Directory => 0,
            Self::File(_) => 1,
            Self::Symlink(_) => 2,
        };
        hash_chained(kind, self.content())
    }
}

/// A difference between a folder's initial and current state. A list has the removals first,
/// bottom-up, and then the new items, top-down.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The index of the folder.
    pub folder: usize,
    /// The path, relative to the folder.
    pub path: String,
    /// The new item, or `None` if the path was removed.
    pub item: Option<Item>,
}
