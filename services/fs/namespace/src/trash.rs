//! Lazy deletion: a tree waits in the trash, and is then freed in bounded steps.
//!
//! Chunk servers are not notified. They find their garbage by requesting their
//! [`Holdings`](crate::Holdings).

use alloc::vec;
use alloc::vec::Vec;
use core::iter::{from_fn, once};

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::removals::{Removal, TEMPORARY_MS};
use crate::tree::EntryName;
use crate::{Error, InodeId, Namespace, Path, Status};

/// Maximum number of entries and inodes that one command frees.
pub(crate) const FREE_STEPS: usize = 20_000;
/// Maximum number of deleted files that are searched for a chunk on a full server.
const SEARCH_STEPS: usize = 20_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Trashed {
    pub(crate) path: Path,
    pub(crate) root: InodeId,
    pub(crate) uptime_ms: u64,
}

impl Namespace {
    pub(crate) fn delete(&mut self, path: &Path, recursive: bool) -> Result<InodeId, Error> {
        let (root, entry) = (self.resolve(path)?, self.entry_name(path)?);
        if !recursive && self.children(root, "").next().is_some() {
            return Err(Error::NotEmpty);
        }
        self.vacate(entry, root);
        self.delete_entry(entry, root, Some(path.clone()));
        Ok(root)
    }

    /// Removes a name. With its last name, the inode goes to the trash if a `path` is given.
    pub(crate) fn delete_entry(&mut self, entry: EntryName<'_>, root: InodeId, path: Option<Path>) {
        self.unlink(entry);
        match path {
            _ if self.further_links(root) > 0 => self.change_details(root).further_links -= 1,
            None => self.retire(root, !self.mounts.sessions.is_empty()),
            Some(path) => self.add_to_trash(path, root, None),
        }
    }

    /// Adds a deletion. Beyond the limit of its queue, the oldest of that queue is purged early.
    pub(crate) fn add_to_trash(&mut self, path: Path, root: InodeId, record: Option<Removal>) {
        let (number, uptime_ms) = (self.next_number(), self.counters.uptime_ms);
        self.insert_trashed(number, Trashed { path, root, uptime_ms }, record);
        while let Some(oldest) = self.removals.overflow() {
            self.discard(vec![oldest]);
        }
    }

    pub(crate) fn insert_trashed(
        &mut self,
        number: u64,
        trashed: Trashed,
        record: Option<Removal>,
    ) {
        self.trash_bytes += trashed.path.as_str().len();
        self.trashed.insert(trashed.root, number);
        self.removals.add(number, &trashed.path, record);
        self.trash.insert(number, trashed);
    }

    pub(crate) fn take_trashed(&mut self, number: u64) -> Option<Trashed> {
        let trashed = self.trash.remove(&number)?;
        self.trash_bytes -= trashed.path.as_str().len();
        self.trashed.remove(&trashed.root);
        self.removals.remove(number, &trashed.path);
        Some(trashed)
    }

    /// The numbers and paths of the deletions in the trash, the newest first.
    pub fn deletions(&self) -> impl Iterator<Item = (u64, &Path)> {
        self.trash.iter().rev().map(|(number, trashed)| (*number, &trashed.path))
    }

    /// The status of what a deletion has moved to the trash, and the milliseconds for which the file
    /// system has run since.
    #[must_use]
    pub fn deletion(&self, number: u64) -> Option<(Status, u64)> {
        let trashed = self.trash.get(&number)?;
        Some((self.status(trashed.root), self.counters.uptime_ms - trashed.uptime_ms))
    }

    pub(crate) fn purge(&mut self, path: &Path) -> Result<InodeId, Error> {
        let below = self.trash.iter().filter(|(_, trashed)| trashed.path.starts_with(path));
        let numbers: Vec<u64> = below.map(|(number, _)| *number).collect();
        let newest = self.trash[numbers.last().ok_or(Error::NotFound)?].root;
        self.discard(numbers);
        Ok(newest)
    }

    pub(crate) fn expire_trash(&mut self, trash_ms: u64) {
        self.expire_links(trash_ms);
        self.private_names.expire(self.counters.uptime_ms);
        let age_ms = |number: &u64| self.counters.uptime_ms - self.trash[number].uptime_ms;

        // On full disks the temporary files go first, and the other deletions wait for the next tick.
        let is_urgent = self.lacks_space() && self.removals.temporary().next().is_some();
        let temporary =
            self.removals.temporary().take_while(|it| is_urgent || age_ms(it) > TEMPORARY_MS);
        let others =
            self.trash.keys().copied().take_while(|it| !is_urgent && age_ms(it) > trash_ms);
        self.discard(temporary.chain(others).collect());
    }

