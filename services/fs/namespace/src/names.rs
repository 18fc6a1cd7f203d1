//! Makes, links, removes and renames inodes by the rules of POSIX. Each operation checks all that
//! can fail before it touches anything, and returns the inodes that it has changed.

use alloc::vec;
use alloc::vec::Vec;

use crate::features::Feature;
use crate::inode::{InodeError, Kind, Make, Name, Subject};
use crate::objects::successors;
use crate::quotas::Amount;
use crate::tables::{EntryName, Remover};
use crate::{Access, Error, InodeId, Namespace};

const MAX_LINKS: u32 = 65_000;
const MAX_TARGET_BYTES: usize = 4_095;

type Changed = Result<Vec<InodeId>, InodeError>;

impl Namespace {
    pub(crate) fn make(&mut self, make: Make) -> Changed {
        let Make { name, kind, layout, update, replace, lock, id, numbers } = make;
        let entry = self.tree.changeable_entry(&name)?;
        self.tree.path_of(entry)?;
        self.tree.check_room()?;
        let layout = (kind != Kind::Directory).then(|| layout.check()).transpose()?;
        update.check(&kind, layout)?;
        lock.as_ref()
            .map(|lock| self.locks.check(lock, self.mounts.contains(lock.session)))
            .transpose()?;
        if matches!(&kind, Kind::Symlink(target) if !(1..=MAX_TARGET_BYTES).contains(&target.len()))
        {
            return Err(InodeError::TooLarge);
        }
        let is_unusable = |id: InodeId| {
            !(1..=self.context.last_number()).contains(&id.0)
                || self.tree.contains(id)
                || self.reservations.is_reserved(id)
        };
        if id.is_some_and(is_unusable) {
            return Err(Error::Malformed.into());
        }
        let replaced = self.tree.lookup(entry);
        match replaced {
            Some(_) if !replace => return Err(Error::Exists.into()),
            Some(old) if self.tree[old].is_directory() => return Err(Error::IsADirectory.into()),
            Some(old) if self.locks.is_uploading(old) => return Err(InodeError::Locked),
            Some(_) | None => {}
        }
        if let (Some(layout), Some(contents)) = (layout, &update.contents) {
            self.check_contents(layout, contents)?;
        }
        let contents_bytes = update.contents.as_ref().map_or(0, |contents| contents.len() as u64);
        let added = Amount { bytes: update.size.unwrap_or(contents_bytes), files: 1 };
        let freed = replaced.map_or(Amount::default(), |old| self.tree.amount_of(old));
        self.limits().check_quota(entry.0, added.without(freed))?;

        if let Some(old) = replaced {
            self.remove_name(&name, entry, old, Remover::Replacement);
        }
        let id = id.unwrap_or_else(|| InodeId(self.context.next_number()));
        self.context.skip_numbers(numbers);
        self.tree.add_as(
            id,
            entry,
            layout,
            Access::new("synod", layout.map_or(0o755, |_| 0o644)),
            &self.context,
        );
        self.tree.set_kind(id, kind, &self.context);
        self.apply_update(id, update);
        successors::protect_new(&self.vacated, &mut self.tree, entry, id, &self.context);
        if let Some(lock) = lock {
            let locked = self.locks.lock(id, lock, self.context.uptime_ms());
            locked.expect("the lock was checked, and a new file has no others");
        }
        Ok(vec![id, entry.0])
    }

    pub(crate) fn add_link(&mut self, subject: &Subject, name: &Name) -> Changed {
        let (id, entry) = (self.tree.subject(subject)?, self.tree.changeable_entry(name)?);
        self.tree.path_of(entry)?;
        if self.tree[id].writable()?.is_directory() {
            return Err(InodeError::WrongKind);
        }
        if !self.is_linked(id) {
            return Err(InodeError::Stale);
        }
        if self.tree.lookup(entry).is_some() {
            return Err(Error::Exists.into());
        }
        if self.tree.further_links(id) + 1 >= MAX_LINKS {
            return Err(InodeError::TooManyLinks);
        }
        self.tree.check_room()?;
        self.limits().check_quota(entry.0, self.tree.amount_of(id))?;
        self.tree.link(entry, id, &self.context);
        successors::protect_successor(&self.vacated, &mut self.tree, entry, id, &self.context);
        self.tree.count_link(id, &self.context);
        Ok(vec![id, entry.0])
    }

