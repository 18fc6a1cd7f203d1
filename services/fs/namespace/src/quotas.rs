//! Limits on the bytes and the names below a directory.
//!
//! A quota is the extended attribute [`QUOTA`], so that snapshots and backups have it. The amounts
//! in use are derived, and follow every change of a name or a length.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::inode::InodeError;
use crate::tree::EntryName;
use crate::{Change, InodeId, Namespace, Path, SNAPSHOTS};

/// The attribute of a directory that holds its [encoded](Amount::encode) limit. Only administrators
/// may change it.
pub const QUOTA: &str = "synod.quota";

/// The contents of a tree, or a limit on them. In a limit, `u64::MAX` means none.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Amount {
    /// The sum of the lengths of files. Copies do not count, and a file counts once for each name.
    pub bytes: u64,
    /// The number of names of files and directories.
    pub files: u64,
}

/// The quota of one directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Quota {
    /// The most that the directory may hold.
    pub limit: Amount,
    /// The present contents, without the trash and `.snapshot`. They can exceed a lowered limit.
    /// Answers to queries include the parts of open uploads.
    pub used: Amount,
}

/// The space for files at one place of the tree.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Room {
    /// The size of the tightest limit: the disks, the number of inodes, or a quota.
    pub total: Amount,
    /// The part of that which can still be used.
    pub available: Amount,
    /// The bytes that can be written to any file at or below the place. They leave a margin for other
    /// writers, so that a client may buffer this much.
    pub safe_bytes: u64,
    /// The files that can be added to any directory at or below the place.
    pub safe_files: u64,
}

impl Amount {
    /// One empty file or directory.
    pub(crate) const FILE: Self = Self { bytes: 0, files: 1 };

    /// The value of the attribute [`QUOTA`] for this limit.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut bytes = Vec::new();
        synod_codec::encode(&self, &mut bytes);
        bytes.into()
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            files: self.files.saturating_sub(other.files),
        }
    }

    /// Sparse files can add up to more than a `u64`. Sums wrap, so that subtracting undoes them.
    fn wrapping_add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.wrapping_add(other.bytes),
            files: self.files.wrapping_add(other.files),
        }
    }

    fn negated(self) -> Self {
        Self { bytes: self.bytes.wrapping_neg(), files: self.files.wrapping_neg() }
    }
}

impl Quota {
    fn check(self, added: Amount) -> Result<(), InodeError> {
        let fits = added.without(self.limit.without(self.used)) == Amount::default();
        if fits { Ok(()) } else { Err(InodeError::OverQuota) }
    }
}

impl Room {
    /// The space of disks that have this many bytes for files, and this many of them free.
    pub(crate) fn of_disks(total_bytes: u64, available_bytes: u64) -> Self {
        Self {
            total: Amount { bytes: total_bytes, files: 0 },
            available: Amount { bytes: available_bytes, files: 0 },
            safe_bytes: safe_bytes(total_bytes, available_bytes),
            safe_files: 0,
        }
    }

    /// The space that is left if the bytes of `other` are a limit too.
    #[must_use]
    pub fn within(mut self, other: Self) -> Self {
        self.total.bytes = self.total.bytes.min(other.total.bytes);
        self.available.bytes = self.available.bytes.min(other.available.bytes);
        self.safe_bytes = self.safe_bytes.min(other.safe_bytes);
        self
    }
}

/// The margin stands for what other clients write in the few seconds for which one buffers.
fn safe_bytes(total_bytes: u64, available_bytes: u64) -> u64 {
    available_bytes.saturating_sub((total_bytes / 20).clamp(16 << 20, 512 << 20))
}

impl Namespace {
    /// Brings a directory's quota in line with its attribute.
    pub(crate) fn follow_quota(&mut self, id: InodeId) {
        let value = self.details.get(&id).and_then(|details| details.attribute(QUOTA));
        let limit = value.and_then(|value| synod_codec::decode(value).ok());
        match limit.filter(|_| self.has_objects && self.inodes[&id].is_directory()) {
            Some(limit) => {
                let count = || self.tree_amount(id).wrapping_add(Amount::FILE.negated());
                let used = self.quotas.get(&id).map_or_else(count, |quota| quota.used);
                self.quotas.insert(id, Quota { limit, used });
            }
            None => drop(self.quotas.remove(&id)),
        }
    }

    /// Whether the directory at this path has a quota of its own.
    #[must_use]
    pub fn has_quota(&self, path: &Path) -> bool {
        self.find(path).is_some_and(|id| self.quotas.contains_key(&id))
    }

