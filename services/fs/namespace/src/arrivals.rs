//! The time of storing, from which lifecycle rules count an object's age.
//!
//! Clients set the time of modification freely, so it cannot serve. From feature level 6 on, an
//! inode *arrives* whenever it gets a name or new contents. A directory's arrival counts for all
//! that is below it, so moving a tree takes one row.

use crate::objects::ETAG;
use crate::{InodeId, Namespace};

impl Namespace {
    /// Records that an inode has just got a name or new contents.
    pub(crate) fn arrive(&mut self, id: InodeId) {
        if self.has_level_6 {
            self.arrivals.insert(id, self.counters.now_ms);
        }
    }

    /// The latest arrival of a directory and of those above it.
    pub(crate) fn tree_arrival_ms(&self, directory: InodeId) -> u64 {
        let arrivals = self.ancestors(directory).filter_map(|id| self.arrivals.get(&id));
        arrivals.max().copied().unwrap_or(0)
    }

    /// The time at which an object was stored, given the [arrival](Self::tree_arrival_ms) of its
    /// directory. Without a record, the answer errs on the late side.
    pub(crate) fn stored_ms(&self, id: InodeId, tree_arrival_ms: u64) -> u64 {
        // A rule expires the files in a folder, and must not remove the folder with its mode.
        if self.inodes[&id].is_directory() && !self.is_prefix(id) {
            return u64::MAX;
        }

        let details = self.details.get(&id);
        let created_ms = details.map_or(0, |details| details.created_ms);
        // Any later write removes the entity tag, so a put needs no row.
        let is_put = created_ms > 0 && details.and_then(|own| own.attribute(ETAG)).is_some();
        let own_ms = match self.arrivals.get(&id) {
            Some(&arrival_ms) => arrival_ms,
            // Older programs did not record a move, so an older put may have come here much later.
            None if is_put => created_ms.max(self.level_6_since_ms),
            // Older programs recorded nothing. The file arrived before the records began.
            None if self.has_level_6 => self.level_6_since_ms,
            None => self.counters.now_ms,
        };
        own_ms.max(created_ms).max(tree_arrival_ms)
    }
}
