//! Finds, adds and removes names, and keeps the indexes over them.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::iter::{from_fn, once, successors};
use core::ops::Bound::{self, Excluded, Unbounded};

use imbl::{OrdMap, OrdSet};

use super::{Context, EntryName, Inode, Place, ROOT, Tree};
use crate::inode::{InodeError, Name, Subject};
use crate::memory::{ENTRY_BYTES, SLOT_BYTES};
use crate::objects::keys::label;
use crate::path::MAX_PATH_BYTES;
use crate::working::is_upload_name;
use crate::{Error, InodeId, Path, SNAPSHOTS};

/// Limits the search for long paths before a rename, which blocks all commands.
const MAX_MEASURED_PATHS: usize = 10_000;

/// Derived from the entries and the attributes.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Indexes {
    /// The entries of each inode that is no directory.
    names: OrdSet<(InodeId, InodeId, Arc<str>)>,
    /// The entries that sort differently as keys of objects: by directory, label and inode.
    labels: OrdSet<(InodeId, Arc<str>, InodeId)>,
    /// The entry of each directory that has one.
    parents: OrdMap<InodeId, Place>,
    subdirectories: Counts,
    /// The directories that are named `.snapshot`.
    snapshot_directories: OrdSet<InodeId>,
    /// The entries of files that have the [name of an upload](is_upload_name).
    named_drafts: OrdSet<Place>,
    pub(super) private_files: Counts,
    /// The inodes with a public ACL of S3.
    pub(super) published: OrdSet<InodeId>,
}

impl Indexes {
    pub(super) fn memory_bytes(&self) -> usize {
        ENTRY_BYTES * self.parents.len() + SLOT_BYTES * (self.names.len() + self.labels.len())
    }
}

/// The number of entries of one kind, in each directory that has any.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Counts(OrdMap<InodeId, u32>);

impl Counts {
    pub(super) fn get(&self, directory: InodeId) -> u32 {
        self.0.get(&directory).copied().unwrap_or(0)
    }

    pub(super) fn count(&mut self, directory: InodeId, is_added: bool) {
        let count = self.0.entry(directory).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.0.remove(&directory);
        }
    }
}

