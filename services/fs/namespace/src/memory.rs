//! Estimates the memory of the state, and what a command adds to it, for the node's quota.
//!
//! A row costs a fixed amount, which includes its share of a half-filled B-tree node. Each table
//! counts its names, attributes or locks as they change. No result of a command depends on these figures.

use crate::inode::{Lock, LockMode, MAX_DELEGATED_LOCKS, Op, Renewal};
use crate::objects::{Attributes, ObjectOp};
use crate::path::MAX_PATH_BYTES;
use crate::{Access, Attribute, Change, Command, Path};

pub(crate) const INODE_BYTES: usize = 192;
pub(crate) const ENTRY_BYTES: usize = 128;
pub(crate) const DETAILS_BYTES: usize = 256;
pub(crate) const SLOT_BYTES: usize = 64;
pub(crate) const CHUNK_BYTES: usize = 384;
pub(crate) const ARRIVAL_BYTES: usize = 32;
pub(crate) const OPEN_FILE_BYTES: usize = 16;
/// The rows of a new file or directory, with its name.
const FILE_BYTES: usize = 1 << 10;

impl Access {
    /// Inodes share equal values, but each is charged, because clients can make them all differ.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.owner.len() + self.group.len() + self.acl.len()
    }
}

impl Command {
    /// An estimate of the memory that the command adds to any state. It is 0 for the commands that
    /// always work beyond the quota, and `usize::MAX` if it depends on the state.
    pub fn max_growth_bytes(&self) -> usize {
        match self {
            Self::Change(_, path, change) => change.max_growth_bytes(path),
            Self::Inode(_, _, op) => op.max_growth_bytes(),
            // After a failed attempt, only this command settles the outcome of the write.
            Self::Lease(request) if request.failed.is_some() => 0,
            Self::Lease(_) => SLOT_BYTES + CHUNK_BYTES,
            Self::Commit(_) | Self::Duty(..) | Self::Adopt(..) | Self::Disk(..) => 0,
            Self::InSession(..) => usize::MAX,
        }
    }
}

impl Change {
    fn max_growth_bytes(&self, path: &Path) -> usize {
        let attribute_bytes = |attribute: &Attribute| match attribute {
            Attribute::Access { from, to } => to.heap_bytes().saturating_sub(from.heap_bytes()),
            Attribute::Copies(_) | Attribute::Modified(_) | Attribute::Accessed(_) => 0,
        };
        match self {
            // These also make the missing parents.
            Self::MakeDirectory(_) | Self::Create { .. } | Self::Undelete => {
                FILE_BYTES * path.names().count()
            }
            Self::Snapshot(_) => usize::MAX,
            Self::Set(attributes) => attributes.iter().map(attribute_bytes).sum(),
            Self::Rename { .. } | Self::Delete { .. } => MAX_PATH_BYTES,
            Self::Purge => 0,
        }
    }
}

impl Op {
    /// The size of the file contents that the operation puts into the master's memory.
    pub fn contents_bytes(&self) -> usize {
        let contents = match self {
            Self::Make(make) | Self::MakeAt(make, _) => make.update.contents.as_ref(),
            Self::Update(_, update) | Self::UpdateAt(_, update, _) => update.contents.as_ref(),
            Self::Object(op) => match &**op {
                ObjectOp::Put(put) | ObjectOp::PutCopy(put) => put.body.bytes(),
                _ => None,
            },
            _ => None,
        };
        contents.map_or(0, bytes::Bytes::len)
    }

    fn max_growth_bytes(&self) -> usize {
        match self {
            Self::Make(_) | Self::MakeAt(..) | Self::Link(..) => FILE_BYTES + self.contents_bytes(),
            Self::Update(..) | Self::UpdateAt(..) => self.contents_bytes(),
            Self::Object(op) => op.max_growth_bytes() + self.contents_bytes(),
            Self::Stage(_) => {
                let named = self.object_op().map_or(FILE_BYTES, ObjectOp::max_growth_bytes);
                named + SLOT_BYTES + CHUNK_BYTES
            }
            // Packing frees memory, and unpacking is limited by the master's own check.
            Self::EnableObjects | Self::EnableLevel6 | Self::EnableLevel8 | Self::Pack(_) => 0,
            Self::SetAttribute { name, value: Some(value), .. } => name.len() + value.len(),
            Self::Undelete { to, .. } => FILE_BYTES * to.names().count(),
            Self::Lock(_, lock) if lock.mode != LockMode::Free => size_of_val(lock),
            Self::Remove { .. } | Self::RemoveBy { .. } | Self::Rename { .. } => MAX_PATH_BYTES,
            Self::Renew(Renewal { open: Some(open), .. }) => OPEN_FILE_BYTES * open.len(),
            // A delegation pays for the locks that may come back with it.
            Self::Delegate(..) => MAX_DELEGATED_LOCKS * size_of::<Lock>(),
            Self::Return(_, _, locks) => {
                locks.len().saturating_sub(MAX_DELEGATED_LOCKS) * size_of::<Lock>()
            }
            Self::SetAttribute { .. }
            | Self::Lock(..)
            | Self::Recall(_)
            | Self::Renew(_)
            | Self::Release => 0,
        }
    }
}

impl ObjectOp {
    fn max_growth_bytes(&self) -> usize {
        let of_all =
            |attributes: &Attributes| attributes.values().map(bytes::Bytes::len).sum::<usize>();
        match self {
            Self::Put(put) | Self::PutCopy(put) => {
                FILE_BYTES * put.key.name.split('/').count() + of_all(&put.attributes)
            }
            Self::MakeBucket(_, _, attributes)
            | Self::BeginUpload(_, _, attributes)
            | Self::PutPart(.., attributes) => FILE_BYTES + of_all(attributes),
            Self::SetAttribute(_, _, Some(value)) => value.len(),
            Self::Draft(_, Some(_)) => FILE_BYTES,
            // A pack's draft frees memory, and the trash of objects has a limit.
            Self::Draft(_, None)
            | Self::SetAttribute(_, _, None)
            | Self::RemoveBucket(_)
            | Self::Discard(_)
            | Self::Remove(..)
            | Self::RemoveAndHide(..)
            | Self::AbortUpload(..) => 0,
        }
    }
}
