//! Directories and files. Each change checks all that can fail before it touches anything.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::iter::from_fn;
use core::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use crate::command::DEFAULT_GROUP;
use crate::objects::keys::label;
use crate::path::MAX_PATH_BYTES;
use crate::working::is_upload_name;
use crate::{Access, Attribute, Error, InodeId, Layout, Namespace, Path, SNAPSHOTS};

pub(crate) const ROOT: InodeId = InodeId(1);

pub(crate) const MAX_INODES: usize = 20_000_000;
/// Limits the size of a snapshot, which is one command and blocks all others.
pub(crate) const MAX_SNAPSHOT_ROWS: usize = 1_000_000;
const MAX_INTERNED: usize = 4_096;
/// Limits the search for long paths before a rename, which blocks all commands.
const MAX_MEASURED_PATHS: usize = 10_000;

/// See [`Status`](crate::Status).
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Inode {
    pub(crate) layout: Option<Layout>,
    pub(crate) size: u64,
    pub(crate) access: Arc<Access>,
    pub(crate) modified_ms: u64,
    pub(crate) accessed_ms: u64,
    pub(crate) is_read_only: bool,
}

impl Inode {
    pub(crate) fn new(layout: Option<Layout>, access: Arc<Access>, now_ms: u64) -> Self {
        Self {
            layout,
            size: 0,
            access,
            modified_ms: now_ms,
            accessed_ms: now_ms,
            is_read_only: false,
        }
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.layout.is_none()
    }

    pub(crate) fn writable(&self) -> Result<&Self, Error> {
        if self.is_read_only { Err(Error::ReadOnly) } else { Ok(self) }
    }
}

/// A name in a directory, which may be taken or not.
pub(crate) type EntryName<'a> = (InodeId, &'a str);

impl Namespace {
    /// The file or directory at a path.
    #[must_use]
    pub fn find(&self, path: &Path) -> Option<InodeId> {
        self.resolve(path).ok()
    }

    pub(crate) fn resolve(&self, path: &Path) -> Result<InodeId, Error> {
        path.names().try_fold(ROOT, |id, name| self.lookup((id, name)).ok_or(Error::NotFound))
    }

    pub(crate) fn lookup(&self, entry: EntryName<'_>) -> Option<InodeId> {
        let (directory, name) = entry;
        self.entries.get(&(directory, name.into())).copied()
    }

