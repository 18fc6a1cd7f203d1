//! Copies folders onto the virtual disk, and lists the changes that bring the host up to date.
//!
//! A list describes the current state of each dirty path, not the operations that led to it. It
//! can therefore be applied after any part of an earlier list.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Body, Directory, Dirty, Disk, Inode};
use crate::{Attributes, Change, Folder, Item, Update};

/// The index of a folder and a path in it. The folder itself has the empty path.
type Path = (usize, String);

fn join((folder, directory): &Path, name: &str) -> Path {
    (*folder, if directory.is_empty() { name.into() } else { format!("{directory}/{name}") })
}

/// A list of changes under construction.
struct Listing<'a> {
    disk: &'a Disk,
    /// The inode at each path to write, and whether the name is new.
    written: BTreeMap<Path, (u64, bool)>,
    removed: BTreeSet<Path>,
    /// The bytes that the list may still take. Hard links and deep paths multiply a disk's size.
    room_bytes: u64,
}

impl Disk {
    /// Copies a folder in, and returns its inode. The caller has checked its size. An item whose
    /// directory is not listed is skipped.
    pub(crate) fn mount(&mut self, folder: &Folder) -> u64 {
        let parent = self.next_number;
        let root = self.allocate(Body::Directory(Directory { parent, ..Directory::default() }));
        self.inode_mut(root).links = 1;
        let mut directories = BTreeMap::from([("", root)]);
        for (path, (item, modified_ns)) in &folder.items {
            let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
            let Some(&directory) = directories.get(directory) else { continue };
            self.now_ns = *modified_ns;
            let inode = self.allocate(match item {
                Item::Directory => Body::Directory(Directory::default()),
                Item::File(bytes) => Body::File(bytes.to_vec()),
                Item::Symlink(target) => Body::Symlink(target.clone()),
            });
            self.inode_mut(inode).mode = folder.modes.get(path).copied();
            self.attach(directory, name, inode);
            if *item == Item::Directory {
                directories.insert(path, inode);
            }
            self.on_host.insert((self.roots.len(), path.clone()));
        }
        // Attaching the items has changed the times of their directories.
        for (path, directory) in directories {
            if let Some((_, modified_ns)) = folder.items.get(path).filter(|_| !self.is_format_1()) {
                self.inode_mut(directory).modified_ns = *modified_ns;
            }
        }
        self.dirty = Dirty::default();
        self.roots.push(root);
        root
    }

    pub(crate) fn has_folders(&self) -> bool {
        !self.roots.is_empty()
    }

    /// The changes since the last [`confirm`](Self::confirm). `None` if they exceed twice the size
    /// of the disk when each hard link counts as a separate file and each path in full.
    pub(crate) fn changes(&self, may_patch: bool) -> Option<Vec<Change>> {
        let mut listing = Listing::new(self);
        for (directory, name) in self.dirty.names.keys() {
            listing.add_name(*directory, name)?;
        }
        for number in self.dirty.inodes.keys() {
            listing.add_inode(*number)?;
        }
        listing.finish(may_patch)
    }

    /// The changes that fill empty folders with the contents of the disk.
    pub(crate) fn contents(&self) -> Option<Vec<Change>> {
        let mut listing = Listing::new(self);
        for (folder, root) in self.roots.iter().enumerate() {
            for (name, number) in self.directory(*root).ok()?.entries.values() {
                listing.add_tree((folder, name.clone()), *number)?;
            }
        }
        listing.finish(false)
    }

    /// Records that the host may now have any of these changes. Returns the removed paths.
    pub(crate) fn note_sent(&mut self, changes: &[Change]) -> Vec<Path> {
        self.dirty.names.values_mut().for_each(|may_be_on_host| *may_be_on_host = true);
        let mut removed = Vec::new();
        for Change { folder, path, update, .. } in changes {
            if *update == Update::Remove {
                removed.push((*folder, path.clone()));
            } else {
                self.on_host.insert((*folder, path.clone()));
            }
        }
        removed
    }

    /// Records that the host may have anything at this path, so that the next list replaces it.
    pub(crate) fn distrust_host(&mut self, folder: usize, path: &str) {
        let Some(mut directory) = self.roots.get(folder).copied() else { return };
        self.on_host.insert((folder, path.into()));

        // The first name that is no directory here stands for all that the host has below it.
        for name in path.split('/') {
            let child = self.directory(directory).ok().and_then(|parent| parent.get(name));
            match child.filter(|child| self.directory(*child).is_ok()) {
                Some(child) => directory = child,
                None => {
                    self.dirty.names.insert((directory, name.into()), true);
                    return;
                }
            }
        }
        // A directory's children have their own paths in the list. Only the directory is written.
        self.mark(directory);
    }

