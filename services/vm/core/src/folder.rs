//! Folders of the host: how they come onto the virtual disk, and how what the guest changed goes back.

use alloc::collections::BTreeMap;
use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::hash_chained;

/// A folder that the guest finds open.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Folder {
    /// Its path, as the guest knows it.
    pub name: String,
    /// All below it, by relative path, with the time of its last change in nanoseconds since 1970.
    pub items: BTreeMap<String, (Item, u64)>,
}

/// What a path names.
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

/// One difference between a folder as it was at the start and as it is. In a list of them, what is gone comes first,
/// from the bottom up; then what is new, from the top down.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The index of the folder.
    pub folder: usize,
    /// Relative to it.
    pub path: String,
    /// What is there now.
    pub item: Option<Item>,
}
