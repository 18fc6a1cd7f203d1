//! The deletions that mounts and S3 clients make name by name.
//!
//! `rm -rf` is one deletion for each name. Each gets a record beside its entry in the trash, from
//! which `undelete` finds the *run*: the deletions below one path that followed each other closely.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::objects::keys::plain_name;
use crate::tree::EntryName;
use crate::{InodeId, Namespace, Path};

/// A file that is removed at a lower age is temporary, and stays in the trash for only as long.
pub(crate) const TEMPORARY_MS: u64 = 600_000;
/// The smallest step back of the entries' clock that is noticed. Entries may overtake each other.
const STEP_BACK_MS: u64 = 60_000;
/// The most bytes of temporary files in the trash. The newest stays in any case.
const MAX_TEMPORARY_BYTES: u64 = 4 << 30;
/// The most remembered names of files that have other names left.
const MAX_LINKS: usize = 100_000;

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
pub(crate) enum Queue {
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

/// A removed name of a file that had others.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RemovedLink {
    pub(crate) path: Path,
    pub(crate) file: InodeId,
    pub(crate) remover: Remover,
    pub(crate) uptime_ms: u64,
}

/// The record of the entries' clock. After a step back, a file of any age may seem young.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct EntryClock {
    /// The time in the last entry that had one.
    last_ms: u64,
    /// The last number that was given out before the latest step back.
    last_before_step: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Removals {
    /// By the number of the deletion, like the next.
    pub(crate) records: OrdMap<u64, Removal>,
    pub(crate) links: OrdMap<u64, RemovedLink>,
    /// The numbers of all deletions in the trash. Derived, like the next two.
    queues: BTreeMap<Queue, OrdSet<u64>>,
    temporary_paths: OrdSet<(Path, u64)>,
    temporary_bytes: u64,
}

impl Removals {
    pub(crate) fn add(&mut self, number: u64, path: &Path, record: Option<Removal>) {
        let queue = record.map_or(Queue::ByPath, |record| record.queue);
        self.queues.entry(queue).or_default().insert(number);
        let Some(record) = record else { return };
        if queue == Queue::Temporary {
            self.temporary_paths.insert((path.clone(), number));
            self.temporary_bytes += record.bytes;
        }
        self.records.insert(number, record);
    }

    pub(crate) fn remove(&mut self, number: u64, path: &Path) -> Option<Removal> {
        let record = self.records.remove(&number);
        let queue = record.map_or(Queue::ByPath, |record| record.queue);
        self.queues.entry(queue).or_default().remove(&number);
        if let Some(record) = record.filter(|_| queue == Queue::Temporary) {
            self.temporary_paths.remove(&(path.clone(), number));
            self.temporary_bytes -= record.bytes;
        }
        record
    }

    /// Whether the deletion is that of one name, and no replacement.
    pub(crate) fn is_deliberate(&self, number: u64) -> bool {
        self.records.get(&number).is_some_and(|record| record.remover != Remover::Replacement)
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

    pub(crate) fn temporary(&self) -> impl Iterator<Item = u64> {
        self.queues.get(&Queue::Temporary).into_iter().flatten().copied()
    }
}

impl Namespace {
    pub(crate) fn set_time(&mut self, now_ms: u64) {
        self.counters.now_ms = now_ms;
        // The entries of duties have no time.
        let Some(clock) = self.entry_clock.as_mut().filter(|_| now_ms > 0) else { return };
        if clock.last_ms.saturating_sub(now_ms) > STEP_BACK_MS {
            clock.last_before_step = self.counters.last;
        }
        clock.last_ms = now_ms;
    }

    pub(crate) fn is_young(&self, id: InodeId) -> bool {
        let created_ms = self.details.get(&id).map_or(0, |details| details.created_ms);
        let now_ms = self.counters.now_ms;
        let is_age_unknown = self.entry_clock.is_some_and(|clock| id.0 <= clock.last_before_step);
        created_ms > 0 && now_ms < created_ms.saturating_add(TEMPORARY_MS) && !is_age_unknown
    }

    /// Removes the name of a file or of an empty directory, so that it can be restored.
    pub(crate) fn remove_recorded(&mut self, entry: EntryName<'_>, id: InodeId, remover: Remover) {
        let parent_modified_ms = self.inodes[&entry.0].modified_ms;
        self.change_details(id);
        // The trash has the key `t` under that name, even if a directory `t` had displaced its file.
        let is_object = self.has_level_6 && remover == Remover::Object;
        let plain = plain_name(entry.1).filter(|_| is_object);
        let Ok(path) = self.path_of((entry.0, plain.as_deref().unwrap_or(entry.1))) else {
            return self.delete_entry(entry, id, None);
        };
        if self.further_links(id) > 0 {
            let number = self.next_number();
            let link = RemovedLink { path, file: id, remover, uptime_ms: self.counters.uptime_ms };
            self.removals.links.insert(number, link);
            self.expire_links(u64::MAX);
            return self.delete_entry(entry, id, None);
        }

        // A folder must stay in the trash as long as the objects whose protection it was.
        let is_temporary = self.is_young(id) && !(is_object && self.inodes[&id].is_directory());
        let queue = match remover {
            _ if is_temporary => Queue::Temporary,
            Remover::Process(_) => Queue::Mount,
            Remover::Object | Remover::Replacement => Queue::Object,
        };
        if queue == Queue::Mount && self.inodes[&id].is_directory() {
            self.keep_temporary_below(&path, remover);
        }
        // The cap keeps the sum of sparse files within a `u64`.
        let bytes = self.amount_of(id).bytes.min(MAX_TEMPORARY_BYTES + 1);
        self.unlink(entry);
        let record = Removal { queue, remover, is_temporary, bytes, parent_modified_ms };
        self.add_to_trash(path, id, Some(record));
    }

    /// Gives the full time in the trash to the young files of an old tree: they are its latest work.
    fn keep_temporary_below(&mut self, directory: &Path, remover: Remover) {
        let prefix = directory.as_str();
        let from = self.removals.temporary_paths.range((directory.clone(), 0)..);
        let near = from.take_while(|(path, _)| path.as_str().starts_with(prefix));
        let below = near.filter(|(path, number)| {
            path.starts_with(directory) && self.removals.records[number].remover == remover
        });
        for (path, number) in below.cloned().collect::<Vec<_>>() {
            let record = self.removals.remove(number, &path);
            let kept = record.map(|record| Removal { queue: Queue::Mount, ..record });
            self.removals.add(number, &path, kept);
        }
    }

    pub(crate) fn expire_links(&mut self, trash_ms: u64) {
        let links = &mut self.removals.links;
        while let Some((number, link)) = links.get_min()
            && (links.len() > MAX_LINKS || self.counters.uptime_ms - link.uptime_ms > trash_ms)
        {
            let number = *number;
            links.remove(&number);
        }
    }
}