    /// Records that the host has all changes. The disk has not changed since they were listed.
    pub(crate) fn confirm(&mut self, removed: &[Path]) {
        self.dirty = Dirty::default();
        for path in removed {
            self.on_host.remove(path);
        }
    }

    /// The directories that contain an inode, each with the inode's name there.
    fn names_of(&self, number: u64) -> impl Iterator<Item = (u64, &str)> {
        self.names.range((number, 0, 0)..(number + 1, 0, 0)).map(|(_, parent, cookie)| {
            let directory = self.directory(*parent).expect("a parent is a directory");
            (*parent, directory.entries[cookie].0.as_str())
        })
    }

    /// The path of a directory. `None` if it was removed.
    fn locate(&self, mut directory: u64) -> Option<Path> {
        let mut names = Vec::new();
        while let Some((parent, name)) = self.names_of(directory).next() {
            names.push(name);
            directory = parent;
        }
        names.reverse();
        Some((self.roots.iter().position(|root| *root == directory)?, names.join("/")))
    }
}

/// Each method returns `None` when the list becomes too large.
impl<'a> Listing<'a> {
    fn new(disk: &'a Disk) -> Self {
        let room_bytes = disk.limit_bytes.saturating_mul(2);
        Self { disk, written: BTreeMap::new(), removed: BTreeSet::new(), room_bytes }
    }

    fn charge(&mut self, bytes: usize) -> Option<()> {
        self.room_bytes = self.room_bytes.checked_sub(bytes as u64)?;
        Some(())
    }

    /// Replaces all that the host has at and below a name by what the disk has there.
    fn add_name(&mut self, directory: u64, name: &str) -> Option<()> {
        let disk = self.disk;
        // The dirty name of a removed directory covers all that was in it.
        let Some(parent) = disk.locate(directory) else { return Some(()) };
        let path = join(&parent, name);
        // The character `0` follows `/`.
        let below = (path.0, format!("{}/", path.1))..(path.0, format!("{}0", path.1));
        self.removed.extend(disk.on_host.range(below).chain(disk.on_host.get(&path)).cloned());
        match disk.directory(directory).ok()?.get(name) {
            Some(number) => self.add_tree(path, number),
            None => Some(()),
        }
    }

    fn add_tree(&mut self, path: Path, number: u64) -> Option<()> {
        let (disk, mut rest) = (self.disk, vec![(path, number)]);
        while let Some((path, number)) = rest.pop() {
            if self.written.contains_key(&path) {
                continue;
            }
            let directory = disk.directory(number).ok();
            for (name, child) in directory.iter().flat_map(|directory| directory.entries.values()) {
                self.charge(path.1.len() + name.len())?;
                rest.push((join(&path, name), *child));
            }
            self.written.insert(path, (number, true));
        }
        Some(())
    }

    /// Adds each name of a changed inode, and its directory, whose times a replacement changes.
    fn add_inode(&mut self, number: u64) -> Option<()> {
        let disk = self.disk;
        for (directory, name) in disk.names_of(number) {
            let parent = disk.locate(directory).expect("a directory with entries has a name");
            self.charge(parent.1.len())?;
            self.written.entry(join(&parent, name)).or_insert((number, false));
            if !parent.1.is_empty() {
                self.written.entry(parent).or_insert((directory, false));
            }
        }
        Some(())
    }

    fn finish(mut self, may_patch: bool) -> Option<Vec<Change>> {
        let (disk, written) = (self.disk, core::mem::take(&mut self.written));
        let removed = self.removed.iter().rev().filter(|path| !written.contains_key(path));
        let remove = |(folder, path): Path| Change {
            folder,
            path,
            update: Update::Remove,
            attributes: Attributes::default(),
        };
        let mut changes: Vec<_> = removed.cloned().map(remove).collect();
        for ((folder, path), (number, is_new_name)) in written {
            let Inode { ref body, accessed_ns, modified_ns, mode, .. } = *disk.inode(number);
            self.charge(body.size_bytes() as usize)?;
            let dirty = disk.dirty.inodes.get(&number).filter(|_| may_patch && !is_new_name);
            let update = match body {
                Body::Directory(_) => Update::Put(Item::Directory),
                Body::Symlink(target) => Update::Put(Item::Symlink(target.clone())),
                Body::File(bytes) => match dirty.and_then(|dirty| dirty.patch(bytes)) {
                    Some(patch) => Update::Patch(patch),
                    None => Update::Put(Item::File(Bytes::copy_from_slice(bytes))),
                },
            };
            let attributes = Attributes { accessed_ns, modified_ns, mode, is_new_name };
            changes.push(Change { folder, path, update, attributes });
        }
        Some(changes)
    }
}