    fn is_full(&self, server: NodeId) -> bool {
        self.servers.get(&server).is_some_and(|server| server.is_up && server.is_full)
            && !self.draining.contains(&server)
    }

    /// Whether full chunk servers call for reclaiming space.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.servers.keys().any(|id| self.is_full(*id)) && !self.has_spare_disks()
    }

    /// A shorter retention time for the trash, if it holds space on a full server. Each tick with this value
    /// drops the oldest deletions that hold such space, so the newest ones last longest.
    pub(crate) fn shortened_trash_ms(&self) -> Option<u64> {
        if !self.lacks_space() {
            return None;
        }
        let takes_space = |file| {
            let mut chunks = self.slots_of(file, 0).flat_map(|(_, handle)| self.sources(handle));
            chunks.any(|handle| self.chunks[&handle].holders.iter().any(|id| self.is_full(*id)))
        };
        let files = self
            .trash
            .values()
            .flat_map(|trashed| self.subtree(trashed.root).map(|file| (file, trashed.uptime_ms)));
        let (_, (_, deleted_at_ms)) = files
            .enumerate()
            .find(|(step, (file, _))| *step >= SEARCH_STEPS || takes_space(*file))?;
        Some((self.counters.uptime_ms - deleted_at_ms) / 4)
    }

    /// All inodes at and below `root`, including snapshots.
    pub(crate) fn subtree(&self, root: InodeId) -> impl Iterator<Item = InodeId> {
        self.subtree_without(root, |_, _| false)
    }

    /// Like `subtree`, without the entries that `skips` selects and all that is below them.
    pub(crate) fn subtree_without(
        &self,
        root: InodeId,
        skips: impl Fn(&str, InodeId) -> bool,
    ) -> impl Iterator<Item = InodeId> {
        let mut stack = vec![self.children(root, "")];
        once(root).chain(from_fn(move || {
            loop {
                if let Some((_, child)) = stack.last_mut()?.find(|(name, id)| !skips(name, *id)) {
                    stack.push(self.children(child, ""));
                    return Some(child);
                }
                stack.pop();
            }
        }))
    }

    /// Takes these deletions out of the trash, and frees some of what has left it.
    fn discard(&mut self, numbers: Vec<u64>) {
        let may_be_open = self.mounts.horizon() != u64::MAX;
        for number in numbers {
            let Some(Trashed { path, root, .. }) = self.take_trashed(number) else { continue };
            if may_be_open && self.has_objects {
                self.mounts.last_paths.insert(root, path);
            }
            self.freeing.insert(root);
        }
        for _ in 0..FREE_STEPS {
            let Some(&id) = self.freeing.get_max() else { return };
            let first = self.children(id, "").next().map(|(name, _)| (id, name.into()));
            match first.map(|entry| self.remove_entry(&entry)) {
                Some(child) if self.further_links(child) > 0 => {
                    self.details[&child].further_links -= 1;
                }
                Some(child) => drop(self.freeing.insert(child)),
                None => {
                    self.freeing.remove(&id);
                    self.retire(id, may_be_open);
                }
            }
        }
    }

    /// Frees an inode without names or entries. A file that a mount may have open becomes an orphan.
    fn retire(&mut self, id: InodeId, may_be_open: bool) {
        if may_be_open && !self.inodes[&id].is_directory() {
            let number = self.next_number();
            self.mounts.orphans.insert(id, number);
        } else {
            self.free(id);
        }
    }

    pub(crate) fn free(&mut self, id: InodeId) {
        self.release_chunks(id, 0);
        self.heap_bytes -= self.inodes.remove(&id).map_or(0, |inode| inode.access.heap_bytes());
        self.heap_bytes -= self.details.remove(&id).map_or(0, |details| details.heap_bytes());
        self.subdirectories.remove(&id);
        self.arrivals.remove(&id);
        self.quotas.remove(&id);
        self.follow_acl(id, None);
        self.mounts.last_paths.remove(&id);
        self.end_uploads_of(id);
        self.set_locks(id, Vec::new());
        self.mounts.delegations.remove(&id);
    }
}
