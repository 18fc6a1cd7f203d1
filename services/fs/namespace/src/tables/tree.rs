//! Inodes and their names. The tree does not know the contents of a file, or why an inode has no name.
//!
//! 1. Every entry is in a directory and names an inode. A directory has at most one entry.
//! 2. A file counts its names, and a directory that has a name counts its visible entries.
//! 3. Details and arrivals belong to inodes that exist.
//! 4. The indexes, the amounts in quotas and the memory follow from the inodes, details and entries.
//!
//! `entries` finds and adds names, `details` has the attributes, `quotas` counts the amounts below
//! directories, and `arrivals` has the ages of objects and the marks of folders.

mod arrivals;
mod details;
mod entries;
mod quotas;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Index;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::Context;
use crate::command::DEFAULT_GROUP;
use crate::features::Feature;
use crate::inode::{InodeError, Subject};
use crate::memory::{ARRIVAL_BYTES, DETAILS_BYTES, ENTRY_BYTES, INODE_BYTES, SLOT_BYTES};
use crate::quotas::Quota;
use crate::{Access, Attribute, Error, InodeId, Layout, Path, Status, Usage};
pub(crate) use details::{Details, check_attributes};
use entries::Indexes;

pub(crate) const ROOT: InodeId = InodeId(1);
pub(crate) const MAX_INODES: usize = 20_000_000;
const MAX_INTERNED: usize = 4_096;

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
    fn new(layout: Option<Layout>, access: Arc<Access>, now_ms: u64) -> Self {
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

/// An [`EntryName`] that owns its text.
pub(crate) type Place = (InodeId, Arc<str>);

#[derive(Clone)]
pub(crate) struct Tree {
    inodes: OrdMap<InodeId, Inode>,
    details: OrdMap<InodeId, Details>,
    /// By directory and name, so that moving a directory touches nothing in it.
    entries: OrdMap<Place, InodeId>,
    /// The time at which each inode last got a name or new contents.
    arrivals: OrdMap<InodeId, u64>,
    /// The time at which `arrivals` began.
    arrivals_since_ms: u64,
    indexes: Indexes,
    /// By directory. Derived from the attributes and the entries.
    quotas: OrdMap<InodeId, Quota>,
    /// The memory of names, owners and attributes.
    heap_bytes: usize,
    /// Lets inodes share their equal `Access`. It saves memory and has no other effect.
    interned: OrdSet<Arc<Access>>,
}

impl Default for Tree {
    fn default() -> Self {
        let root = Inode::new(None, Arc::new(Access::new("synod", 0o755)), 0);
        Self {
            heap_bytes: root.access.heap_bytes(),
            inodes: OrdMap::unit(ROOT, root),
            details: OrdMap::new(),
            entries: OrdMap::new(),
            arrivals: OrdMap::new(),
            arrivals_since_ms: 0,
            indexes: Indexes::default(),
            quotas: OrdMap::new(),
            interned: OrdSet::new(),
        }
    }
}

impl Index<InodeId> for Tree {
    type Output = Inode;

    fn index(&self, id: InodeId) -> &Inode {
        &self.inodes[&id]
    }
}

impl Tree {
    pub(crate) fn get(&self, id: InodeId) -> Option<&Inode> {
        self.inodes.get(&id)
    }

    pub(crate) fn contains(&self, id: InodeId) -> bool {
        self.inodes.contains_key(&id)
    }

    pub(crate) fn inodes(&self) -> impl ExactSizeIterator<Item = (&InodeId, &Inode)> {
        self.inodes.iter()
    }

    pub(crate) fn inode_count(&self) -> usize {
        self.inodes.len()
    }

    /// The size of an inode; 0 if it does not exist.
    pub(crate) fn size_of(&self, id: InodeId) -> u64 {
        self.get(id).map_or(0, |inode| inode.size)
    }

    pub(crate) fn subject(&self, subject: &Subject) -> Result<InodeId, InodeError> {
        match subject {
            Subject::Id(id) if self.inodes.contains_key(id) => Ok(*id),
            Subject::Id(_) => Err(InodeError::Stale),
            Subject::Path(path) => Ok(self.resolve(path)?),
        }
    }

    pub(crate) fn status(&self, id: InodeId) -> Status {
        let Inode { layout, size, access, modified_ms, accessed_ms, .. } = self.inodes[&id].clone();
        Status { id, layout, size, access, modified_ms, accessed_ms }
    }

    pub(crate) fn usage(&self, roots: impl IntoIterator<Item = InodeId>) -> Usage {
        let mut usage = Usage::default();
        for (_, inode) in roots.into_iter().flat_map(|root| self.walk(root)) {
            let Some(layout) = inode.layout else {
                usage.directories += 1;
                continue;
            };
            usage.files += 1;
            // Sparse files can be very long.
            usage.bytes = usage.bytes.saturating_add(inode.size);
            let with_copies = inode.size * u64::from(layout.copies);
            usage.bytes_with_copies = usage.bytes_with_copies.saturating_add(with_copies);
        }
        usage
    }

    pub(crate) fn check_room(&self) -> Result<(), Error> {
        let count = self.inodes.len().max(self.entries.len());
        if count < MAX_INODES { Ok(()) } else { Err(Error::TooManyFiles) }
    }

    pub(crate) fn changeable(&self, directory: InodeId) -> Result<InodeId, Error> {
        let is_directory = self.inodes[&directory].writable()?.is_directory();
        if is_directory { Ok(directory) } else { Err(Error::NotADirectory) }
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
        context: &mut Context,
    ) -> Result<EntryName<'a>, Error> {
        self.check_room()?;
        let mut names = path.names();
        let last = names.next_back().ok_or(Error::IsADirectory)?;
        let mut directory = ROOT;
        for name in names {
            directory = match self.lookup((directory, name)) {
                Some(child) => self.changeable(child)?,
                None => self.add((directory, name), None, Access::new(owner, 0o755), context),
            };
        }
        Ok((directory, last))
    }

    pub(crate) fn make_directory(
        &mut self,
        path: &Path,
        access: Access,
        context: &mut Context,
    ) -> Result<InodeId, Error> {
        access.check()?;
        match self.resolve(path) {
            Ok(id) if self.inodes[&id].is_directory() => {
                self.keep_folder(id, context);
                Ok(id)
            }
            Ok(_) => Err(Error::Exists),
            Err(_) => {
                let entry = self.make_parents(path, &access.owner, context)?;
                Ok(self.add(entry, None, access, context))
            }
        }
    }

    pub(crate) fn add(
        &mut self,
        entry: EntryName<'_>,
        layout: Option<Layout>,
        access: Access,
        context: &mut Context,
    ) -> InodeId {
        let id = InodeId(context.next_number());
        self.add_as(id, entry, layout, access, context);
        id
    }

    pub(crate) fn add_as(
        &mut self,
        id: InodeId,
        entry: EntryName<'_>,
        layout: Option<Layout>,
        mut access: Access,
        context: &Context,
    ) {
        if context.has(Feature::Inodes) && access.group == DEFAULT_GROUP {
            access.group.clone_from(&self.inodes[&entry.0].access.group);
        }
        let access = self.intern(access);
        self.put_inode(id, Inode::new(layout, access, context.now_ms()));
        self.link(entry, id, context);
    }

    pub(crate) fn add_nameless(&mut self, layout: Layout, context: &mut Context) -> InodeId {
        let id = InodeId(context.next_number());
        let access = self.intern(Access::new("synod", 0o644));
        self.put_inode(id, Inode::new(Some(layout), access, context.now_ms()));
        id
    }

    /// Copies the tree at `root` to a free name. Returns each original with its copy, the root first.
    pub(crate) fn copy(
        &mut self,
        root: InodeId,
        entry: EntryName<'_>,
        is_read_only: bool,
        context: &mut Context,
    ) -> Vec<(InodeId, InodeId)> {
        // The walk reads a clone, which shares all tables, while the copies are added to `self`.
        let before = self.clone();
        let copied_root = self.copy_inode(root, is_read_only, context);
        let mut copies = vec![(root, copied_root)];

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
                let id = self.copy_inode(child, is_read_only, context);
                linked.extend((self.further_links(child) > 0).then_some((child, id)));
                self.insert_entry((copy, name.into()), id);
                stack.push((child, id));
                copies.push((child, id));
            }
        }
        self.link(entry, copied_root, context);
        copies
    }

    fn copy_inode(
        &mut self,
        original: InodeId,
        is_read_only: bool,
        context: &mut Context,
    ) -> InodeId {
        let copy = InodeId(context.next_number());
        self.put_inode(copy, Inode { is_read_only, ..self.inodes[&original].clone() });
        if let Some(mut details) = self.details.get(&original).cloned() {
            details.further_links = 0;
            self.put_details(copy, details);
            self.follow_quota(copy, context);
            // S3 cannot reach a read-only snapshot, and a backup needs all attributes.
            if !is_read_only {
                self.drop_settings(copy, context);
            }
        }
        // The arrival of the copy's root covers its files. A folder needs a row to stay one.
        if self.inodes[&copy].is_directory() && self.arrivals.contains_key(&original) {
            self.arrive(copy, context);
        }

        copy
    }

    /// Sets all these attributes, or none.
    pub(crate) fn set(
        &mut self,
        id: InodeId,
        attributes: Vec<Attribute>,
        context: &Context,
    ) -> Result<(), Error> {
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

        self.keep_folder(id, context);
        inode.accessed_ms = accessed_ms.unwrap_or(self.inodes[&id].accessed_ms);
        self.follow_access(id, &inode.access, context);
        self.put_inode(id, inode);
        Ok(())
    }

    pub(crate) fn set_modified(&mut self, id: InodeId, modified_ms: u64) {
        self.inodes[&id].modified_ms = modified_ms;
    }

    /// Records a change of a file's contents, after which it has this length.
    pub(crate) fn set_length(&mut self, file: InodeId, size: u64, context: &Context) {
        self.count_length(file, size);
        self.touch(file, context).size = size;
        self.drop_digests(file, context);
        self.arrive(file, context);
    }

    /// Drops an inode that has no name.
    pub(crate) fn remove(&mut self, id: InodeId) {
        self.heap_bytes -= self.inodes.remove(&id).map_or(0, |inode| inode.access.heap_bytes());
        self.heap_bytes -= self.details.remove(&id).map_or(0, |details| details.heap_bytes());
        self.arrivals.remove(&id);
        self.quotas.remove(&id);
        self.follow_acl(id, None);
    }

    fn touch(&mut self, id: InodeId, context: &Context) -> &mut Inode {
        if self.details.contains_key(&id) {
            self.change_details(id, context);
        }
        let inode = &mut self.inodes[&id];
        inode.modified_ms = context.now_ms();
        inode
    }

    fn intern(&mut self, access: Access) -> Arc<Access> {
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

    /// Adds or replaces an inode.
    fn put_inode(&mut self, id: InodeId, inode: Inode) {
        self.heap_bytes += inode.access.heap_bytes();
        self.heap_bytes -= self.inodes.insert(id, inode).map_or(0, |old| old.access.heap_bytes());
    }

    pub(crate) fn restore_inode(&mut self, id: InodeId, inode: Inode) {
        let access = self.intern(Arc::unwrap_or_clone(inode.access));
        self.put_inode(id, Inode { access, ..inode });
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        INODE_BYTES * self.inodes.len()
            + ENTRY_BYTES * self.entries.len()
            + DETAILS_BYTES * self.details.len()
            + ARRIVAL_BYTES * self.arrivals.len()
            + self.indexes.memory_bytes()
            + self.heap_bytes
    }

    /// The memory of a copy of one inode, with its name.
    pub(crate) fn copy_bytes(&self, id: InodeId) -> usize {
        let details_bytes =
            self.details.get(&id).map_or(0, |details| DETAILS_BYTES + details.heap_bytes());
        INODE_BYTES
            + ENTRY_BYTES
            + SLOT_BYTES
            + ARRIVAL_BYTES
            + self[id].access.heap_bytes()
            + details_bytes
    }

    pub(crate) fn assert_invariants(&self, context: &Context) {
        for ((directory, name), id) in &self.entries {
            assert!(self[*directory].is_directory());
            assert!(!self[*id].is_directory() || self.parent(*id) == Some((*directory, &**name)));
        }
        for (&id, inode) in &self.inodes {
            if !inode.is_directory() {
                assert_eq!(
                    self.directories_of(id).count().max(1),
                    1 + self.further_links(id) as usize
                );
            } else if id == ROOT || self.parent(id).is_some() {
                assert_eq!(self.visible(id, "").count() as u64, inode.size);
            }
        }
        assert!(self.details.keys().chain(self.arrivals.keys()).all(|id| self.contains(*id)));

        let mut rebuilt = Self::default();
        self.inodes().for_each(|(id, inode)| rebuilt.put_inode(*id, inode.clone()));
        self.entries().for_each(|(place, id)| rebuilt.insert_entry(place.clone(), *id));
        self.details().for_each(|(id, details)| rebuilt.put_details(*id, details.clone()));
        rebuilt.follow_all_quotas(context);
        assert!(rebuilt.indexes == self.indexes);
        assert_eq!((&rebuilt.quotas, rebuilt.heap_bytes), (&self.quotas, self.heap_bytes));
    }
}
