//! The facts by which a server accepts or refuses a command before the log. No result of applying a
//! command depends on them, so old logs replay to the same state.

use crate::chunks::{Handle, Lease, RequestId};
use crate::features::Feature;
use crate::inode::{Op, Renewal};
use crate::memory::{OPEN_FILE_BYTES, SLOT_BYTES};
use crate::objects::ObjectOp;
use crate::paths::MAX_SNAPSHOT_ROWS;
use crate::{Change, Command, InodeId, Namespace, Path, Response};

/// Memory that the paths in the trash may take beyond the quota, and so may the lists of open files.
/// Deleting and reading need them, and must work on a full node.
const ALLOWANCE_BYTES: usize = 16 << 20;
/// The part of the allowance that one renewal may take. Renewals in flight do not see each other.
const RENEWAL_ALLOWANCE_BYTES: usize = 64 << 10;

impl Command {
    /// The id by which a repeat of this command is recognized.
    pub fn request_id(&self) -> Option<RequestId> {
        match self {
            Self::Change(id, ..) | Self::Inode(id, ..) | Self::Disk(id, _) => Some(*id),
            Self::Lease(request) => Some(request.id),
            Self::Commit(_) | Self::Duty(..) | Self::Adopt(..) | Self::InSession(..) => None,
        }
    }

    /// Whether the command is accepted on a disk that refuses other writes.
    pub(crate) fn uses_disk_reserve(&self) -> bool {
        match self {
            Self::Change(_, _, change) => matches!(change, Change::Delete { .. } | Change::Purge),
            Self::Inode(_, _, op) => op.uses_disk_reserve(),
            // After a failed attempt, only this command settles the outcome of the write.
            Self::Lease(request) => request.failed.is_some(),
            // Repairs and drains need these. The bytes of a commit are on disk already.
            Self::Commit(_) | Self::Duty(..) | Self::Adopt(..) | Self::Disk(..) => true,
            Self::InSession(..) => false,
        }
    }
}

impl Op {
    fn uses_disk_reserve(&self) -> bool {
        match self {
            // A truncation frees chunks. WebHDFS locks the file for it.
            Self::Update(_, update) | Self::UpdateAt(_, update, _) => {
                update.size.is_some() && update.contents.is_none()
            }
            Self::Remove { .. }
            | Self::RemoveBy { .. }
            | Self::Lock(..)
            | Self::Delegate(..)
            | Self::Return(..)
            | Self::Recall(_)
            | Self::Renew(_)
            | Self::Release
            | Self::EnableObjects
            | Self::EnableLevel6
            | Self::EnableLevel8 => true,
            Self::SetAttribute { value, .. } => value.is_none(),
            Self::Object(op) => matches!(
                **op,
                ObjectOp::Remove(..)
                    | ObjectOp::RemoveAndHide(..)
                    | ObjectOp::RemoveBucket(_)
                    | ObjectOp::AbortUpload(..)
                    | ObjectOp::Discard(_)
            ),
            Self::Make(_)
            | Self::MakeAt(..)
            | Self::Link(..)
            | Self::Rename { .. }
            | Self::Undelete { .. }
            | Self::Stage(_)
            | Self::Pack(_) => false,
        }
    }
}

impl Namespace {
    /// Whether the log has shown that every member can read [`Command::Adopt`](crate::Command).
    pub fn is_upgraded(&self) -> bool {
        self.context.has(Feature::Draining)
    }

    /// Whether the log has shown that every member can read the commands for inodes and disks.
    pub fn is_extended(&self) -> bool {
        self.context.has(Feature::Inodes)
    }

    /// Whether the log has raised every flag that requests need.
    pub fn has_all_flags(&self) -> bool {
        let needed = [Feature::Draining, Feature::Inodes, Feature::Arrivals, Feature::Staging];
        needed.into_iter().all(|feature| self.context.has(feature))
    }

    /// Whether the log has raised the one flag that waits for the end of an upgrade from 0.1.5.
    pub fn has_level_8(&self) -> bool {
        self.context.has(Feature::Delegations)
    }

    /// The response to a command that has been applied before.
    pub fn earlier_response(&self, command: &Command) -> Option<Response> {
        self.sessions.recall(command.request_id()?)
    }

    /// The number of sessions that have written since the table last forgot some.
    pub fn young_sessions(&self) -> usize {
        self.sessions.young_count()
    }

