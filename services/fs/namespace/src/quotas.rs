//! Limits on the bytes and the names below a directory.
//!
//! A quota is the extended attribute [`QUOTA`], so that snapshots and backups have it. The amounts
//! in use are derived, and follow every change of a name or a length.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::features::Feature;
use crate::inode::InodeError;
use crate::objects::{Body, Key, ObjectOp, lookup, uploads};
use crate::tables::{Context, EntryName, MAX_INODES, Objects, Tree};
use crate::{Change, InodeId, Path};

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
    pub fn encode(self) -> Bytes {
        synod_codec::to_vec(&self).into()
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            files: self.files.saturating_sub(other.files),
        }
    }

    /// Sparse files can add up to more than a `u64`. Sums wrap, so that subtracting undoes them.
    pub(crate) fn wrapping_add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.wrapping_add(other.bytes),
            files: self.files.wrapping_add(other.files),
        }
    }

    pub(crate) fn negated(self) -> Self {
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

/// Checks changes against the quotas of the tree, in which the parts of open uploads count too.
pub(crate) struct Limits<'a> {
    tree: &'a Tree,
    objects: &'a Objects,
    context: &'a Context,
}

impl<'a> Limits<'a> {
    pub(crate) fn new(tree: &'a Tree, objects: &'a Objects, context: &'a Context) -> Self {
        Self { tree, objects, context }
    }

    fn quota(&self, id: InodeId) -> Quota {
        self.tree.quota(id).expect("the tree has listed the directory among its quotas")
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
        let counts_uploads = self.context.has(Feature::UploadQuotas) && added.bytes > 0;
        quotas.iter().try_for_each(|&id| {
            if counts_uploads { self.quota_with_uploads(id) } else { self.quota(id) }.check(added)
        })
    }

    /// Checks that a directory can take this much more.
    pub(crate) fn check_quota(&self, directory: InodeId, added: Amount) -> Result<(), InodeError> {
        self.check_all(&self.tree.quotas_over(directory), || added)
    }

    /// Like `check_quota`, for a new name whose parents may be missing too.
    pub(crate) fn check_quota_at(&self, path: &Path, added: Amount) -> Result<(), InodeError> {
        self.check_all(&self.quotas_at(path), || added)
    }

    /// The directories whose quota would cover a new name.
    fn quotas_at(&self, path: &Path) -> Vec<InodeId> {
        self.tree.quotas_over(self.tree.touched_by(&path.parent())[1])
    }

    /// Checks that a file can get this length.
    pub(crate) fn check_length(&self, file: InodeId, size: u64) -> Result<(), InodeError> {
        let bytes = size.saturating_sub(self.tree[file].size);
        self.check_all(&self.tree.quotas_of(file), || Amount { bytes, files: 0 })
    }

    /// Checks that the tree at `root` can move between two directories.
    pub(crate) fn check_move(
        &self,
        root: InodeId,
        from: InodeId,
        to: EntryName<'_>,
    ) -> Result<(), InodeError> {
        let left = self.tree.quotas_over(from);
        let mut entered = self.tree.quotas_over(to.0);
        entered.retain(|id| !left.contains(id));
        let replaced =
            self.tree.lookup(to).map_or(Amount::default(), |old| self.tree.amount_of(old));
        self.check_all(&entered, || self.tree.tree_amount(root).without(replaced))
    }