    /// The entries of a directory whose names come after `after`.
    pub(crate) fn children<'a>(
        &'a self,
        directory: InodeId,
        after: &str,
    ) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
        let entries = self.entries.range((Excluded((directory, Arc::from(after))), Unbounded));
        entries
            .map_while(move |((parent, name), id)| (*parent == directory).then_some((&**name, *id)))
    }

    /// Like `children`, without the directory of snapshots.
    pub(crate) fn visible<'a>(
        &'a self,
        directory: InodeId,
        after: &str,
    ) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
        self.children(directory, after).filter(|(name, _)| *name != SNAPSHOTS)
    }

    /// Iterates over `root` and all visible entries below it.
    pub(crate) fn walk(&self, root: InodeId) -> impl Iterator<Item = (InodeId, &Inode)> {
        let mut stack = vec![root];
        from_fn(move || {
            let id = stack.pop()?;
            let inode = &self.inodes[&id];
            if inode.is_directory() {
                stack.extend(self.visible(id, "").map(|(_, child)| child));
            }
            Some((id, inode))
        })
    }

    pub(crate) fn make_directory(&mut self, path: &Path, access: Access) -> Result<InodeId, Error> {
        access.check()?;
        match self.resolve(path) {
            Ok(id) if self.inodes[&id].is_directory() => {
                self.keep_folder(id);
                Ok(id)
            }
            Ok(_) => Err(Error::Exists),
            Err(_) => {
                let entry = self.make_parents(path, &access.owner)?;
                Ok(self.add(entry, None, access))
            }
        }
    }

    pub(crate) fn create(
        &mut self,
        path: &Path,
        access: Access,
        layout: Layout,
        replace: bool,
    ) -> Result<InodeId, Error> {
        access.check()?;
        layout.check()?;
        // If the name is taken, no parent was missing: a refusal below has changed nothing.
        let entry = self.make_parents(path, &access.owner)?;
        match self.lookup(entry) {
            Some(id) if self.inodes[&id].is_directory() => return Err(Error::IsADirectory),
            Some(_) if !replace => return Err(Error::Exists),
            Some(_) => drop(self.delete(path, false)?),
            None => {}
        }
        let id = self.add(entry, Some(layout), access);
        self.protect_new(entry, id);
        Ok(id)
    }

    pub(crate) fn rename(
        &mut self,
        from: &Path,
        to: &Path,
        replace: bool,
    ) -> Result<InodeId, Error> {
        let id = self.resolve(from)?;
        let old = self.entry_name(from)?;
        if from == to {
            return Ok(id);
        }
        if to.starts_with(from) {
            return Err(Error::IntoItself);
        }
        let new = self.entry_name(to)?;
        if let Some(other) = self.lookup(new) {
            if !replace || self.inodes[&id].is_directory() != self.inodes[&other].is_directory() {
                return Err(Error::Exists);
            }
            let was_private = self.is_private(Some(other));
            self.delete(to, false)?;
            if was_private {
                self.keep_private(id);
            }
        }
        self.relink(old, new, id);
        Ok(id)
    }

    /// Whether the tree at `from` would have a path beyond the limit if it were at `to`. Only the
    /// first entries of a large tree are examined.
    #[must_use]
    pub fn is_too_deep_at(&self, from: &Path, to: &Path) -> bool {
        let mut stack = Vec::from_iter(self.find(from).map(|root| (root, to.as_str().len())));
        let mut remaining = MAX_MEASURED_PATHS;
        while let Some((id, path_bytes)) = stack.pop() {
            if path_bytes > MAX_PATH_BYTES {
                return true;
            }
            for (name, child) in self.visible(id, "").take(remaining) {
                remaining -= 1;
                stack.push((child, path_bytes + 1 + name.len()));
            }
        }
        false
    }

    pub(crate) fn snapshot(&mut self, from: &Path, to: &Path) -> Result<InodeId, Error> {
        let root = self.resolve(from)?;
        let entry = self.entry_name(to)?;
        if self.lookup(entry).is_some() {
            return Err(Error::Exists);
        }
        let rows = self.walk(root).map(|(id, _)| 1 + self.slots_of(id, 0).count());
        let rows: usize = rows.take(MAX_SNAPSHOT_ROWS + 1).sum();
        if rows > MAX_SNAPSHOT_ROWS || self.inodes.len() + rows > MAX_INODES {
            return Err(Error::TooManyFiles);
        }
        let is_read_only = to.parent().name() == Some(SNAPSHOTS);

        // The walk reads a clone, which shares all tables, while the copies are added to `self`.
        let before = self.clone();
        let copied_root = self.copy_inode(root, is_read_only);
        // The copies of the files that have several names.
        let mut linked = BTreeMap::new();
        let mut stack = vec![(root, copied_root)];
        while let Some((original, copy)) = stack.pop() {
            for (name, child) in before.visible(original, "") {
                if let Some(&id) = linked.get(&child) {
                    self.details[&id].further_links += 1;
                    self.insert_entry((copy, name.into()), id);
                    continue;
                }
                let id = self.copy_inode(child, is_read_only);
                linked.extend((self.further_links(child) > 0).then_some((child, id)));
                self.insert_entry((copy, name.into()), id);
                stack.push((child, id));
            }
        }
        self.link(entry, copied_root);
        Ok(copied_root)
    }

    fn copy_inode(&mut self, original: InodeId, is_read_only: bool) -> InodeId {
        let copy = InodeId(self.next_number());
        self.put_inode(copy, Inode { is_read_only, ..self.inodes[&original].clone() });
        if let Some(mut details) = self.details.get(&original).cloned() {
            details.further_links = 0;
            self.put_details(copy, details);
            self.follow_quota(copy);
            // S3 cannot reach a read-only snapshot, and a backup needs all attributes.
            if !is_read_only {
                self.drop_settings(copy);
            }
        }
        // The arrival of the copy's root covers its files. A folder needs a row to stay one.
        if self.inodes[&copy].is_directory() && self.arrivals.contains_key(&original) {
            self.arrive(copy);
        }
        self.share_chunks(original, copy);
        copy
    }

    pub(crate) fn set(
        &mut self,
        path: &Path,
        attributes: Vec<Attribute>,
    ) -> Result<InodeId, Error> {
        let id = self.resolve(path)?;
        let mut inode = self.inodes[&id].writable()?.clone();
        let mut accessed_ms = None;
        for attribute in attributes {
            match attribute {
                Attribute::Copies(copies) => {
                    let layout = inode.layout.ok_or(Error::IsADirectory)?;
                    inode.layout = Some(Layout { copies, ..layout }.check()?);
                }
                Attribute::Access { from, .. } if from != *inode.access => {
                    return Err(Error::Superseded);
                }
                Attribute::Access { to, .. } => {
                    to.check()?;
                    inode.access = self.intern(to);
                }
                Attribute::Modified(time_ms) => inode.modified_ms = time_ms,
                Attribute::Accessed(time_ms) => accessed_ms = Some(time_ms),
            }
        }
        if let Some(layout) = inode.layout
            && inode.layout != self.inodes[&id].layout
        {
            self.set_copies(id, layout.copies);
        }
        self.keep_folder(id);
        inode.accessed_ms = accessed_ms.unwrap_or(self.inodes[&id].accessed_ms);
        self.follow_access(id, &inode.access);
        self.put_inode(id, inode);
        Ok(id)
    }

    /// The parent directory and the name of `path`. The directory must exist and be writable.
    pub(crate) fn entry_name<'a>(&self, path: &'a Path) -> Result<EntryName<'a>, Error> {
        let name = path.name().ok_or(Error::IsRoot)?;
        Ok((self.changeable(self.resolve(&path.parent())?)?, name))
    }

    /// Like `entry_name`, but creates missing parent directories.
    pub(crate) fn make_parents<'a>(
        &mut self,
        path: &'a Path,
        owner: &str,
    ) -> Result<EntryName<'a>, Error> {
        self.check_room()?;
        let mut names = path.names();
        let last = names.next_back().ok_or(Error::IsADirectory)?;
        let mut directory = ROOT;
        for name in names {
            directory = match self.lookup((directory, name)) {
                Some(child) => self.changeable(child)?,
                None => self.add((directory, name), None, Access::new(owner, 0o755)),
            };
        }
        Ok((directory, last))
    }

    pub(crate) fn check_room(&self) -> Result<(), Error> {
        let count = self.inodes.len().max(self.entries.len());
        if count < MAX_INODES { Ok(()) } else { Err(Error::TooManyFiles) }
    }

    pub(crate) fn changeable(&self, directory: InodeId) -> Result<InodeId, Error> {
        let is_directory = self.inodes[&directory].writable()?.is_directory();
        if is_directory { Ok(directory) } else { Err(Error::NotADirectory) }
    }

    pub(crate) fn add(
        &mut self,
        entry: EntryName<'_>,
        layout: Option<Layout>,
        access: Access,
    ) -> InodeId {
        let id = InodeId(self.next_number());
        self.add_as(id, entry, layout, access);
        id
    }

    pub(crate) fn add_as(
        &mut self,
        id: InodeId,
        entry: EntryName<'_>,
        layout: Option<Layout>,
        mut access: Access,
    ) {
        if self.is_extended && access.group == DEFAULT_GROUP {
            access.group.clone_from(&self.inodes[&entry.0].access.group);
        }
        let access = self.intern(access);
        self.put_inode(id, Inode::new(layout, access, self.counters.now_ms));
        self.link(entry, id);
    }

    /// Gives an inode a name. Its age counts from now.
    pub(crate) fn link(&mut self, entry: EntryName<'_>, id: InodeId) {
        self.attach(entry, id);
        self.arrive(id);
    }

    /// Like `link`, for an object that keeps its age.
    pub(crate) fn attach(&mut self, entry: EntryName<'_>, id: InodeId) {
        let (directory, name) = entry;
        self.insert_entry((directory, name.into()), id);
        self.touch(directory).size += u64::from(name != SNAPSHOTS);
    }

    pub(crate) fn unlink(&mut self, entry: EntryName<'_>) {
        let (directory, name) = entry;
        self.remove_entry(&(directory, name.into()));
        self.touch(directory).size -= u64::from(name != SNAPSHOTS);
    }

    pub(crate) fn insert_entry(&mut self, entry: (InodeId, Arc<str>), id: InodeId) {
        let is_directory = self.inodes[&id].is_directory();
        self.labels.extend(label(&entry.1, is_directory).map(|label| (entry.0, label, id)));
        self.count_entry((entry.0, &entry.1), id, true);
        self.count_private_name(entry.0, id, true);
        if is_directory {
            *self.subdirectories.entry(entry.0).or_default() += u32::from(&*entry.1 != SNAPSHOTS);
            self.parents.insert(id, entry.clone());
            self.snapshot_directories.extend((&*entry.1 == SNAPSHOTS).then_some(id));
        } else {
            self.names.insert((id, entry.0, entry.1.clone()));
            self.named_drafts.extend(is_upload_name(&entry.1).then(|| entry.clone()));
        }
        self.heap_bytes += entry.1.len();
        let previous = self.entries.insert(entry, id);
        assert!(previous.is_none(), "a name must be free before it is linked");
    }

    pub(crate) fn remove_entry(&mut self, entry: &(InodeId, Arc<str>)) -> InodeId {
        let id = self.entries.remove(entry).expect("the name was looked up before");
        self.heap_bytes -= entry.1.len();
        self.count_entry((entry.0, &entry.1), id, false);
        self.count_private_name(entry.0, id, false);
        let is_directory = self.parents.remove(&id).is_some();
        if let Some(label) = label(&entry.1, is_directory) {
            self.labels.remove(&(entry.0, label, id));
        }
        if is_directory {
            self.subdirectories[&entry.0] -= u32::from(&*entry.1 != SNAPSHOTS);
            self.snapshot_directories.remove(&id);
        } else {
            self.names.remove(&(id, entry.0, entry.1.clone()));
            self.named_drafts.remove(entry);
        }
        id
    }

    pub(crate) fn touch(&mut self, id: InodeId) -> &mut Inode {
        if self.details.contains_key(&id) {
            self.change_details(id);
        }
        let inode = &mut self.inodes[&id];
        inode.modified_ms = self.counters.now_ms;
        inode
    }

    pub(crate) fn intern(&mut self, access: Access) -> Arc<Access> {
        let access = Arc::new(access);
        if let Some(known) = self.interned.get_next(&access).filter(|known| **known == access) {
            return known.clone();
        }
        if self.interned.len() >= MAX_INTERNED {
            self.interned.clear();
        }
        self.interned.insert(access.clone());
        access
    }
}