    /// Whether enough chunk servers have room for a write.
    pub fn takes_chunks(&self) -> bool {
        self.servers.takes_chunks()
    }

    /// Whether full chunk servers call for reclaiming space.
    pub fn lacks_space(&self) -> bool {
        self.servers.lacks_space()
    }

    /// Whether the tree at `from` would have a path beyond the limit if it were at `to`. Only the
    /// first entries of a large tree are examined.
    pub fn is_too_deep_at(&self, from: &Path, to: &Path) -> bool {
        self.tree.is_too_deep_at(from, to)
    }

    /// Whether this chunk is one of the file's.
    pub fn has_chunk(&self, file: InodeId, handle: Handle) -> bool {
        self.chunks.slots_of(file, 0).any(|(_, other)| other == handle)
    }

    /// Whether this lease is in force, for a write to the file, and builds on nothing but the file's own chunk.
    pub fn has_granted(&self, file: InodeId, lease: &Lease) -> bool {
        self.leases.get(lease.handle).is_some_and(|grant| {
            (grant.version, &grant.chain) == (lease.version, &lease.chain)
                && grant.slot.is_some_and(|(of, _)| of == file)
                && self.chunks.base_handle(lease.handle, grant.slot) == lease.base.handle
        })
    }

    /// Whether the trash has a deletion at or below `path`.
    pub fn has_trash_below(&self, path: &Path) -> bool {
        self.trash.below(path, 0).next().is_some()
    }

    /// Whether the next ticks will free files that were deleted.
    pub fn is_freeing(&self) -> bool {
        self.trash.orphan_count() > self.mounts.open_count()
            || self.trash.next_to_free().is_some()
            || self.shortened_trash_ms().is_some()
    }

    /// The number of deleted files and of parts. Chunk servers free space soon after it falls.
    pub fn nameless_count(&self) -> usize {
        self.trash.deletion_count() + self.trash.orphan_count() + self.objects.part_count()
    }

    /// Whether the directory at this path has a quota of its own.
    pub fn has_quota(&self, path: &Path) -> bool {
        self.tree.find(path).is_some_and(|id| self.tree.quota(id).is_some())
    }

    /// Whether an open upload may count towards a quota.
    pub fn has_limited_uploads(&self) -> bool {
        self.tree.has_quotas() && self.objects.upload_count() > 0
    }

    /// Whether a part or an object would exceed a quota, together with the parts of open uploads.
    pub fn exceeds_quota(&self, op: &ObjectOp) -> bool {
        self.limits().is_exceeded_by(op)
    }

    /// An estimate of the memory that a command would add.
    pub(crate) fn growth_of(&self, command: &Command) -> usize {
        match command {
            _ if self.earlier_response(command).is_some() => 0,
            Command::Change(_, path, Change::MakeDirectory(_))
                if self.tree.find(path).is_some() =>
            {
                0
            }
            Command::Change(_, path, Change::Snapshot(_)) => {
                self.tree.find(path).map_or(0, |root| self.tree_bytes(root))
            }
            Command::Change(_, _, Change::Delete { .. } | Change::Rename { .. })
            | Command::Inode(_, _, Op::Remove { .. } | Op::RemoveBy { .. } | Op::Rename { .. })
                if self.trash.path_bytes() < ALLOWANCE_BYTES =>
            {
                0
            }
            Command::Inode(_, _, Op::Renew(Renewal { session, open: Some(open), .. })) => {
                // The new list replaces the old one.
                let listed = self.mounts.open_count_of(*session);
                let bytes = OPEN_FILE_BYTES * open.len().saturating_sub(listed);
                let is_allowed = bytes <= RENEWAL_ALLOWANCE_BYTES
                    && self.mounts.memory_bytes() < ALLOWANCE_BYTES;
                if is_allowed { 0 } else { bytes }
            }
            _ => command.max_growth_bytes(),
        }
    }

    /// The memory of a copy of the tree at `root`.
    fn tree_bytes(&self, root: InodeId) -> usize {
        let ids = self.tree.walk(root).take(MAX_SNAPSHOT_ROWS).map(|(id, _)| id);
        ids.map(|id| self.tree.copy_bytes(id) + SLOT_BYTES * self.chunks.slots_of(id, 0).count())
            .sum()
    }
}
