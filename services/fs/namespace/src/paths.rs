//! Changes the tree by path. Each change checks all that can fail before it touches anything.

use alloc::vec::Vec;

use crate::objects::successors;
use crate::tables::MAX_INODES;
use crate::{
    Access, Attribute, Change, Done, Error, InodeId, Layout, Namespace, Path, Response, SNAPSHOTS,
};

/// Limits the size of a snapshot, which is one command and blocks all others.
pub(crate) const MAX_SNAPSHOT_ROWS: usize = 1_000_000;

impl Namespace {
    pub(crate) fn change(&mut self, path: &Path, change: Change) -> Response {
        let target = match &change {
            Change::Rename { to, .. } | Change::Snapshot(to) => Some(to),
            Change::Purge | Change::Set(_) => None,
            _ => Some(path),
        };

        // A mount may have buffered changes in a directory that it has reserved. The reservation is
        // recalled, and the command waits until the mount has released it.
        if let Some(target) = target
            && !self.reservations.is_empty()
            && self.reservations.recall(&self.tree.touched_by(target), None)
        {
            return Ok(Done::Reserved);
        }

        if let Err(error) = self.limits().check_change(path, &change) {
            return Ok(Done::Inode(Err(error)));
        }
        let changed = match change {
            Change::MakeDirectory(access) => {
                self.tree.make_directory(path, access, &mut self.context)
            }
            Change::Create { access, layout, replace } => {
                self.create(path, access, layout, replace)
            }
            Change::Rename { to, replace } => self.rename(path, &to, replace),
            Change::Delete { recursive } => self.delete(path, recursive),
            Change::Undelete => self.undelete().newest(path),
            Change::Purge => self.purge(path),
            Change::Snapshot(to) => self.snapshot(path, &to),
            Change::Set(attributes) => self.set(path, attributes),
        };
        changed.map(Done::Changed)
    }

    fn create(
        &mut self,
        path: &Path,
        access: Access,
        layout: Layout,
        replace: bool,
    ) -> Result<InodeId, Error> {
        access.check()?;
        layout.check()?;
        // If the name is taken, no parent was missing: a refusal below has changed nothing.
        let entry = self.tree.make_parents(path, &access.owner, &mut self.context)?;
        match self.tree.lookup(entry) {
            Some(id) if self.tree[id].is_directory() => return Err(Error::IsADirectory),
            Some(_) if !replace => return Err(Error::Exists),
            Some(_) => drop(self.delete(path, false)?),
            None => {}
        }
        let id = self.tree.add(entry, Some(layout), access, &mut self.context);
        successors::protect_new(&self.vacated, &mut self.tree, entry, id, &self.context);
        Ok(id)
    }

    fn rename(&mut self, from: &Path, to: &Path, replace: bool) -> Result<InodeId, Error> {
        let id = self.tree.resolve(from)?;
        let old = self.tree.entry_name(from)?;
        if from == to {
            return Ok(id);
        }
        if to.starts_with(from) {
            return Err(Error::IntoItself);
        }
        let new = self.tree.entry_name(to)?;
        if let Some(other) = self.tree.lookup(new) {
            if !replace || self.tree[id].is_directory() != self.tree[other].is_directory() {
                return Err(Error::Exists);
            }
            let was_private = self.tree.is_private(other, &self.context);
            self.delete(to, false)?;
            if was_private {
                self.tree.keep_private(id, &self.context);
            }
        }
        self.relink(old, new, id);
        Ok(id)
    }

    fn delete(&mut self, path: &Path, recursive: bool) -> Result<InodeId, Error> {
        let (root, entry) = (self.tree.resolve(path)?, self.tree.entry_name(path)?);
        if !recursive && self.tree.has_children(root) {
            return Err(Error::NotEmpty);
        }
        successors::vacate(&mut self.vacated, &self.tree, entry, root, &self.context);
        self.delete_entry(entry, root, Some(path.clone()));
        Ok(root)
    }

    fn purge(&mut self, path: &Path) -> Result<InodeId, Error> {
        let numbers: Vec<u64> = self.trash.below(path, 0).map(|(number, _)| *number).collect();
        let newest = self.trash[*numbers.last().ok_or(Error::NotFound)?].root;
        self.discard(numbers);
        Ok(newest)
    }

    fn snapshot(&mut self, from: &Path, to: &Path) -> Result<InodeId, Error> {
        let root = self.tree.resolve(from)?;
        let entry = self.tree.entry_name(to)?;
        if self.tree.lookup(entry).is_some() {
            return Err(Error::Exists);
        }
        let rows = self.tree.walk(root).map(|(id, _)| 1 + self.chunks.slots_of(id, 0).count());
        let rows: usize = rows.take(MAX_SNAPSHOT_ROWS + 1).sum();
        if rows > MAX_SNAPSHOT_ROWS || self.tree.inode_count() + rows > MAX_INODES {
            return Err(Error::TooManyFiles);
        }
        let is_read_only = to.parent().name() == Some(SNAPSHOTS);

        let copies = self.tree.copy(root, entry, is_read_only, &mut self.context);
        for &(original, copy) in &copies {
            self.share_chunks(original, copy);
        }
        Ok(copies[0].1)
    }

    fn set(&mut self, path: &Path, attributes: Vec<Attribute>) -> Result<InodeId, Error> {
        let id = self.tree.resolve(path)?;
        let before = self.tree[id].layout;
        self.tree.set(id, attributes, &self.context)?;

        // The chains of the file's leases have the old length.
        if let Some(layout) = self.tree[id].layout
            && Some(layout) != before
        {
            self.leases.revoke_file(id);
            self.chunks.set_copies(id, layout.copies);
        }
        Ok(id)
    }
}
