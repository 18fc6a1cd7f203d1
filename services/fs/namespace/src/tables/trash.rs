//! Deleted inodes: each waits as a *deletion*, is then *freeing*, and is an *orphan* while it may be open.
//!
//! `rm -rf` is one deletion for each name. Each gets a record beside its entry in the trash, from
//! which undeleting finds the *run*: the deletions below one path that followed each other closely.
//!
//! 1. An inode is in at most one of the three stages, and is the root of at most one deletion.
//! 2. Deletions are numbered in the order of their uptimes. Every record belongs to a deletion.
//! 3. Each deletion is in one queue. The queues, the roots and the sizes follow from the deletions.

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::{Index, RangeBounds};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::Context;
use crate::features::Feature;
use crate::memory::ENTRY_BYTES;
use crate::{InodeId, Path};

/// A file that is removed at a lower age is temporary, and stays in the trash for only as long.
pub(crate) const TEMPORARY_MS: u64 = 600_000;
/// The most bytes of temporary files in the trash. The newest stays in any case.
const MAX_TEMPORARY_BYTES: u64 = 4 << 30;
/// The most remembered names of files that have other names left.
const MAX_LINKS: usize = 100_000;
/// A longer pause between two deletions ends a run.
pub(crate) const RUN_GAP_MS: u64 = 10_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Trashed {
    pub(crate) path: Path,
    pub(crate) root: InodeId,
    pub(crate) uptime_ms: u64,
}

/// The cause of a removal.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Remover {
    /// A program with this process id, through a mount.
    Process(u32),
    /// An S3 client.
    Object,
    /// Another file has taken the name.
    Replacement,
}

/// Each queue of the trash has a limit of its own, so that a flood of one kind spares the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Queue {
    ByPath,
    Mount,
    /// Deleted objects, and replaced files.
    Object,
    Temporary,
}

impl Queue {
    fn max_len(self) -> usize {
        if self == Self::Mount { 1_000_000 } else { 100_000 }
    }
}

/// The record of one removed name.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Removal {
    queue: Queue,
    pub(crate) remover: Remover,
    /// Whether the inode was young. This stays set when the deletion moves to another queue.
    pub(crate) is_temporary: bool,
    bytes: u64,
    /// The directory's time of modification before the removal.
    pub(crate) parent_modified_ms: u64,
}

impl Removal {
    pub(crate) fn new(
        remover: Remover,
        is_temporary: bool,
        bytes: u64,
        parent_modified_ms: u64,
    ) -> Self {
        let queue = match remover {
            _ if is_temporary => Queue::Temporary,
            Remover::Process(_) => Queue::Mount,
            Remover::Object | Remover::Replacement => Queue::Object,
        };
        // The cap keeps the sum of sparse files within a `u64`.
        let bytes = bytes.min(MAX_TEMPORARY_BYTES + 1);
        Self { queue, remover, is_temporary, bytes, parent_modified_ms }
    }
}

/// A removed name of a file that had others.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RemovedLink {
    pub(crate) path: Path,
    pub(crate) file: InodeId,
    pub(crate) remover: Remover,
    pub(crate) uptime_ms: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Trash {
    /// By the number of the deletion, like the next two.
    deletions: OrdMap<u64, Trashed>,
    records: OrdMap<u64, Removal>,
    links: OrdMap<u64, RemovedLink>,
    /// Roots of trees that have left `deletions` and are freed bit by bit.
    freeing: OrdSet<InodeId>,
    /// Files without a name that a session may have open, each with the number of its deletion.
    orphans: OrdMap<InodeId, u64>,
    /// The paths that orphans had, by which the rights to them are checked.
    last_paths: OrdMap<InodeId, Path>,
    /// The number of each deletion, by its root. Derived, like all below.
    roots: OrdMap<InodeId, u64>,
    queues: BTreeMap<Queue, OrdSet<u64>>,
    temporary_paths: OrdSet<(Path, u64)>,
    temporary_bytes: u64,
    path_bytes: usize,
}

impl Index<u64> for Trash {
    type Output = Trashed;

    fn index(&self, number: u64) -> &Trashed {
        &self.deletions[&number]
    }
}

