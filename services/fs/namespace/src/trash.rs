//! Lazy deletion: a tree waits in the trash, and is then freed in bounded steps.
//!
//! Chunk servers are not notified. They find their garbage by requesting their
//! [`Holdings`](crate::Holdings).

use alloc::vec;
use alloc::vec::Vec;
use core::iter::{from_fn, once};

use serde::{Deserialize, Serialize};
use synod_chunks::Rules;

use crate::{Error, InodeId, Namespace, Path};

/// Maximum number of deletions in the trash. Beyond it, the oldest is purged early.
const MAX_TRASHED: usize = 100_000;
/// Maximum number of entries and inodes that one command frees.
const FREE_STEPS: usize = 20_000;
/// Maximum number of deleted files that are searched for a chunk on a full server.
const SEARCH_STEPS: usize = 20_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Trashed {
    pub(crate) path: Path,
    pub(crate) root: InodeId,
    uptime_ms: u64,
}

impl<R: Rules> Namespace<R> {
    pub(crate) fn delete(&mut self, path: &Path, recursive: bool) -> Result<InodeId, Error> {
        let (root, entry) = (self.resolve(path)?, self.entry_name(path)?);
        if !recursive && self.children(root, "").next().is_some() {
            return Err(Error::NotEmpty);
        }
        self.unlink(entry);
        let (number, uptime_ms) = (self.next_number(), self.counters.uptime_ms);
        self.trash.insert(number, Trashed { path: path.clone(), root, uptime_ms });
        if self.trash.len() > MAX_TRASHED {
            self.discard(self.trash.keys().take(1).copied().collect());
        }
        Ok(root)
    }

    pub(crate) fn undelete(&mut self, path: &Path) -> Result<InodeId, Error> {
        let newest = self.trash.iter().rev().find(|(_, trashed)| trashed.path == *path);
        let (&number, &Trashed { root, .. }) = newest.ok_or(Error::NotFound)?;
        if self.resolve(path).is_ok() {
            return Err(Error::Exists);
        }
        let access = self.inodes[&root].access.clone();
        let entry = self.make_parents(path, &access.owner)?;
        self.trash.remove(&number);
        self.link(entry, root);
        Ok(root)
    }

    pub(crate) fn purge(&mut self, path: &Path) -> Result<InodeId, Error> {
        let below = self.trash.iter().filter(|(_, trashed)| trashed.path.starts_with(path));
        let numbers: Vec<u64> = below.map(|(number, _)| *number).collect();
        let newest = self.trash[numbers.last().ok_or(Error::NotFound)?].root;
        self.discard(numbers);
        Ok(newest)
    }

    pub(crate) fn expire_trash(&mut self, trash_ms: u64) {
        let now_ms = self.counters.uptime_ms;
        let expired =
            self.trash.iter().take_while(|(_, trashed)| now_ms - trashed.uptime_ms > trash_ms);
        self.discard(expired.map(|(number, _)| *number).collect());
    }

    /// A shorter retention time for the trash, if it holds space on a full server. Each tick with this value
    /// drops the oldest deletions that hold such space, so the newest ones last longest.
    #[must_use]
    pub fn shortened_trash_ms(&self) -> Option<u64> {
        let is_full = |id| {
            self.servers.get(id).is_some_and(|server| server.is_up && server.is_full)
                && !self.draining.contains(id)
        };
        self.servers.keys().find(|id| is_full(*id))?;
        let takes_space =
            |file| self.slots_of(file, 0).any(|(_, h)| self.chunks[&h].holders.iter().any(is_full));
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
        let mut stack = vec![self.children(root, "")];
        once(root).chain(from_fn(move || {
            loop {
                if let Some((_, child)) = stack.last_mut()?.next() {
                    stack.push(self.children(child, ""));
                    return Some(child);
                }
                stack.pop();
            }
        }))
    }

    /// Takes these deletions out of the trash, and frees some of what has left it.
    fn discard(&mut self, numbers: Vec<u64>) {
        for number in numbers {
            self.freeing.extend(self.trash.remove(&number).map(|trashed| trashed.root));
        }
        for _ in 0..FREE_STEPS {
            let Some(&id) = self.freeing.get_max() else { return };
            let first = self.children(id, "").next().map(|(name, _)| (id, name.into()));
            if let Some(entry) = first {
                self.freeing.extend(self.entries.remove(&entry));
            } else {
                self.release_chunks(id);
                self.inodes.remove(&id);
                self.freeing.remove(&id);
            }
        }
    }
}
