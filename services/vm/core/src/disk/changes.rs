//! Copies folders onto the virtual disk, and computes their changes afterwards.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Body, Directory, Disk};
use crate::{Change, Folder, Item};

impl Disk {
    /// Copies a folder in, and returns its inode. The caller has checked its size. An item whose
    /// directory is not listed is skipped.
    pub(crate) fn mount(&mut self, folder: &Folder) -> u64 {
        let parent = self.next_number;
        let root = self.allocate(Body::Directory(Directory { parent, ..Directory::default() }));
        self.inode_mut(root).links = 1;
        let (mut directories, mut digests) = (BTreeMap::from([("", root)]), BTreeMap::new());
        for (path, (item, modified_ns)) in &folder.items {
            let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
            let Some(&directory) = directories.get(directory) else { continue };
            self.now_ns = *modified_ns;
            let inode = self.allocate(match item {
                Item::Directory => Body::Directory(Directory::default()),
                Item::File(bytes) => Body::File(bytes.to_vec()),
                Item::Symlink(target) => Body::Symlink(target.clone()),
            });
            self.attach(directory, name, inode);
            if *item == Item::Directory {
                directories.insert(path, inode);
            }
            digests.insert(path.clone(), item.digest());
        }
        self.folders.push((root, digests));
        root
    }

    /// The changes since the start. `None` if the folders exceed twice the size of the disk when
    /// each hard link counts as a separate file and each path in full.
    pub(crate) fn changes(&self) -> Option<Vec<Change>> {
        let (mut changes, mut room) = (Vec::new(), self.limit_bytes.saturating_mul(2));
        for (folder, (root, digests)) in self.folders.iter().enumerate() {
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
                    room = room.checked_sub((path.len() + item.content().len()) as u64)?;
                    if gone.remove(&path) != Some(item.digest()) {
                        new.push(Change { folder, path, item: Some(item) });
                    }
                }
            }
            changes.extend(gone.into_keys().rev().map(|path| Change { folder, path, item: None }));
            changes.append(&mut new);
        }
        Some(changes)
    }
}