impl Trash {
    pub(crate) fn get(&self, number: u64) -> Option<&Trashed> {
        self.deletions.get(&number)
    }

    pub(crate) fn record(&self, number: u64) -> Option<Removal> {
        self.records.get(&number).copied()
    }

    /// The deletions, the oldest first.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&u64, &Trashed)> {
        self.deletions.iter()
    }

    /// The deletions at or below `path`, from this number on.
    pub(crate) fn below(&self, path: &Path, from: u64) -> impl Iterator<Item = (&u64, &Trashed)> {
        self.deletions.range(from..).filter(|(_, trashed)| trashed.path.starts_with(path))
    }

    /// Whether this inode itself is deleted, in any stage.
    pub(crate) fn holds(&self, id: InodeId) -> bool {
        self.roots.contains_key(&id) || self.freeing.contains(&id) || self.orphans.contains_key(&id)
    }

    /// The path that an inode had when it was deleted.
    pub(crate) fn former_path(&self, id: InodeId) -> Option<&Path> {
        self.roots.get(&id).map(|number| &self[*number].path).or_else(|| self.last_paths.get(&id))
    }

    /// Whether nothing is left that could expire.
    pub(crate) fn is_empty(&self) -> bool {
        self.deletions.is_empty()
            && self.links.is_empty()
            && self.freeing.is_empty()
            && self.orphans.is_empty()
    }

    pub(crate) fn deletion_count(&self) -> usize {
        self.deletions.len()
    }

    pub(crate) fn orphan_count(&self) -> usize {
        self.orphans.len()
    }

    /// The deletion to undo for `path`, which `is_taken` or not.
    pub(crate) fn newest(&self, path: &Path, is_taken: bool, context: &Context) -> Option<u64> {
        let newest = || self.iter().rev().map(|(number, trashed)| (*number, &trashed.path));
        let whole = newest().find(|(_, deleted)| *deleted == path).map(|(number, _)| number);

        // An interrupted `rm -rf` leaves the directory, and so do `rm dir/*` and S3 clients.
        let part = newest()
            .find(|(number, deleted)| deleted.starts_with(path) && self.is_deliberate(*number));
        let part = part.map(|(number, _)| number);
        if is_taken {
            part.or(whole)
        } else if context.has(Feature::UndeleteByKey) {
            // A prefix leaves nothing in the trash, so `whole` may be much older than its keys.
            whole.max(part)
        } else {
            whole.or(part)
        }
    }

    /// Whether the deletion is that of one name, and no replacement.
    fn is_deliberate(&self, number: u64) -> bool {
        self.records.get(&number).is_some_and(|record| record.remover != Remover::Replacement)
    }

    /// The run of deletions at or below `path` that ends with `newest`, newest first.
    pub(crate) fn run_of(&self, path: &Path, newest: u64) -> Vec<u64> {
        let last = self.records[&newest];
        let mut later_ms = self[newest].uptime_ms;
        let earlier = self.deletions.range(..=newest).rev();
        let close = earlier.map_while(|(number, trashed)| {
            if later_ms - trashed.uptime_ms > RUN_GAP_MS {
                return None;
            }
            // A lock file that another program has just removed must not come back.
            let belongs = self.records.get(number).is_some_and(|record| {
                record.remover != Remover::Replacement
                    && (!record.is_temporary || record.remover == last.remover)
                    && trashed.path.starts_with(path)
            });
            if belongs {
                later_ms = trashed.uptime_ms;
            }
            Some((belongs || *number == newest).then_some(*number))
        });
        close.flatten().collect()
    }

    pub(crate) fn add(
        &mut self,
        path: Path,
        root: InodeId,
        record: Option<Removal>,
        context: &mut Context,
    ) {
        let trashed = Trashed { path, root, uptime_ms: context.uptime_ms() };
        self.insert(context.next_number(), trashed, record);
    }

    fn insert(&mut self, number: u64, trashed: Trashed, record: Option<Removal>) {
        self.path_bytes += trashed.path.as_str().len();
        self.roots.insert(trashed.root, number);
        self.enqueue(number, &trashed.path, record);
        self.deletions.insert(number, trashed);
    }

    /// Removes a deletion, whose inode the caller links or frees.
    pub(crate) fn take(&mut self, number: u64) -> Option<Trashed> {
        let trashed = self.deletions.remove(&number)?;
        self.path_bytes -= trashed.path.as_str().len();
        self.roots.remove(&trashed.root);
        self.dequeue(number, &trashed.path);
        Some(trashed)
    }

    fn enqueue(&mut self, number: u64, path: &Path, record: Option<Removal>) {
        let queue = record.map_or(Queue::ByPath, |record| record.queue);
        self.queues.entry(queue).or_default().insert(number);
        let Some(record) = record else { return };
        if queue == Queue::Temporary {
            self.temporary_paths.insert((path.clone(), number));
            self.temporary_bytes += record.bytes;
        }
        self.records.insert(number, record);
    }

    fn dequeue(&mut self, number: u64, path: &Path) -> Option<Removal> {
        let record = self.records.remove(&number);
        let queue = record.map_or(Queue::ByPath, |record| record.queue);
        self.queues.entry(queue).or_default().remove(&number);
        if let Some(record) = record
            && queue == Queue::Temporary
        {
            self.temporary_paths.remove(&(path.clone(), number));
            self.temporary_bytes -= record.bytes;
        }
        record
    }

    /// The oldest deletion of a queue that is beyond its limit.
    pub(crate) fn overflow(&self) -> Option<u64> {
        let (_, numbers) = self.queues.iter().find(|(queue, numbers)| {
            let is_bulky =
                **queue == Queue::Temporary && self.temporary_bytes > MAX_TEMPORARY_BYTES;
            numbers.len() > if is_bulky { 1 } else { queue.max_len() }
        })?;
        numbers.get_min().copied()
    }

    /// The deletions whose time is over, if the trash keeps them for `trash_ms`.
    pub(crate) fn expired(&self, uptime_ms: u64, trash_ms: u64, lacks_space: bool) -> Vec<u64> {
        let age_ms = |number: &u64| uptime_ms - self[*number].uptime_ms;
        let temporary = || self.queues.get(&Queue::Temporary).into_iter().flatten().copied();

        // On full disks the temporary files go first, and the other deletions wait for the next tick.
        if lacks_space && temporary().next().is_some() {
            return temporary().collect();
        }
        let others = self.deletions.keys().copied().take_while(|number| age_ms(number) > trash_ms);
        temporary().take_while(|number| age_ms(number) > TEMPORARY_MS).chain(others).collect()
    }

    /// Gives the full time in the trash to the young files of an old tree: they are its latest work.
    pub(crate) fn keep_temporary_below(&mut self, directory: &Path, remover: Remover) {
        let prefix = directory.as_str();
        let from = self.temporary_paths.range((directory.clone(), 0)..);
        let near = from.take_while(|(path, _)| path.as_str().starts_with(prefix));
        let below = near.filter(|(path, number)| {
            path.starts_with(directory) && self.records[number].remover == remover
        });
        for (path, number) in below.cloned().collect::<Vec<_>>() {
            let record = self.dequeue(number, &path);
            let kept = record.map(|record| Removal { queue: Queue::Mount, ..record });
            self.enqueue(number, &path, kept);
        }
    }

    /// Remembers a removed name of a file that has others.
    pub(crate) fn add_link(
        &mut self,
        path: Path,
        file: InodeId,
        remover: Remover,
        context: &mut Context,
    ) {
        let uptime_ms = context.uptime_ms();
        self.links.insert(context.next_number(), RemovedLink { path, file, remover, uptime_ms });
        self.expire_links(uptime_ms, u64::MAX);
    }

    /// The removed links with these numbers, the oldest first.
    pub(crate) fn links(
        &self,
        numbers: impl RangeBounds<u64>,
    ) -> impl DoubleEndedIterator<Item = (&u64, &RemovedLink)> {
        self.links.range(numbers)
    }

    pub(crate) fn expire_links(&mut self, uptime_ms: u64, trash_ms: u64) {
        let links = &mut self.links;
        while let Some((number, link)) = links.get_min()
            && (links.len() > MAX_LINKS || uptime_ms - link.uptime_ms > trash_ms)
        {
            let number = *number;
            links.remove(&number);
        }
    }

    /// Begins to free a deletion, if it exists. Its path is kept if it `may_be_open`.
    pub(crate) fn discard(&mut self, number: u64, may_be_open: bool, context: &Context) {
        let Some(Trashed { path, root, .. }) = self.take(number) else { return };
        if may_be_open && context.has(Feature::Removals) {
            self.last_paths.insert(root, path);
        }
        self.begin_freeing(root);
    }

    /// The inodes that are being freed.
    pub(crate) fn freeing(&self) -> impl Iterator<Item = InodeId> {
        self.freeing.iter().copied()
    }

    pub(crate) fn next_to_free(&self) -> Option<InodeId> {
        self.freeing.get_max().copied()
    }

    pub(crate) fn begin_freeing(&mut self, id: InodeId) {
        self.freeing.insert(id);
    }

    pub(crate) fn end_freeing(&mut self, id: InodeId) {
        self.freeing.remove(&id);
    }

    pub(crate) fn orphans(&self) -> impl Iterator<Item = (&InodeId, &u64)> {
        self.orphans.iter()
    }

    pub(crate) fn add_orphan(&mut self, file: InodeId, number: u64) {
        self.orphans.insert(file, number);
    }

    /// Removes and returns at most `max` orphans that are not `open`. That list is complete for the
    /// deletions up to the number `horizon`.
    pub(crate) fn take_closed(
        &mut self,
        open: impl Iterator<Item = InodeId>,
        horizon: u64,
        max: usize,
    ) -> Vec<InodeId> {
        let open: BTreeSet<InodeId> = open.filter(|id| self.orphans.contains_key(id)).collect();
        let closed =
            self.orphans().filter(|(id, number)| **number <= horizon && !open.contains(id));
        let closed: Vec<InodeId> = closed.take(max).map(|(id, _)| *id).collect();
        for id in &closed {
            self.orphans.remove(id);
        }
        closed
    }

    /// Drops the last path of an inode that is freed.
    pub(crate) fn forget(&mut self, id: InodeId) {
        self.last_paths.remove(&id);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (&u64, &Removal)> {
        self.records.iter()
    }

    pub(crate) fn last_paths(&self) -> impl Iterator<Item = (&InodeId, &Path)> {
        self.last_paths.iter()
    }

    pub(crate) fn restore(&mut self, number: u64, trashed: Trashed) {
        self.insert(number, trashed, None);
    }

    pub(crate) fn restore_record(&mut self, number: u64, record: Removal) {
        let path = self[number].path.clone();
        self.dequeue(number, &path);
        self.enqueue(number, &path, Some(record));
    }

    pub(crate) fn restore_link(&mut self, number: u64, link: RemovedLink) {
        self.links.insert(number, link);
    }

    pub(crate) fn restore_last_path(&mut self, id: InodeId, path: Path) {
        self.last_paths.insert(id, path);
    }

    /// The size of the paths of all deletions.
    pub(crate) fn path_bytes(&self) -> usize {
        self.path_bytes
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        ENTRY_BYTES * (self.deletions.len() + self.records.len()) + self.path_bytes
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(self.freeing().all(|id| !self.orphans.contains_key(&id)));
        assert!(
            self.roots
                .keys()
                .all(|id| !self.freeing.contains(id) && !self.orphans.contains_key(id))
        );
        assert_eq!(self.roots.len(), self.deletions.len());
        assert!(self.deletions.values().is_sorted_by_key(|trashed| trashed.uptime_ms));
        assert!(self.records.keys().all(|number| self.deletions.contains_key(number)));

        let mut rebuilt = Self::default();
        for (&number, trashed) in self.iter() {
            rebuilt.insert(number, trashed.clone(), self.record(number));
        }
        let queues = self.queues.iter().filter(|(_, numbers)| !numbers.is_empty());
        assert!(queues.eq(&rebuilt.queues));
        assert_eq!((&rebuilt.roots, rebuilt.path_bytes), (&self.roots, self.path_bytes));
        assert_eq!(rebuilt.temporary_paths, self.temporary_paths);
        assert_eq!(rebuilt.temporary_bytes, self.temporary_bytes);
    }
}