    pub(crate) fn remove(&mut self, name: &Name, is_directory: bool, process: u32) -> Changed {
        let entry = self.tree.changeable_entry(name)?;
        let id = self.tree.lookup(entry).ok_or(Error::NotFound)?;
        self.check_removable(id, is_directory)?;
        self.remove_name(name, entry, id, Remover::Process(process));
        Ok(vec![id, entry.0])
    }

    pub(crate) fn move_name(&mut self, from: &Name, to: &Name, replace: bool) -> Changed {
        let (old, new) = (self.tree.changeable_entry(from)?, self.tree.changeable_entry(to)?);
        let id = self.tree.lookup(old).ok_or(Error::NotFound)?;
        self.tree.path_of(new)?;
        if self.tree.is_within(new.0, id) {
            return Err(Error::IntoItself.into());
        }
        self.limits().check_move(id, old.0, new)?;
        let mut changed = vec![id, old.0, new.0];
        match self.tree.lookup(new) {
            Some(_) if !replace => return Err(Error::Exists.into()),
            // Two names of one file both stay.
            Some(other) if other == id => return Ok(changed),
            Some(other) => {
                self.check_removable(other, self.tree[id].is_directory())?;
                if self.tree.is_private(other, &self.context) {
                    self.tree.keep_private(id, &self.context);
                }
                self.remove_name(to, new, other, Remover::Replacement);
                changed.push(other);
            }
            None => {}
        }
        self.relink(old, new, id);
        self.tree.set_changed(id, self.context.now_ms());
        Ok(changed)
    }

    /// Moves a name, after a change by path or an operation has checked that.
    pub(crate) fn relink(&mut self, old: EntryName<'_>, new: EntryName<'_>, id: InodeId) {
        self.tree.relink(old, new, id, &self.context);
        successors::vacate(&mut self.vacated, &self.tree, old, id, &self.context);
        successors::protect_renamed(&self.vacated, &mut self.tree, new, id, &self.context);

        // A bucket that leaves its place is no longer the bucket for which its settings were chosen.
        if self.context.has(Feature::Inheritance) && old.0 != new.0 && self.tree[id].is_directory()
        {
            self.tree.drop_settings(id, &self.context);
            // No client could complete or abort its uploads, and no rule would expire them.
            self.end_uploads_of(id);
        }
    }

    fn check_removable(&self, id: InodeId, is_directory: bool) -> Result<(), Error> {
        match (is_directory, self.tree[id].is_directory()) {
            (true, false) => Err(Error::NotADirectory),
            (false, true) => Err(Error::IsADirectory),
            _ if self.tree.has_children(id) => Err(Error::NotEmpty),
            _ => Ok(()),
        }
    }

    /// Removes the name of a file or of an empty directory.
    fn remove_name(&mut self, name: &Name, entry: EntryName<'_>, id: InodeId, remover: Remover) {
        successors::vacate(&mut self.vacated, &self.tree, entry, id, &self.context);
        let is_from_mount = matches!(name, Name::In(..));
        if is_from_mount && self.context.has(Feature::Removals) {
            return self.remove_recorded(entry, id, remover);
        }
        // Older programs keep nothing of a mount's young or empty files.
        let is_temporary = is_from_mount && (self.is_young(id) || self.tree[id].size == 0);
        let path = if is_temporary { None } else { self.tree.path_of(entry).ok() };
        self.tree.set_changed(id, self.context.now_ms());
        self.delete_entry(entry, id, path);
    }
}
