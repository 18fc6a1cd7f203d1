//! The time of storing, from which lifecycle rules count an object's age, and the marks of
//! [prefixes and folders](crate::objects).
//!
//! Clients set the time of modification freely, so it cannot serve. From feature level 6 on, an
//! inode *arrives* whenever it gets a name or new contents. A directory's arrival counts for all
//! that is below it, so moving a tree takes one row.

use super::{Context, Details, EntryName, Tree};
use crate::features::Feature;
use crate::objects::ETAG;
use crate::{Access, InodeId};

/// The time of access that marks a prefix. Snapshots and backups carry this mark without a new format,
/// and it takes no memory. It is not 0, which HDFS reports for every directory and `distcp -p` copies.
const PREFIX_ACCESSED_MS: u64 = 3;
const PREFIX_MODE: u16 = 0o755;
/// The time of access that marks a folder which S3 has emptied.
const HIDDEN_ACCESSED_MS: u64 = 4;

impl Tree {
    pub(crate) fn arrivals(&self) -> impl Iterator<Item = (&InodeId, &u64)> {
        self.arrivals.iter()
    }

    pub(crate) fn restore_arrival(&mut self, id: InodeId, arrival_ms: u64) {
        self.arrivals.insert(id, arrival_ms);
    }

    pub(crate) fn arrivals_since_ms(&self) -> u64 {
        self.arrivals_since_ms
    }

    /// Records the time at which [`Feature::Arrivals`] was enabled.
    pub(crate) fn begin_arrivals(&mut self, since_ms: u64) {
        self.arrivals_since_ms = since_ms;
    }

    pub(crate) fn has_arrival(&self, id: InodeId) -> bool {
        self.arrivals.contains_key(&id)
    }

    /// Records that an inode has just got a name or new contents.
    pub(super) fn arrive(&mut self, id: InodeId, context: &Context) {
        if context.has(Feature::Arrivals) {
            self.arrivals.insert(id, context.now_ms());
        }
    }

    /// The latest arrival of a directory and of those above it.
    pub(crate) fn tree_arrival_ms(&self, directory: InodeId) -> u64 {
        let arrivals = self.ancestors(directory).filter_map(|id| self.arrivals.get(&id));
        arrivals.max().copied().unwrap_or(0)
    }

    /// The time at which an object was stored, given the [arrival](Self::tree_arrival_ms) of its
    /// directory. Without a record, the answer errs on the late side.
    pub(crate) fn stored_ms(&self, id: InodeId, tree_arrival_ms: u64, context: &Context) -> u64 {
        // A rule expires the files in a folder, and must not remove the folder with its mode.
        if self.inodes[&id].is_directory() && !self.is_prefix(id) {
            return u64::MAX;
        }

        let created_ms = self.created_ms(id);
        // Any later write removes the entity tag, so a put needs no row.
        let is_put = created_ms > 0 && self.attribute(id, ETAG).is_some();
        let own_ms = match self.arrivals.get(&id) {
            Some(&arrival_ms) => arrival_ms,
            // Older programs did not record a move, so an older put may have come here much later.
            None if is_put => created_ms.max(self.arrivals_since_ms),
            // Older programs recorded nothing. The file arrived before the records began.
            None if context.has(Feature::Arrivals) => self.arrivals_since_ms,
            None => context.now_ms(),
        };
        own_ms.max(created_ms).max(tree_arrival_ms)
    }

    pub(crate) fn add_prefix(
        &mut self,
        entry: EntryName<'_>,
        owner: &str,
        context: &mut Context,
    ) -> InodeId {
        let id = self.add(entry, None, Access::new(owner, PREFIX_MODE), context);
        if context.has(Feature::Folders) {
            self.inodes[&id].accessed_ms = PREFIX_ACCESSED_MS;
        }
        id
    }

    pub(crate) fn is_prefix(&self, directory: InodeId) -> bool {
        let inode = &self.inodes[&directory];
        let details = self.details.get(&directory);
        // Older programs set no mark. Their directory passes for a prefix if it looks like one.
        let is_older = !self.has_arrival(directory) && self.created_ms(directory) == 0;
        (inode.accessed_ms == PREFIX_ACCESSED_MS || is_older)
            && inode.access.mode == PREFIX_MODE
            && inode.access.acl.is_empty()
            && details.is_none_or(Details::is_bare)
    }

    /// Turns a prefix into a folder, because a client makes it or sets its attributes.
    pub(crate) fn keep_folder(&mut self, id: InodeId, context: &Context) {
        let inode = &mut self.inodes[&id];
        if !context.has(Feature::Folders) || !inode.is_directory() || inode.is_read_only {
            return;
        }
        if inode.accessed_ms == PREFIX_ACCESSED_MS {
            inode.accessed_ms = context.now_ms();
        }
        // A row shows that the directory is not an older program's. This time ages nothing.
        self.arrivals.entry(id).or_insert(0);
    }

    /// Keeps an empty folder from appearing as a key that no S3 client has stored.
    pub(crate) fn hide(&mut self, folder: InodeId) {
        self.inodes[&folder].accessed_ms = HIDDEN_ACCESSED_MS;
    }

    pub(crate) fn is_hidden(&self, id: InodeId) -> bool {
        let inode = &self.inodes[&id];
        inode.is_directory() && inode.size == 0 && inode.accessed_ms == HIDDEN_ACCESSED_MS
    }
}