    pub(crate) fn follow_all_quotas(&mut self) {
        let limited = self.details.iter().filter(|(_, details)| details.attribute(QUOTA).is_some());
        for id in limited.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.follow_quota(id);
        }
    }

    /// The directories whose quota covers the entries of this one.
    pub(crate) fn quotas_over(&self, directory: InodeId) -> Vec<InodeId> {
        if self.quotas.is_empty() {
            return Vec::new();
        }
        // Snapshots do not count for the directories above them.
        let mut has_ended = false;
        let counted = self.ancestors(directory).take_while(|id| {
            !core::mem::replace(&mut has_ended, self.snapshot_directories.contains(id))
        });
        counted.filter(|id| self.quotas.contains_key(id)).collect()
    }

    /// The directories whose quota covers an inode, once for each name. A directory has its own too.
    fn quotas_of(&self, id: InodeId) -> Vec<InodeId> {
        match self.inodes[&id].is_directory() {
            _ if self.quotas.is_empty() => Vec::new(),
            true => self.quotas_over(id),
            false => {
                self.directories_of(id).flat_map(|(above, _)| self.quotas_over(above)).collect()
            }
        }
    }

    pub(crate) fn amount_of(&self, id: InodeId) -> Amount {
        let inode = &self.inodes[&id];
        Amount { bytes: if inode.is_directory() { 0 } else { inode.size }, files: 1 }
    }

    fn tree_amount(&self, root: InodeId) -> Amount {
        self.walk(root)
            .map(|(id, _)| self.amount_of(id))
            .fold(Amount::default(), Amount::wrapping_add)
    }

    fn charge(&mut self, quotas: Vec<InodeId>, amount: Amount) {
        for id in quotas {
            let quota = &mut self.quotas[&id];
            quota.used = quota.used.wrapping_add(amount);
        }
    }

    /// Counts the tree at an entry that was added, or takes away one that was removed.
    pub(crate) fn count_entry(&mut self, entry: EntryName<'_>, root: InodeId, is_added: bool) {
        let quotas = self.quotas_over(entry.0);
        if !quotas.is_empty() && entry.1 != SNAPSHOTS {
            let amount = self.tree_amount(root);
            self.charge(quotas, if is_added { amount } else { amount.negated() });
        }
    }

    /// Counts the new length of a file, before it is set.
    pub(crate) fn count_length(&mut self, file: InodeId, size: u64) {
        let bytes = size.wrapping_sub(self.inodes[&file].size);
        self.charge(self.quotas_of(file), Amount { bytes, files: 0 });
    }

    /// Moves a name.
    pub(crate) fn relink(&mut self, old: EntryName<'_>, new: EntryName<'_>, id: InodeId) {
        // Within the same quotas no amount changes, so a large tree need not be measured.
        let is_neutral = self.quotas_over(old.0) == self.quotas_over(new.0)
            && ![old.1, new.1].contains(&SNAPSHOTS);
        let set_aside = is_neutral.then(|| core::mem::take(&mut self.quotas));
        self.unlink(old);
        self.link(new, id);
        if let Some(quotas) = set_aside {
            self.quotas = quotas;
        }
        self.vacate(old, id);
        self.protect_renamed(new, id);

        // A bucket that leaves its place is no longer the bucket for which its settings were chosen.
        if self.has_level_6 && old.0 != new.0 && self.inodes[&id].is_directory() {
            self.drop_settings(id);
            // No client could complete or abort its uploads, and no rule would expire them.
            self.end_uploads_of(id);
        }
    }

    fn check_all(
        &self,
        quotas: &[InodeId],
        added: impl FnOnce() -> Amount,
    ) -> Result<(), InodeError> {
        if quotas.is_empty() {
            return Ok(());
        }
        let added = added();
        let counts_uploads = self.has_level_6 && added.bytes > 0;
        quotas.iter().try_for_each(|&id| {
            if counts_uploads { self.quota_with_uploads(id) } else { self.quotas[&id] }.check(added)
        })
    }

    /// Like `check_quota`, without the open uploads. An object may consist of their parts, so
    /// [`exceeds_quota`](Self::exceeds_quota) counts them.
    pub(crate) fn check_object_quota(
        &self,
        directory: InodeId,
        added: Amount,
    ) -> Result<(), InodeError> {
        self.quotas_over(directory).iter().try_for_each(|id| self.quotas[id].check(added))
    }

    /// Checks that a directory can take this much more.
    pub(crate) fn check_quota(&self, directory: InodeId, added: Amount) -> Result<(), InodeError> {
        self.check_all(&self.quotas_over(directory), || added)
    }

    /// Like `check_quota`, for a new name whose parents may be missing too.
    pub(crate) fn check_quota_at(&self, path: &Path, added: Amount) -> Result<(), InodeError> {
        self.check_all(&self.quotas_at(path), || added)
    }

    /// The directories whose quota would cover a new name.
    fn quotas_at(&self, path: &Path) -> Vec<InodeId> {
        self.quotas_over(self.touched_by(&path.parent())[1])
    }

    /// Checks that a file can get this length.
    pub(crate) fn check_length(&self, file: InodeId, size: u64) -> Result<(), InodeError> {
        let bytes = size.saturating_sub(self.inodes[&file].size);
        self.check_all(&self.quotas_of(file), || Amount { bytes, files: 0 })
    }

    /// Checks that the tree at `root` can move between two directories.
    pub(crate) fn check_move(
        &self,
        root: InodeId,
        from: InodeId,
        to: EntryName<'_>,
    ) -> Result<(), InodeError> {
        let left = self.quotas_over(from);
        let mut entered = self.quotas_over(to.0);
        entered.retain(|id| !left.contains(id));
        let replaced = self.lookup(to).map_or(Amount::default(), |old| self.amount_of(old));
        self.check_all(&entered, || self.tree_amount(root).without(replaced))
    }

    /// Checks a change by path. Deletions, and their undoing, always pass.
    pub(crate) fn check_change(&self, path: &Path, change: &Change) -> Result<(), InodeError> {
        if self.quotas.is_empty() {
            return Ok(());
        }
        match (change, self.find(path)) {
            (Change::MakeDirectory(_) | Change::Create { .. }, None) => {
                self.check_quota_at(path, Amount::FILE)
            }
            (Change::Snapshot(to), Some(root)) => {
                self.check_all(&self.quotas_at(to), || self.tree_amount(root))
            }
            (Change::Rename { to, .. }, Some(root)) => {
                match (self.entry_name(path), self.entry_name(to)) {
                    (Ok(old), Ok(new)) => self.check_move(root, old.0, new),
                    // The rename itself reports the error.
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// The quota of a directory, in which the parts of open uploads count as used.
    pub(crate) fn quota_with_uploads(&self, id: InodeId) -> Quota {
        let mut quota = self.quotas[&id];
        quota.used.bytes = quota.used.bytes.saturating_add(self.uploaded_bytes(id));
        quota
    }

    /// The quotas at or below a directory, by their paths.
    pub(crate) fn quotas_below(&self, root: InodeId) -> Vec<(String, Quota)> {
        let below = self.quotas.iter().filter(|(id, _)| {
            self.ancestors(**id).any(|above| above == root) && !self.inodes[*id].is_read_only
        });
        let mut quotas: Vec<(String, Quota)> = below
            .filter_map(|(id, _)| {
                Some((self.paths_of(*id).pop()?.as_str().into(), self.quota_with_uploads(*id)))
            })
            .collect();
        quotas.sort_by(|one, other| one.0.cmp(&other.0));
        quotas
    }

    /// The space at an inode, without regard to the disks.
    pub(crate) fn room(&self, id: InodeId) -> Room {
        let total = Amount { bytes: u64::MAX, files: crate::tree::MAX_INODES as u64 };
        let available = total.without(Amount { bytes: 0, files: self.inodes.len() as u64 });
        let mut room = Room { total, available, safe_bytes: u64::MAX, safe_files: 0 };
        let of_quota =
            |Quota { limit, used }: Quota| Room::of_disks(limit.bytes, limit.without(used).bytes);
        for above in self.quotas_of(id) {
            let quota = self.quota_with_uploads(above);
            room = room.within(of_quota(quota));
            room.total.files = room.total.files.min(quota.limit.files);
            room.available.files = room.available.files.min(quota.limit.without(quota.used).files);
        }

        let below = self
            .quotas
            .iter()
            .filter(|(other, _)| self.ancestors(**other).any(|above| above == id));
        room.safe_files = room.available.files;
        for (_, &quota) in below {
            room.safe_bytes = room.safe_bytes.min(of_quota(quota).safe_bytes);
            room.safe_files = room.safe_files.min(quota.limit.without(quota.used).files);
        }
        room
    }
}