impl Tree {
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&Place, &InodeId)> {
        self.entries.iter()
    }

    /// The file or directory at a path.
    pub(crate) fn find(&self, path: &Path) -> Option<InodeId> {
        self.resolve(path).ok()
    }

    pub(crate) fn resolve(&self, path: &Path) -> Result<InodeId, Error> {
        path.names().try_fold(ROOT, |id, name| self.lookup((id, name)).ok_or(Error::NotFound))
    }

    pub(crate) fn lookup(&self, entry: EntryName<'_>) -> Option<InodeId> {
        let (directory, name) = entry;
        self.entries.get(&(directory, name.into())).copied()
    }

    /// The inodes whose entries a change at `path` may touch: the last two that exist on the way.
    pub(crate) fn touched_by(&self, path: &Path) -> [InodeId; 2] {
        let mut last = [ROOT; 2];
        for name in path.names() {
            let Some(next) = self.lookup((last[1], name)) else { return [last[1]; 2] };
            last = [last[1], next];
        }
        last
    }

    /// The directory and the name. The directory must not be deleted.
    pub(crate) fn entry_of<'a>(&self, name: &'a Name) -> Result<EntryName<'a>, InodeError> {
        let (directory, name) = match name {
            Name::In(id, name) => (self.subject(&Subject::Id(*id))?, name.as_str()),
            Name::Path(path) => (self.resolve(&path.parent())?, path.name().ok_or(Error::IsRoot)?),
        };
        Path::check_name(name)?;
        if !self[directory].is_directory() {
            return Err(Error::NotADirectory.into());
        }
        if !self.is_within(directory, ROOT) {
            return Err(InodeError::Stale);
        }
        Ok((directory, name))
    }

    /// Like `entry_of`, for a name that is to be added or removed.
    pub(crate) fn changeable_entry<'a>(&self, name: &'a Name) -> Result<EntryName<'a>, InodeError> {
        let (directory, name) = self.entry_of(name)?;
        self.inodes[&directory].writable()?;

        if name == SNAPSHOTS || self.holds_snapshots(directory) {
            return Err(Error::ReadOnly.into());
        }
        Ok((directory, name))
    }

    /// The entries of a directory whose names come after `after`.
    pub(crate) fn children<'a>(
        &'a self,
        directory: InodeId,
        after: &str,
    ) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
        self.children_from(directory, Excluded(after))
    }

    pub(crate) fn children_from<'a>(
        &'a self,
        directory: InodeId,
        start: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
        let entries =
            self.entries.range((start.map(|name| (directory, Arc::from(name))), Unbounded));
        entries
            .map_while(move |((parent, name), id)| (*parent == directory).then_some((&**name, *id)))
    }

    /// The entries of a directory that have a [`label`], from the label `first` on.
    pub(crate) fn labels_from<'a>(
        &'a self,
        directory: InodeId,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
        let labels = self.indexes.labels.range((directory, Arc::from(first), InodeId(0))..);
        labels
            .map_while(move |(parent, label, id)| (*parent == directory).then_some((&**label, *id)))
    }

    pub(crate) fn has_children(&self, directory: InodeId) -> bool {
        self.children(directory, "").next().is_some()
    }

    pub(super) fn subdirectory_count(&self, directory: InodeId) -> u32 {
        self.indexes.subdirectories.get(directory)
    }

    /// Like `children`, without the directory of snapshots.
    pub(crate) fn visible<'a>(
        &'a self,
        directory: InodeId,
        after: &str,
    ) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
        self.children(directory, after).filter(|(name, _)| *name != SNAPSHOTS)
    }

    /// Iterates over `root` and all visible entries below it.
    pub(crate) fn walk(&self, root: InodeId) -> impl Iterator<Item = (InodeId, &Inode)> {
        let mut stack = vec![root];
        from_fn(move || {
            let id = stack.pop()?;
            let inode = &self.inodes[&id];
            if inode.is_directory() {
                stack.extend(self.visible(id, "").map(|(_, child)| child));
            }
            Some((id, inode))
        })
    }

    /// All inodes at and below `root`, including snapshots.
    pub(crate) fn subtree(&self, root: InodeId) -> impl Iterator<Item = InodeId> {
        self.subtree_without(root, |_, _| false)
    }

    /// Like `subtree`, without the entries that `skips` selects and all that is below them.
    pub(crate) fn subtree_without(
        &self,
        root: InodeId,
        skips: impl Fn(&str, InodeId) -> bool,
    ) -> impl Iterator<Item = InodeId> {
        let mut stack = vec![self.children(root, "")];
        once(root).chain(from_fn(move || {
            loop {
                if let Some((_, child)) = stack.last_mut()?.find(|(name, id)| !skips(name, *id)) {
                    stack.push(self.children(child, ""));
                    return Some(child);
                }
                stack.pop();
            }
        }))
    }

    /// Whether the tree at `from` would have a path beyond the limit if it were at `to`. Only the
    /// first entries of a large tree are examined.
    pub(crate) fn is_too_deep_at(&self, from: &Path, to: &Path) -> bool {
        let mut stack = Vec::from_iter(self.find(from).map(|root| (root, to.as_str().len())));
        let mut remaining = MAX_MEASURED_PATHS;
        while let Some((id, path_bytes)) = stack.pop() {
            if path_bytes > MAX_PATH_BYTES {
                return true;
            }
            for (name, child) in self.visible(id, "").take(remaining) {
                remaining -= 1;
                stack.push((child, path_bytes + 1 + name.len()));
            }
        }
        false
    }

    /// The entry of a directory, if it has one.
    pub(crate) fn parent(&self, directory: InodeId) -> Option<EntryName<'_>> {
        self.indexes.parents.get(&directory).map(|(parent, name)| (*parent, &**name))
    }

    /// A directory and those above it.
    pub(crate) fn ancestors(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        successors(Some(directory), |id| self.parent(*id).map(|(parent, _)| parent))
    }

    /// Whether `directory` is `root` or below it.
    pub(crate) fn is_within(&self, directory: InodeId, root: InodeId) -> bool {
        self.ancestors(directory).any(|above| above == root)
    }

    /// The entries of an inode that is no directory.
    pub(crate) fn directories_of(&self, file: InodeId) -> impl Iterator<Item = EntryName<'_>> {
        let names = self.indexes.names.range((file, InodeId(0), Arc::from(""))..);
        names.map_while(move |(id, directory, name)| (*id == file).then_some((*directory, &**name)))
    }

    /// Fails if the path is too long.
    pub(crate) fn path_of(&self, entry: EntryName<'_>) -> Result<Path, Error> {
        let (directory, name) = entry;
        let above = self.ancestors(directory).filter_map(|id| self.parent(id));
        let names: Vec<&str> = [name].into_iter().chain(above.map(|(_, name)| name)).collect();
        names.into_iter().rev().flat_map(|name| ["/", name]).collect::<String>().parse()
    }

    /// Whether this directory is named `.snapshot`.
    pub(crate) fn holds_snapshots(&self, directory: InodeId) -> bool {
        self.indexes.snapshot_directories.contains(&directory)
    }

    /// The path of a directory with snapshots, at or below `root`.
    pub(crate) fn snapshotted(&self, root: InodeId) -> Option<String> {
        let mut all = self.indexes.snapshot_directories.iter().copied();
        let found = all.find(|id| self.has_children(*id) && self.is_within(*id, root))?;
        let path = self.path_of(self.parent(found)?);
        Some(path.map_or("with a very long path".into(), |path| path.parent().as_str().into()))
    }

    /// The entries of files that have the [name of an upload](is_upload_name).
    pub(crate) fn named_drafts(&self) -> impl Iterator<Item = EntryName<'_>> {
        self.indexes.named_drafts.iter().map(|(directory, name)| (*directory, &**name))
    }

    /// Gives an inode a name. Its age counts from now.
    pub(crate) fn link(&mut self, entry: EntryName<'_>, id: InodeId, context: &Context) {
        self.attach(entry, id, context);
        self.arrive(id, context);
    }

    /// Like `link`, for an object that keeps its age.
    pub(crate) fn attach(&mut self, entry: EntryName<'_>, id: InodeId, context: &Context) {
        let (directory, name) = entry;
        self.insert_entry((directory, name.into()), id);
        self.touch(directory, context).size += u64::from(name != SNAPSHOTS);
    }

    pub(crate) fn unlink(&mut self, entry: EntryName<'_>, context: &Context) {
        let (directory, name) = entry;
        self.remove_entry(&(directory, name.into()));
        self.touch(directory, context).size -= u64::from(name != SNAPSHOTS);
    }

    /// Removes a name for good. Returns whether it was the inode's last.
    pub(crate) fn remove_name(
        &mut self,
        entry: EntryName<'_>,
        id: InodeId,
        context: &Context,
    ) -> bool {
        self.unlink(entry, context);
        let is_last = self.further_links(id) == 0;
        if !is_last {
            self.change_details(id, context).further_links -= 1;
        }
        is_last
    }

    /// Removes the first entry of a directory that is being freed, without dating anything. Returns
    /// its inode, and whether the name was that inode's last.
    pub(crate) fn pop_child(&mut self, directory: InodeId) -> Option<(InodeId, bool)> {
        let (name, child) = self.children(directory, "").next()?;
        self.remove_entry(&(directory, name.into()));
        let is_last = self.further_links(child) == 0;
        if !is_last {
            self.details[&child].further_links -= 1;
        }
        Some((child, is_last))
    }

    pub(crate) fn restore_entry(&mut self, entry: Place, id: InodeId) {
        self.insert_entry(entry, id);
    }

    pub(super) fn insert_entry(&mut self, entry: Place, id: InodeId) {
        self.count_entry((entry.0, &entry.1), id, true);
        if self.is_private_file(id) {
            self.indexes.private_files.count(entry.0, true);
        }

        let is_directory = self[id].is_directory();
        let indexes = &mut self.indexes;
        indexes.labels.extend(label(&entry.1, is_directory).map(|label| (entry.0, label, id)));
        if is_directory {
            indexes.parents.insert(id, entry.clone());
            if &*entry.1 == SNAPSHOTS {
                indexes.snapshot_directories.insert(id);
            } else {
                indexes.subdirectories.count(entry.0, true);
            }
        } else {
            indexes.names.insert((id, entry.0, entry.1.clone()));
            indexes.named_drafts.extend(is_upload_name(&entry.1).then(|| entry.clone()));
        }

        self.heap_bytes += entry.1.len();
        let previous = self.entries.insert(entry, id);
        assert!(previous.is_none(), "a name must be free before it is linked");
    }

    fn remove_entry(&mut self, entry: &Place) {
        let id = self.entries.remove(entry).expect("the name was looked up before");
        self.heap_bytes -= entry.1.len();
        self.count_entry((entry.0, &entry.1), id, false);
        if self.is_private_file(id) {
            self.indexes.private_files.count(entry.0, false);
        }

        let indexes = &mut self.indexes;
        let is_directory = indexes.parents.remove(&id).is_some();
        if let Some(label) = label(&entry.1, is_directory) {
            indexes.labels.remove(&(entry.0, label, id));
        }
        if !is_directory {
            indexes.names.remove(&(id, entry.0, entry.1.clone()));
            indexes.named_drafts.remove(entry);
        } else if &*entry.1 == SNAPSHOTS {
            indexes.snapshot_directories.remove(&id);
        } else {
            indexes.subdirectories.count(entry.0, false);
        }
    }
}
