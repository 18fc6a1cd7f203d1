//! Makes, links, removes and renames inodes by the rules of POSIX. Each operation checks all that
//! can fail before it touches anything, and returns the inodes that it has changed.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::iter::successors;

use crate::inode::{InodeError, Kind, Make, Name, Subject};
use crate::quotas::Amount;
use crate::removals::Remover;
use crate::tree::{EntryName, ROOT};
use crate::{Access, Error, InodeId, Namespace, Path, SNAPSHOTS};

const MAX_LINKS: u32 = 65_000;
const MAX_TARGET_BYTES: usize = 4_095;
/// The most names of one file that a check of permissions looks at.
const MAX_CHECKED_NAMES: usize = 64;

type Changed = Result<Vec<InodeId>, InodeError>;

impl Namespace {
    pub(crate) fn subject(&self, subject: &Subject) -> Result<InodeId, InodeError> {
        match subject {
            Subject::Id(id) if self.inodes.contains_key(id) => Ok(*id),
            Subject::Id(_) => Err(InodeError::Stale),
            Subject::Path(path) => Ok(self.resolve(path)?),
        }
    }

    /// The directory and the name. The directory must not be deleted.
    pub(crate) fn entry_of<'a>(&self, name: &'a Name) -> Result<EntryName<'a>, InodeError> {
        let (directory, name) = match name {
            Name::In(id, name) => (self.subject(&Subject::Id(*id))?, name.as_str()),
            Name::Path(path) => (self.resolve(&path.parent())?, path.name().ok_or(Error::IsRoot)?),
        };
        Path::check_name(name)?;
        match self.inodes[&directory].is_directory() {
            true if self.is_linked(directory) => Ok((directory, name)),
            true => Err(InodeError::Stale),
            false => Err(Error::NotADirectory.into()),
        }
    }

    /// Like `entry_of`, for a name that is to be added or removed.
    fn changeable_entry<'a>(&self, name: &'a Name) -> Result<EntryName<'a>, InodeError> {
        let (directory, name) = self.entry_of(name)?;
        self.inodes[&directory].writable()?;
        let holds_snapshots =
            self.parents.get(&directory).is_some_and(|(_, own)| &**own == SNAPSHOTS);
        if name == SNAPSHOTS || holds_snapshots {
            return Err(Error::ReadOnly.into());
        }
        Ok((directory, name))
    }

    /// A directory and those above it.
    pub(crate) fn ancestors(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        successors(Some(directory), |id| self.parents.get(id).map(|(parent, _)| *parent))
    }

    /// Whether a directory can be reached from the root, or a file is in some directory.
    pub(crate) fn is_linked(&self, id: InodeId) -> bool {
        if self.inodes[&id].is_directory() {
            return self.ancestors(id).last() == Some(ROOT);
        }
        !self.trashed.contains_key(&id)
            && !self.drafts.contains_key(&id)
            && !self.freeing.contains(&id)
            && !self.mounts.orphans.contains_key(&id)
    }

    /// The path of a directory with snapshots, at or below `root`.
    pub(crate) fn snapshotted(&self, root: InodeId) -> Option<String> {
        let is_used = |id: &&InodeId| self.children(**id, "").next().is_some();
        let is_below = |id: &&InodeId| self.ancestors(**id).any(|above| above == root);
        let found = self.snapshot_directories.iter().filter(is_used).find(is_below)?;
        let path = self.path_of((self.parents[found].0, SNAPSHOTS));
        Some(path.map_or("with a very long path".into(), |path| path.parent().as_str().into()))
    }

    /// The entries of an inode that is no directory.
    pub(crate) fn directories_of(&self, file: InodeId) -> impl Iterator<Item = EntryName<'_>> {
        let names = self.names.range((file, InodeId(0), Arc::from(""))..);
        names.map_while(move |(id, directory, name)| (*id == file).then_some((*directory, &**name)))
    }

    /// The paths that an inode has, or had when it was deleted. Permissions apply to these.
    #[must_use]
    pub fn paths_of(&self, id: InodeId) -> Vec<Path> {
        let former = |id: InodeId| match self.trashed.get(&id) {
            _ if id == ROOT => Some(Path::root()),
            Some(number) => Some(self.trash[number].path.clone()),
            None => self.mounts.last_paths.get(&id).cloned(),
        };
        let own = self.parents.get(&id).map(|(parent, name)| (*parent, &**name));
        let entries = own.into_iter().chain(self.directories_of(id).take(MAX_CHECKED_NAMES));
        let paths = entries.filter_map(|entry| {
            let top = former(self.ancestors(entry.0).last()?)?;
            [top.as_str(), self.path_of(entry).ok()?.as_str()].concat().parse().ok()
        });
        paths.chain(former(id)).collect()
    }

    /// Fails if the path is too long.
    pub(crate) fn path_of(&self, entry: EntryName<'_>) -> Result<Path, Error> {
        let (directory, name) = entry;
        let above = self.ancestors(directory).filter_map(|id| self.parents.get(&id));
        let names: Vec<&str> = [name].into_iter().chain(above.map(|(_, name)| &**name)).collect();
        names.into_iter().rev().flat_map(|name| ["/", name]).collect::<String>().parse()
    }

    pub(crate) fn make(&mut self, make: Make) -> Changed {
        let Make { name, kind, layout, update, replace, lock, id, numbers } = make;
        let entry = self.changeable_entry(&name)?;
        self.path_of(entry)?;
        self.check_room()?;
        let layout = (kind != Kind::Directory).then(|| layout.check()).transpose()?;
        update.check(&kind, layout)?;
        lock.as_ref().map(|lock| self.check_lock(lock)).transpose()?;
        if matches!(&kind, Kind::Symlink(target) if !(1..=MAX_TARGET_BYTES).contains(&target.len()))
        {
            return Err(InodeError::TooLarge);
        }
        let is_unusable = |id: InodeId| {
            !(1..=self.counters.last).contains(&id.0)
                || self.inodes.contains_key(&id)
                || self.mounts.reserved.contains_key(&id)
        };
        if id.is_some_and(is_unusable) {
            return Err(Error::Malformed.into());
        }
        let replaced = self.lookup(entry);
        match replaced {
            Some(_) if !replace => return Err(Error::Exists.into()),
            Some(old) if self.inodes[&old].is_directory() => return Err(Error::IsADirectory.into()),
            Some(old) if self.is_uploading(old) => return Err(InodeError::Locked),
            Some(_) | None => {}
        }
        if let (Some(layout), Some(contents)) = (layout, &update.contents) {
            self.check_contents(layout, contents)?;
        }
        let contents_bytes = update.contents.as_ref().map_or(0, |contents| contents.len() as u64);
        let added = Amount { bytes: update.size.unwrap_or(contents_bytes), files: 1 };
        let freed = replaced.map_or(Amount::default(), |old| self.amount_of(old));
        self.check_quota(entry.0, added.without(freed))?;
        replaced
            .into_iter()
            .for_each(|old| self.remove_name(&name, entry, old, Remover::Replacement));
        let id = id.unwrap_or_else(|| InodeId(self.next_number()));
        self.counters.last += u64::from(numbers);
        self.add_as(id, entry, layout, Access::new("synod", layout.map_or(0o755, |_| 0o644)));
        let now_ms = self.counters.now_ms;
        let details = self.change_details(id);
        details.created_ms = now_ms;
        details.special = (!matches!(kind, Kind::File | Kind::Directory)).then(|| Box::new(kind));
        let target_bytes = details.heap_bytes();
        self.heap_bytes += target_bytes;
        self.apply_update(id, update);
        self.protect_new(entry, id);
        if let Some(lock) = lock {
            self.lock(id, lock).expect("the lock was checked, and a new file has no others");
        }
        Ok(vec![id, entry.0])
    }

    pub(crate) fn add_link(&mut self, subject: &Subject, name: &Name) -> Changed {
        let (id, entry) = (self.subject(subject)?, self.changeable_entry(name)?);
        self.path_of(entry)?;
        match self.inodes[&id].writable()?.is_directory() {
            true => return Err(InodeError::WrongKind),
            false if !self.is_linked(id) => return Err(InodeError::Stale),
            false if self.lookup(entry).is_some() => return Err(Error::Exists.into()),
            false if self.further_links(id) + 1 >= MAX_LINKS => {
                return Err(InodeError::TooManyLinks);
            }
            false => {}
        }
        self.check_room()?;
        self.check_quota(entry.0, self.amount_of(id))?;
        self.link(entry, id);
        self.protect_successor(entry, id);
        self.change_details(id).further_links += 1;
        Ok(vec![id, entry.0])
    }

    pub(crate) fn remove(&mut self, name: &Name, is_directory: bool, process: u32) -> Changed {
        let entry = self.changeable_entry(name)?;
        let id = self.lookup(entry).ok_or(Error::NotFound)?;
        self.check_removable(id, is_directory)?;
        self.remove_name(name, entry, id, Remover::Process(process));
        Ok(vec![id, entry.0])
    }

    pub(crate) fn move_name(&mut self, from: &Name, to: &Name, replace: bool) -> Changed {
        let (old, new) = (self.changeable_entry(from)?, self.changeable_entry(to)?);
        let id = self.lookup(old).ok_or(Error::NotFound)?;
        self.path_of(new)?;
        if self.ancestors(new.0).any(|above| above == id) {
            return Err(Error::IntoItself.into());
        }
        self.check_move(id, old.0, new)?;
        let mut changed = vec![id, old.0, new.0];
        match self.lookup(new) {
            Some(_) if !replace => return Err(Error::Exists.into()),
            // Two names of one file both stay.
            Some(other) if other == id => return Ok(changed),
            Some(other) => {
                self.check_removable(other, self.inodes[&id].is_directory())?;
                if self.is_private(Some(other)) {
                    self.keep_private(id);
                }
                self.remove_name(to, new, other, Remover::Replacement);
                changed.push(other);
            }
            None => {}
        }
        self.relink(old, new, id);
        self.change_details(id);
        Ok(changed)
    }

    fn check_removable(&self, id: InodeId, is_directory: bool) -> Result<(), Error> {
        match (is_directory, self.inodes[&id].is_directory()) {
            (true, false) => Err(Error::NotADirectory),
            (false, true) => Err(Error::IsADirectory),
            _ if self.children(id, "").next().is_some() => Err(Error::NotEmpty),
            _ => Ok(()),
        }
    }

    /// Removes the name of a file or of an empty directory.
    fn remove_name(&mut self, name: &Name, entry: EntryName<'_>, id: InodeId, remover: Remover) {
        self.vacate(entry, id);
        let is_from_mount = matches!(name, Name::In(..));
        if is_from_mount && self.has_objects {
            return self.remove_recorded(entry, id, remover);
        }
        // Older programs keep nothing of a mount's young or empty files.
        let is_temporary = is_from_mount && (self.is_young(id) || self.inodes[&id].size == 0);
        let path = if is_temporary { None } else { self.path_of(entry).ok() };
        self.change_details(id);
        self.delete_entry(entry, id, path);
    }
}