    /// Checks a change by path. Deletions, and their undoing, always pass.
    pub(crate) fn check_change(&self, path: &Path, change: &Change) -> Result<(), InodeError> {
        if !self.tree.has_quotas() {
            return Ok(());
        }
        match (change, self.tree.find(path)) {
            (Change::MakeDirectory(_) | Change::Create { .. }, None) => {
                self.check_quota_at(path, Amount::FILE)
            }
            (Change::Snapshot(to), Some(root)) => {
                self.check_all(&self.quotas_at(to), || self.tree.tree_amount(root))
            }
            (Change::Rename { to, .. }, Some(root)) => {
                match (self.tree.entry_name(path), self.tree.entry_name(to)) {
                    (Ok(old), Ok(new)) => self.check_move(root, old.0, new),
                    // The rename itself reports the error.
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Checks that the key can get an object of this size. Returns the bucket, and the present object.
    pub(crate) fn check_put(
        &self,
        key: &Key,
        size: u64,
    ) -> Result<(InodeId, Option<InodeId>), InodeError> {
        let (way, old) = lookup::check_key(self.tree, key)?;
        self.tree.check_room()?;

        // Only the growth counts against a quota, so that a full bucket can replace an object.
        let nearest = way.iter().rfind(|id| self.tree[**id].is_directory());
        let freed = old.map_or(Amount::default(), |old| self.tree.amount_of(old));
        let added = Amount { bytes: size, files: 1 }.without(freed);

        // The object may consist of the parts of open uploads, so `is_exceeded_by` counts those.
        for id in self.tree.quotas_over(*nearest.expect("the bucket is a directory")) {
            self.quota(id).check(added)?;
        }
        Ok((way[0], old))
    }

    /// Whether a part or an object would exceed a quota, together with the parts of open uploads.
    pub(crate) fn is_exceeded_by(&self, op: &ObjectOp) -> bool {
        let size = |id| self.tree.size_of(id);
        let (key, added_bytes) = match op {
            ObjectOp::PutPart(key, upload, number, draft, _) => {
                let replaced = self.objects.part(*upload, *number);
                (key, size(*draft).saturating_sub(replaced.map_or(0, size)))
            }
            ObjectOp::Put(put) | ObjectOp::PutCopy(put) => match &put.body {
                Body::Bytes(_, bytes) => (&put.key, bytes.len() as u64),
                Body::Draft(id) | Body::Copy(id, _) => (&put.key, size(*id)),
                // The parts are counted already.
                Body::Parts(..) => return false,
            },
            _ => return false,
        };

        // Applying the command reports a bad key.
        let Ok((way, old)) = lookup::check_key(self.tree, key) else { return false };
        let freed_bytes = old.map_or(0, size);
        if added_bytes == 0
            || matches!(op, ObjectOp::Put(_) | ObjectOp::PutCopy(_)) && added_bytes <= freed_bytes
        {
            return false;
        }

        // An upload may use the space of the object that it will replace.
        let nearest = way.iter().rfind(|id| self.tree[**id].is_directory());
        self.tree.quotas_over(*nearest.expect("the bucket is a directory")).into_iter().any(|id| {
            let quota = self.quota_with_uploads(id);
            quota.used.bytes.saturating_sub(freed_bytes).saturating_add(added_bytes)
                > quota.limit.bytes
        })
    }

    /// The quota of a directory, in which the parts of open uploads count as used.
    pub(crate) fn quota_with_uploads(&self, id: InodeId) -> Quota {
        let mut quota = self.quota(id);
        quota.used.bytes =
            quota.used.bytes.saturating_add(uploads::bytes_below(self.tree, self.objects, id));
        quota
    }

    /// The space at an inode, without regard to the disks.
    pub(crate) fn room(&self, id: InodeId) -> Room {
        let total = Amount { bytes: u64::MAX, files: MAX_INODES as u64 };
        let available = total.without(Amount { bytes: 0, files: self.tree.inode_count() as u64 });
        let mut room = Room { total, available, safe_bytes: u64::MAX, safe_files: 0 };
        let of_quota =
            |Quota { limit, used }: Quota| Room::of_disks(limit.bytes, limit.without(used).bytes);
        for above in self.tree.quotas_of(id) {
            let quota = self.quota_with_uploads(above);
            room = room.within(of_quota(quota));
            room.total.files = room.total.files.min(quota.limit.files);
            room.available.files = room.available.files.min(quota.limit.without(quota.used).files);
        }

        let below = self.tree.quotas().filter(|(other, _)| self.tree.is_within(*other, id));
        room.safe_files = room.available.files;
        for (_, quota) in below {
            room.safe_bytes = room.safe_bytes.min(of_quota(quota).safe_bytes);
            room.safe_files = room.safe_files.min(quota.limit.without(quota.used).files);
        }
        room
    }
}
