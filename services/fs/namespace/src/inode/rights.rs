//! The rights that requests about inodes need. Rights apply to paths.

use alloc::vec;
use alloc::vec::Vec;

use super::{InodeQuery, Lock, LockMode, Name, Op, Renewal, Subject};
use crate::objects::PREFIX;
use crate::quotas::QUOTA;
use crate::{InodeId, Path};

/// A right that a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Right {
    /// To read a path and all below it.
    Read,
    /// To write a path and all below it.
    Write,
}

/// Finds the path by which the rights to an inode are checked.
type Locate<'a> = &'a dyn Fn(InodeId) -> Path;

/// Without the master's state, only the root is known to cover an inode.
fn anywhere(_: InodeId) -> Path {
    Path::root()
}

impl Subject {
    /// The path to which a caller needs rights.
    pub fn scope(&self) -> Path {
        self.scope_by(&anywhere)
    }

    fn scope_by(&self, locate: Locate<'_>) -> Path {
        match self {
            Self::Id(id) => locate(*id),
            Self::Path(path) => path.clone(),
        }
    }
}

impl Name {
    /// The path to which a caller needs rights.
    pub fn scope(&self) -> Path {
        self.scope_by(&anywhere)
    }

    fn scope_by(&self, locate: Locate<'_>) -> Path {
        match self {
            Self::In(id, name) => {
                let directory = locate(*id);
                // The root may stand for a directory whose path the caller must not learn.
                let joined = directory.name().and_then(|_| directory.join(name).ok());
                joined.unwrap_or(directory)
            }
            Self::Path(path) => path.clone(),
        }
    }
}

impl Op {
    /// The rights that the caller needs. Without any, it must still be a valid user.
    pub fn needs(&self) -> Vec<(Right, Path)> {
        self.needs_by(&anywhere)
    }

    /// Like `needs`, if the paths of inodes are known.
    pub fn needs_by(&self, locate: Locate<'_>) -> Vec<(Right, Path)> {
        let writing = |path: Path| vec![(Right::Write, path)];
        let owning = |path: Path| vec![(Right::Read, path.clone()), (Right::Write, path)];
        // A new name shows the contents, and lets its holder change them.
        let moving = |from: Path, to: Path| [owning(from), writing(to)].concat();
        match self {
            Self::Make(make) | Self::MakeAt(make, _) if make.id.is_some() || make.numbers > 0 => {
                writing(Path::root())
            }
            Self::Make(make) | Self::MakeAt(make, _) => writing(make.name.scope_by(locate)),
            Self::Link(subject, name) => moving(subject.scope_by(locate), name.scope_by(locate)),
            Self::Remove { name, .. } | Self::RemoveBy { name, .. } => {
                writing(name.scope_by(locate))
            }
            Self::Rename { from, to, .. } => moving(from.scope_by(locate), to.scope_by(locate)),
            Self::Undelete { path, to, .. } if path == to => writing(to.clone()),
            Self::Undelete { path, to, .. } => moving(path.clone(), to.clone()),
            Self::Lock(Subject::Id(_), Lock { mode: LockMode::Free, .. }) => Vec::new(),
            Self::Lock(subject @ Subject::Id(_), Lock { mode: LockMode::Shared, .. }) => {
                vec![(Right::Read, subject.scope_by(locate))]
            }
            // Such an attribute can let anyone read a bucket.
            Self::SetAttribute { subject, name, .. } if name.starts_with(PREFIX) => {
                owning(subject.scope_by(locate))
            }
            Self::Update(subject, _)
            | Self::UpdateAt(subject, ..)
            | Self::SetAttribute { subject, .. }
            | Self::Lock(subject, _) => writing(subject.scope_by(locate)),
            Self::Renew(Renewal { open: None, seen: u64::MAX, .. }) => Vec::new(),
            Self::Renew(_) => vec![(Right::Read, Path::root())],
            Self::Delegate(file, _) => owning(locate(*file)),
            // As with an unlock, the id of the session is the proof.
            Self::Return(..) => Vec::new(),
            Self::Release => writing(Path::root()),
            // These operations name drafts and other files by number.
            Self::EnableObjects
            | Self::EnableLevel6
            | Self::EnableLevel8
            | Self::Recall(_)
            | Self::Object(_)
            | Self::Pack(_)
            | Self::Stage(_) => owning(Path::root()),
        }
    }

    /// The path that the caller must also administer, because the operation changes a quota.
    pub fn administers(&self, locate: Locate<'_>) -> Option<Path> {
        match self {
            Self::SetAttribute { subject, name, .. } if name == QUOTA => {
                Some(subject.scope_by(locate))
            }
            _ => None,
        }
    }
}

impl InodeQuery {
    /// The path that the caller must be allowed to read; `None` if any valid user may ask.
    pub fn subject(&self) -> Option<Path> {
        self.subject_by(&anywhere)
    }

    /// Like `subject`, if the paths of inodes are known.
    pub fn subject_by(&self, locate: Locate<'_>) -> Option<Path> {
        match self {
            Self::Retired1
            | Self::Retired2
            | Self::Retired3
            | Self::MayStage
            | Self::Recalls(_) => None,
            Self::Lookup(name) | Self::OpenName(name) => Some(name.scope_by(locate)),
            Self::Stat(subject)
            | Self::Open(subject)
            | Self::Entries(subject, _)
            | Self::Attributes(subject)
            | Self::Conflict(subject, _)
            | Self::Snapshotted(subject)
            | Self::Room { subject, .. }
            | Self::Quotas(subject) => Some(subject.scope_by(locate)),
            Self::Object(_) => Some(Path::root()),
        }
    }
}
