//! The facts by which a server accepts or refuses a command before the log. No result of applying a
//! command depends on them, so old logs replay to the same state.

use crate::chunks::RequestId;
use crate::inode::Op;
use crate::objects::{Body, ObjectOp};
use crate::{Change, Command, Namespace, Path, Response};

impl Command {
    /// The id by which a repeat of this command is recognized.
    #[must_use]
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
    /// The response to a command that has been applied before.
    #[must_use]
    pub fn earlier_response(&self, command: &Command) -> Option<Response> {
        self.sessions.recall(command.request_id()?)
    }

    /// The number of sessions that have written since the table last forgot some.
    #[must_use]
    pub fn young_sessions(&self) -> usize {
        self.sessions.young.len()
    }

    /// Whether enough chunk servers have room for a write.
    #[must_use]
    pub fn takes_chunks(&self) -> bool {
        let mut open = self.servers.values().filter(|server| server.is_up && !server.is_full);
        open.next().is_some_and(|first| first.is_alone || open.next().is_some())
    }

    /// Whether the trash has a deletion at or below `path`.
    #[must_use]
    pub fn has_trash_below(&self, path: &Path) -> bool {
        self.trash.values().any(|trashed| trashed.path.starts_with(path))
    }

    /// Whether the next ticks will free files that were deleted.
    #[must_use]
    pub fn is_freeing(&self) -> bool {
        let open = self.mounts.sessions.values().map(|session| session.open.len());
        self.mounts.orphans.len() > open.sum()
            || !self.freeing.is_empty()
            || self.shortened_trash_ms().is_some()
    }

    /// The number of deleted files and of parts. Chunk servers free space soon after it falls.
    #[must_use]
    pub fn nameless_count(&self) -> usize {
        self.trash.len() + self.mounts.orphans.len() + self.uploads.parts.len()
    }

    /// Whether an open upload may count towards a quota.
    #[must_use]
    pub fn has_limited_uploads(&self) -> bool {
        !self.quotas.is_empty() && !self.uploads.open.is_empty()
    }

    /// Whether a part or an object would exceed a quota, together with the parts of open uploads.
    #[must_use]
    pub fn exceeds_quota(&self, op: &ObjectOp) -> bool {
        let size = |id| self.inodes.get(&id).map_or(0, |inode| inode.size);
        let (key, added_bytes) = match op {
            ObjectOp::PutPart(key, upload, number, draft, _) => {
                let replaced = self.uploads.parts.get(&(*upload, *number)).copied();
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
        let Ok((way, old)) = self.check_key(key) else { return false };
        let freed_bytes = old.map_or(0, size);
        if added_bytes == 0
            || matches!(op, ObjectOp::Put(_) | ObjectOp::PutCopy(_)) && added_bytes <= freed_bytes
        {
            return false;
        }

        // An upload may use the space of the object that it will replace.
        let nearest = way.iter().rfind(|id| self.inodes[*id].is_directory());
        self.quotas_over(*nearest.expect("the bucket is a directory")).into_iter().any(|id| {
            let quota = self.quota_with_uploads(id);
            quota.used.bytes.saturating_sub(freed_bytes).saturating_add(added_bytes)
                > quota.limit.bytes
        })
    }
}
