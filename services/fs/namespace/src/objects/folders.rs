//! The directories of a bucket. A *prefix* was made for a key, and ends with its last key. Every
//! other directory is a *folder*: it has an owner and a mode that somebody chose, so it stays.
//! If S3 has deleted its last key, the folder is *hidden*: only the clients of files see it.

use alloc::string::String;

use super::keys::{displaced_name, escape, is_plain};
use crate::removals::Remover;
use crate::tree::EntryName;
use crate::update::Details;
use crate::{Access, InodeId, Namespace};

/// The time of access that marks a prefix. Snapshots and backups carry this mark without a new format,
/// and it takes no memory. It is not 0, which HDFS reports for every directory and `distcp -p` copies.
const PREFIX_ACCESSED_MS: u64 = 3;
const PREFIX_MODE: u16 = 0o755;
/// The time of access that marks a folder which S3 has emptied.
const HIDDEN_ACCESSED_MS: u64 = 4;
/// Maximum number of directories that a listing searches for a key below one common prefix.
const MAX_SEARCHED: usize = 10_000;

impl Namespace {
    pub(crate) fn add_prefix(&mut self, entry: EntryName<'_>, owner: &str) -> InodeId {
        let id = self.add(entry, None, Access::new(owner, PREFIX_MODE));
        if self.has_level_6 {
            self.inodes[&id].accessed_ms = PREFIX_ACCESSED_MS;
        }
        id
    }

    pub(crate) fn is_prefix(&self, directory: InodeId) -> bool {
        let inode = &self.inodes[&directory];
        let details = self.details.get(&directory);
        // Older programs set no mark. Their directory passes for a prefix if it looks like one.
        let is_older = !self.arrivals.contains_key(&directory)
            && details.is_none_or(|details| details.created_ms == 0);
        (inode.accessed_ms == PREFIX_ACCESSED_MS || is_older)
            && inode.access.mode == PREFIX_MODE
            && inode.access.acl.is_empty()
            && details.is_none_or(Details::is_bare)
    }

    /// Turns a prefix into a folder, because a client makes it or sets its attributes.
    pub(crate) fn keep_folder(&mut self, id: InodeId) {
        let inode = &mut self.inodes[&id];
        if !self.has_level_6 || !inode.is_directory() || inode.is_read_only {
            return;
        }
        if inode.accessed_ms == PREFIX_ACCESSED_MS {
            inode.accessed_ms = self.counters.now_ms;
        }
        // A row shows that the directory is not an older program's. This time ages nothing.
        self.arrivals.entry(id).or_insert(0);
    }

    /// Keeps an empty folder from appearing as a key that no S3 client has stored.
    pub(super) fn hide(&mut self, folder: InodeId) {
        self.inodes[&folder].accessed_ms = HIDDEN_ACCESSED_MS;
    }

    pub(super) fn is_hidden(&self, id: InodeId) -> bool {
        let inode = &self.inodes[&id];
        inode.is_directory() && inode.size == 0 && inode.accessed_ms == HIDDEN_ACCESSED_MS
    }

    /// Whether all branches of a tree end in hidden folders or working files. A very large tree may
    /// get `false`.
    pub(super) fn is_all_hidden(&self, root: InodeId) -> bool {
        let tree = self.subtree_without(root, |name, id| self.is_working(name, id));
        tree.enumerate().all(|(count, id)| {
            let inode = &self.inodes[&id];
            count < MAX_SEARCHED && (inode.is_directory() && inode.size > 0 || self.is_hidden(id))
        })
    }

    /// Makes the missing directories with these names, and returns the last.
    pub(super) fn make_way(&mut self, from: InodeId, names: &[String], owner: &str) -> InodeId {
        let mut directory = from;
        for name in names {
            let entry = (directory, name.as_str());
            let found = self.lookup(entry);
            if let Some(child) = found.filter(|child| self.inodes[child].is_directory()) {
                directory = child;
                continue;
            }

            // A file with a plain name keeps its key under an escaped one.
            let displaced = found.filter(|_| is_plain(name));
            match displaced {
                Some(_) => self.unlink(entry),
                None => self.clear(entry),
            }
            let child = self.add_prefix(entry, owner);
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
        if is_plain(segment) && self.lookup((directory, segment)).is_none() {
            return self.attach((directory, segment), file);
        }
        let mut names = escape(segment, "");
        let last = names.pop().expect("every segment has a name");
        let directory = self.make_way(directory, &names, owner);
        self.clear((directory, &last));
        self.attach((directory, &last), file);
    }

    /// Frees an escaped name that another protocol has taken. Its inode goes to the trash.
    fn clear(&mut self, entry: EntryName<'_>) {
        if let Some(id) = self.lookup(entry) {
            self.delete_entry(entry, id, self.path_of(entry).ok());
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
        while directory != bucket && self.children(directory, "").next().is_none() {
            // A quota is an operator's setting, and must outlast the keys below it.
            if self.quotas.contains_key(&directory) {
                return Some(directory);
            }
            let (parent, name) = self.parents[&directory].clone();
            if !self.has_level_6 || self.is_prefix(directory) {
                self.delete_entry((parent, &name), directory, None);
            } else if named == Some(directory) {
                self.remove_recorded((parent, &name), directory, Remover::Object);
            } else {
                return Some(directory);
            }
            directory = parent;

            // A file that had made way for the directory gets its plain name back.
            if let Some(escaped) = displaced_name(&name)
                && let Some(file) = self.lookup((parent, &escaped))
            {
                self.unlink((parent, &escaped));
                self.attach((parent, &name), file);
            }
        }
        None
    }

    /// Whether a bucket may be removed. S3 clients empty it by deleting the keys of one listing,
    /// which leaves the folders. Those go to the trash with the bucket.
    pub(super) fn is_empty_bucket(&self, bucket: InodeId) -> bool {
        self.subtree(bucket).skip(1).all(|id| {
            self.has_level_6
                && self.inodes[&id].is_directory()
                && !self.snapshot_directories.contains(&id)
                && !self.quotas.contains_key(&id)
        })
    }
}
