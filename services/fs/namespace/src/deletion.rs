//! Lazy deletion: a tree waits in the trash, and is then freed in bounded steps.
//!
//! Chunk servers are not notified. They find their garbage by requesting their
//! [`Holdings`](crate::Holdings).

use alloc::vec;
use alloc::vec::Vec;

use crate::features::Feature;
use crate::objects::keys::plain_name;
use crate::tables::{EntryName, ROOT, Removal, Remover, TEMPORARY_MS, UploadName};
use crate::undelete::Undelete;
use crate::{InodeId, Namespace, Path};

/// Maximum number of entries and inodes that one command frees.
const FREE_STEPS: usize = 20_000;
/// Maximum number of deleted files that are searched for a chunk on a full server.
const SEARCH_STEPS: usize = 20_000;

impl Namespace {
    /// Whether a directory can be reached from the root, or a file is in some directory.
    pub(crate) fn is_linked(&self, id: InodeId) -> bool {
        if self.tree[id].is_directory() {
            return self.tree.is_within(id, ROOT);
        }
        !self.trash.holds(id) && !self.objects.is_draft(id)
    }

    /// Whether an inode is so new that it counts as temporary.
    pub(crate) fn is_young(&self, id: InodeId) -> bool {
        let created_ms = self.tree.created_ms(id);
        created_ms > 0
            && self.context.now_ms() < created_ms.saturating_add(TEMPORARY_MS)
            && self.context.knows_age_of(id)
    }

    /// Removes a name. With its last name, the inode goes to the trash if a `path` is given.
    pub(crate) fn delete_entry(&mut self, entry: EntryName<'_>, root: InodeId, path: Option<Path>) {
        if !self.tree.remove_name(entry, root, &self.context) {
            return;
        }
        match path {
            None => self.retire(root, !self.mounts.is_empty()),
            Some(path) => self.add_to_trash(path, root, None),
        }
    }

    /// Removes the name of a file or of an empty directory, so that it can be restored.
    pub(crate) fn remove_recorded(&mut self, entry: EntryName<'_>, id: InodeId, remover: Remover) {
        let parent_modified_ms = self.tree[entry.0].modified_ms;
        self.tree.set_changed(id, self.context.now_ms());
        // The trash has the key `t` under that name, even if a directory `t` had displaced its file.
        let is_object = self.context.has(Feature::UndeleteByKey) && remover == Remover::Object;
        let plain = if is_object { plain_name(entry.1) } else { None };
        let Ok(path) = self.tree.path_of((entry.0, plain.as_deref().unwrap_or(entry.1))) else {
            return self.delete_entry(entry, id, None);
        };
        if self.tree.further_links(id) > 0 {
            self.trash.add_link(path, id, remover, &mut self.context);
            return self.delete_entry(entry, id, None);
        }

        // A folder must stay in the trash as long as the objects whose protection it was.
        let is_directory = self.tree[id].is_directory();
        let is_temporary = self.is_young(id) && !(is_object && is_directory);
        if is_directory && !is_temporary && matches!(remover, Remover::Process(_)) {
            self.trash.keep_temporary_below(&path, remover);
        }
        let record =
            Removal::new(remover, is_temporary, self.tree.amount_of(id).bytes, parent_modified_ms);
        self.tree.unlink(entry, &self.context);
        self.add_to_trash(path, id, Some(record));
    }

    /// Adds a deletion. Beyond the limit of its queue, the oldest of that queue is purged early.
    fn add_to_trash(&mut self, path: Path, root: InodeId, record: Option<Removal>) {
        self.trash.add(path, root, record, &mut self.context);
        while let Some(oldest) = self.trash.overflow() {
            self.discard(vec![oldest]);
        }
    }

    pub(crate) fn undelete(&mut self) -> Undelete<'_> {
        Undelete::new(&mut self.tree, &mut self.trash, &mut self.context)
    }

    pub(crate) fn expire_trash(&mut self, trash_ms: u64) {
        let uptime_ms = self.context.uptime_ms();
        self.trash.expire_links(uptime_ms, trash_ms);
        self.discard(self.trash.expired(uptime_ms, trash_ms, self.servers.lacks_space()));
    }

    /// A shorter retention time for the trash, if it holds space on a full server. Each tick with this value
    /// drops the oldest deletions that hold such space, so the newest ones last longest.
    pub(crate) fn shortened_trash_ms(&self) -> Option<u64> {
        if !self.lacks_space() {
            return None;
        }
        let takes_space = |file| {
            let mut chunks =
                self.chunks.slots_of(file, 0).flat_map(|(_, handle)| self.chunks.sources(handle));
            chunks.any(|handle| {
                self.chunks[handle].holders.iter().any(|id| self.servers.is_full(*id))
            })
        };
        let files = self.trash.iter().flat_map(|(_, trashed)| {
            self.tree.subtree(trashed.root).map(|file| (file, trashed.uptime_ms))
        });
        let (_, (_, deleted_at_ms)) = files
            .enumerate()
            .find(|(step, (file, _))| *step >= SEARCH_STEPS || takes_space(*file))?;
        Some((self.context.uptime_ms() - deleted_at_ms) / 4)
    }

    /// Takes these deletions out of the trash, and frees some of what has left it.
    pub(crate) fn discard(&mut self, numbers: Vec<u64>) {
        let may_be_open = self.mounts.horizon() != u64::MAX;
        for number in numbers {
            self.trash.discard(number, may_be_open, &self.context);
        }

        for _ in 0..FREE_STEPS {
            let Some(id) = self.trash.next_to_free() else { return };
            let Some((child, was_last_name)) = self.tree.pop_child(id) else {
                self.trash.end_freeing(id);
                self.retire(id, may_be_open);
                continue;
            };
            if was_last_name {
                self.trash.begin_freeing(child);
            }
        }
    }

    /// Frees an inode without names or entries. A file that a mount may have open becomes an orphan.
    fn retire(&mut self, id: InodeId, may_be_open: bool) {
        if may_be_open && !self.tree[id].is_directory() {
            self.trash.add_orphan(id, self.context.next_number());
        } else {
            self.free(id);
        }
    }

    pub(crate) fn free_closed_orphans(&mut self) {
        // Without orphans, a tick must not read the lists of open files.
        if self.trash.orphan_count() == 0 {
            return;
        }
        for id in
            self.trash.take_closed(self.mounts.open_files(), self.mounts.horizon(), FREE_STEPS)
        {
            self.free(id);
        }
    }

    pub(crate) fn discard_draft(&mut self, id: InodeId) {
        if self.objects.take_draft(id) {
            self.free(id);
        }
    }

    pub(crate) fn end_upload(&mut self, name: &UploadName) {
        for (_, part) in self.objects.end_upload(name, |id| self.tree.size_of(id)) {
            self.free(part);
        }
    }

    /// Ends the uploads of a directory that is removed.
    pub(crate) fn end_uploads_of(&mut self, bucket: InodeId) {
        while let Some(name) = self.objects.first_upload_of(bucket) {
            self.end_upload(&name);
        }
    }

    /// Removes an inode without a name from all tables.
    pub(crate) fn free(&mut self, id: InodeId) {
        self.release_chunks(id);
        self.tree.remove(id);
        self.trash.forget(id);
        self.locks.forget(id);
        self.end_uploads_of(id);
    }
}
