//! The parts of the virtual disk that logs of format 1 depend on. See [`crate::format1`].

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::Deserialize;
use synod_codec::hash_chained;

use super::{Body, Disk, Inode};
use crate::{Folder, Item};

/// The digest of each path in a folder at the guest's start.
pub(super) type Digests = BTreeMap<String, u64>;

/// The index of a folder, a path in it, and its new item unless it was removed.
type Change = (usize, String, Option<Item>);

/// The disk in a snapshot.
#[derive(Debug, Deserialize)]
pub(crate) struct StoredDisk {
    inodes: BTreeMap<u64, StoredInode>,
    folders: Vec<(u64, Digests)>,
    next_number: u64,
    used_bytes: u64,
    limit_bytes: u64,
    now_ns: u64,
}

#[derive(Debug, Deserialize)]
struct StoredInode {
    body: Body,
    links: u32,
    descriptors: u32,
    accessed_ns: u64,
    modified_ns: u64,
}

impl From<StoredDisk> for Disk {
    fn from(stored: StoredDisk) -> Self {
        let StoredDisk { inodes, folders, next_number, used_bytes, limit_bytes, now_ns } = stored;
        let (roots, digests) = folders.into_iter().unzip();
        let mut disk =
            Self { roots, next_number, used_bytes, limit_bytes, now_ns, ..Self::default() };
        disk.format_1_digests = Some(digests);
        for (number, StoredInode { body, links, descriptors, accessed_ns, modified_ns }) in inodes {
            if let Body::Directory(directory) = &body {
                let entries = directory.entries.iter();
                disk.names.extend(entries.map(|(cookie, (_, child))| (*child, number, *cookie)));
            }
            let (mode, is_synced) = (None, false);
            let inode =
                Inode { body, links, descriptors, accessed_ns, modified_ns, mode, is_synced };
            disk.inodes.insert(number, inode);
        }
        disk
    }
}

fn content(item: &Item) -> &[u8] {
    match item {
        Item::Directory => &[],
        Item::File(bytes) => bytes,
        Item::Symlink(target) => target.as_bytes(),
    }
}

fn digest(item: &Item) -> u64 {
    let kind = match item {
        Item::Directory => 0,
        Item::File(_) => 1,
        Item::Symlink(_) => 2,
    };
    hash_chained(kind, content(item))
}

impl Disk {
    /// An empty disk, on which the caller mounts `folders`.
    pub(crate) fn of_format_1(limit_bytes: u64, folders: &[Folder]) -> Self {
        let digests = |folder: &Folder| {
            folder.items.iter().map(|(path, (item, _))| (path.clone(), digest(item))).collect()
        };
        let format_1_digests = Some(folders.iter().map(digests).collect());
        Self { format_1_digests, ..Self::new(limit_bytes) }
    }

    pub(crate) fn is_format_1(&self) -> bool {
        self.format_1_digests.is_some()
    }

    /// The changes since the start, in the order in which the final hash covers them. `None` if the
    /// folders exceed twice the size of the disk.
    pub(crate) fn format_1_changes(&self) -> Option<Vec<Change>> {
        let (mut changes, mut room_bytes) = (Vec::new(), self.limit_bytes.saturating_mul(2));
        let folders = self.roots.iter().zip(self.format_1_digests.iter().flatten());
        for (folder, (root, digests)) in folders.enumerate() {
            let (mut gone, mut new) = (digests.clone(), Vec::new());
            let mut directories = vec![(String::new(), *root)];
            while let Some((prefix, directory)) = directories.pop() {
                for (name, inode) in self.directory(directory).ok()?.entries.values() {
                    let path = format!("{prefix}{name}");
                    let item = match &self.inode(*inode).body {
                        Body::File(bytes) => Item::File(Bytes::copy_from_slice(bytes)),
                        Body::Symlink(target) => Item::Symlink(target.clone()),
                        Body::Directory(_) => {
                            directories.push((format!("{path}/"), *inode));
                            Item::Directory
                        }
                    };
                    let size_bytes = path.len() + content(&item).len();
                    room_bytes = room_bytes.checked_sub(size_bytes as u64)?;
                    if gone.remove(&path) != Some(digest(&item)) {
                        new.push((folder, path, Some(item)));
                    }
                }
            }
            changes.extend(gone.into_keys().rev().map(|path| (folder, path, None)));
            changes.append(&mut new);
        }
        Some(changes)
    }
}
