//! The directories of a bucket. A *prefix* was made for a key, and ends with its last key. Every
//! other directory is a *folder*: it has an owner and a mode that somebody chose, so it stays.
//! If S3 has deleted its last key, the folder is *hidden*: only the clients of files see it.

use alloc::string::String;

use super::keys::{displaced_name, escape, is_plain};
use crate::features::Feature;
use crate::tables::{EntryName, Remover};
use crate::{InodeId, Namespace};

impl Namespace {
    /// Makes the missing directories with these names, and returns the last.
    pub(super) fn make_way(&mut self, from: InodeId, names: &[String], owner: &str) -> InodeId {
        let mut directory = from;
        for name in names {
            let entry = (directory, name.as_str());
            let found = self.tree.lookup(entry);
            if let Some(child) = found.filter(|child| self.tree[*child].is_directory()) {
                directory = child;
                continue;
            }

            // A file with a plain name keeps its key under an escaped one.
            let displaced = if is_plain(name) { found } else { None };
            match displaced {
                Some(_) => self.tree.unlink(entry, &self.context),
                None => self.clear(entry),
            }
            let child = self.tree.add_prefix(entry, owner, &mut self.context);
            if let Some(file) = displaced {
                self.link_object(directory, name, file, owner);
            }
            directory = child;
        }
        directory
    }

    /// Gives a file the plain name of its segment if that is free, and the escaped name otherwise.
    pub(super) fn link_object(
        &mut self,
        directory: InodeId,
        segment: &str,
        file: InodeId,
        owner: &str,
    ) {
        if is_plain(segment) && self.tree.lookup((directory, segment)).is_none() {
            return self.tree.attach((directory, segment), file, &self.context);
        }
        let mut names = escape(segment, "");
        let last = names.pop().expect("every segment has a name");
        let directory = self.make_way(directory, &names, owner);
        self.clear((directory, &last));
        self.tree.attach((directory, &last), file, &self.context);
    }

    /// Frees an escaped name that another protocol has taken. Its inode goes to the trash.
    fn clear(&mut self, entry: EntryName<'_>) {
        if let Some(id) = self.tree.lookup(entry) {
            self.delete_entry(entry, id, self.tree.path_of(entry).ok());
        }
    }

    /// Removes `directory` and those above it while they are empty prefixes. A folder goes only if
    /// it is `named` by the deleted key, and then to the trash. Returns the empty folder that stays.
    pub(super) fn prune(
        &mut self,
        bucket: InodeId,
        mut directory: InodeId,
        named: Option<InodeId>,
    ) -> Option<InodeId> {
        while directory != bucket && !self.tree.has_children(directory) {
            // A quota is an operator's setting, and must outlast the keys below it.
            if self.tree.quota(directory).is_some() {
                return Some(directory);
            }
            let (parent, name) =
                self.tree.parent(directory).expect("the directory is in the bucket");
            let name = String::from(name);
            if !self.context.has(Feature::Folders) || self.tree.is_prefix(directory) {
                self.delete_entry((parent, &name), directory, None);
            } else if named == Some(directory) {
                self.remove_recorded((parent, &name), directory, Remover::Object);
            } else {
                return Some(directory);
            }
            directory = parent;

            // A file that had made way for the directory gets its plain name back.
            if let Some(escaped) = displaced_name(&name)
                && let Some(file) = self.tree.lookup((parent, &escaped))
            {
                self.tree.unlink((parent, &escaped), &self.context);
                self.tree.attach((parent, &name), file, &self.context);
            }
        }
        None
    }

    /// Whether a bucket may be removed. S3 clients empty it by deleting the keys of one listing,
    /// which leaves the folders. Those go to the trash with the bucket.
    pub(super) fn is_empty_bucket(&self, bucket: InodeId) -> bool {
        self.tree.subtree(bucket).skip(1).all(|id| {
            self.context.has(Feature::Folders)
                && self.tree[id].is_directory()
                && !self.tree.holds_snapshots(id)
                && self.tree.quota(id).is_none()
        })
    }
}
