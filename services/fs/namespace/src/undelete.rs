//! Takes deletions back out of the trash: one tree, or a *run* of names that were removed one by one.
//!
//! From feature level 6 on, objects return by their keys, missing directories return with their owners
//! and modes, and the result names the deletions that could not return.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use crate::inode::{Kind, MAX_BLOCKED, NEWEST_DELETION};
use crate::objects::keys::displaced_name;
use crate::removals::Remover;
use crate::tree::{EntryName, ROOT};
use crate::{Access, Error, InodeId, Namespace, Path};

/// A longer pause between two deletions ends a run.
const RUN_GAP_MS: u64 = 10_000;

/// The newest directory in the trash for each path. A missing directory gets its owner and mode.
type Models = BTreeMap<Path, InodeId>;

/// The state of the restoring of one run.
struct Run<'a> {
    path: &'a Path,
    to: &'a Path,
    models: Models,
    /// The inodes that have returned so far.
    restored: BTreeSet<InodeId>,
}

/// The reason why a deletion stays in the trash.
enum Obstacle {
    /// A later version has returned, or the directory exists again. Nothing is missing.
    Superseded,
    /// Something else has the name, or that of a directory above it.
    Blocked,
}

impl From<Error> for Obstacle {
    fn from(_: Error) -> Self {
        Self::Blocked
    }
}

/// The path that `path` has after its ancestor `from` has become `to`.
fn moved(path: &Path, from: &Path, to: &Path) -> Result<Path, Error> {
    path.names().skip(from.names().count()).try_fold(to.clone(), |path, name| path.join(name))
}

impl Namespace {
    pub(crate) fn undelete(&mut self, path: &Path) -> Result<InodeId, Error> {
        Ok(self.restore_deleted(path, self.newest_deletion(path)?, path)?[0])
    }

    fn newest_deletion(&self, path: &Path) -> Result<u64, Error> {
        let newest = || self.trash.iter().rev();
        let whole = newest().find(|(_, trashed)| trashed.path == *path).map(|(number, _)| *number);
        // An interrupted `rm -rf` leaves the directory, and so do `rm dir/*` and S3 clients.
        let part = newest().find(|(number, trashed)| {
            trashed.path.starts_with(path) && self.removals.is_deliberate(**number)
        });
        let part = part.map(|(number, _)| *number);
        let chosen = match self.find(path) {
            Some(_) => part.or(whole),
            // A prefix leaves nothing in the trash, so `whole` may be much older than its keys.
            None if self.has_level_6 => whole.max(part),
            None => whole.or(part),
        };
        chosen.ok_or(Error::NotFound)
    }

    /// Moves the deletion with this path and number out of the trash. The deletion of one name, also
    /// below the path, brings its run along. Returns the inode at `to`, and then the blocked ones.
    pub(crate) fn restore_deleted(
        &mut self,
        path: &Path,
        number: u64,
        to: &Path,
    ) -> Result<Vec<InodeId>, Error> {
        let is_newest = self.has_level_6 && number == NEWEST_DELETION;
        let number = if is_newest { self.newest_deletion(path)? } else { number };
        if self.removals.records.contains_key(&number) && self.trash[&number].path.starts_with(path)
        {
            return self.restore_run(path, number, to);
        }
        let trashed = self.trash.get(&number).filter(|trashed| trashed.path == *path);
        let root = trashed.ok_or(Error::NotFound)?.root;
        if self.resolve(to).is_ok() {
            return Err(Error::Exists);
        }
        let access = self.inodes[&root].access.clone();
        self.restore_parents(to)?;
        let entry = self.make_parents(to, &access.owner)?;
        self.take_trashed(number);
        self.link(entry, root);
        if self.has_level_6 && to != path {
            self.drop_settings_below(root);
        }
        Ok(vec![root])
    }

    /// The run of deletions at or below `path` that ends with `newest`, newest first.
    fn run_of(&self, path: &Path, newest: u64) -> Vec<u64> {
        let last = self.removals.records[&newest];
        let mut later_ms = self.trash[&newest].uptime_ms;
        let earlier = self.trash.range(..=newest).rev();
        let close = earlier.map_while(|(number, trashed)| {
            if later_ms - trashed.uptime_ms > RUN_GAP_MS {
                return None;
            }
            // A lock file that another program has just removed must not come back.
            let belongs = self.removals.records.get(number).is_some_and(|record| {
                record.remover != Remover::Replacement
                    && (!record.is_temporary || record.remover == last.remover)
                    && trashed.path.starts_with(path)
            });
            if belongs {
                later_ms = trashed.uptime_ms;
            }
            Some((belongs || *number == newest).then_some(*number))
        });
        close.flatten().collect()
    }

    /// Restores the run that ends with the deletion `newest`, with `to` in place of `path`. Names
    /// that are taken are left alone.
    fn restore_run(&mut self, path: &Path, newest: u64, to: &Path) -> Result<Vec<InodeId>, Error> {
        let last = self.trash[&newest].clone();
        let remover = self.removals.records[&newest].remover;
        // The key `t` may have been deleted together with the keys below `t/`.
        let is_one_file = last.path == *path
            && !self.inodes[&last.root].is_directory()
            && !(self.has_level_6 && remover == Remover::Object);
        let numbers = if is_one_file { Vec::from([newest]) } else { self.run_of(path, newest) };
        let since_ms = numbers.last().map_or(0, |oldest| self.trash[oldest].uptime_ms);
        let mut run = Run { path, to, models: Models::new(), restored: BTreeSet::new() };
        if self.has_level_6 {
            run.models = self.models(path, to);
        } else if self.find(to).is_none() {
            self.restore_parents(to)?;
        }

        // A directory was removed after its entries, so it comes back before them.
        let (mut times, mut blocked) = (BTreeMap::new(), Vec::new());
        for number in numbers {
            let trashed = self.trash[&number].clone();
            let record = self.removals.records[&number];
            match self.restore_name(&mut run, &trashed.path, trashed.root, record.remover) {
                Ok(target) => {
                    self.take_trashed(number);
                    times.insert(target.parent(), record.parent_modified_ms);
                }
                Err(Obstacle::Blocked) => blocked.push(trashed.root),
                Err(Obstacle::Superseded) => {}
            }
        }
        if times.is_empty() {
            return Err(Error::Exists);
        }

        for link in self.removals.links.clone().range(..newest).rev().map(|(_, link)| link) {
            if link.uptime_ms + RUN_GAP_MS < since_ms || is_one_file {
                break;
            }
            let is_due = link.remover == remover && link.path.starts_with(path);
            let has_name = self.directories_of(link.file).next().is_some();
            if !is_due || !has_name {
                continue;
            }
            match self.restore_name(&mut run, &link.path, link.file, remover) {
                Ok(_) => self.change_details(link.file).further_links += 1,
                Err(Obstacle::Blocked) => blocked.push(link.file),
                Err(Obstacle::Superseded) => {}
            }
        }

        // The oldest removal in each directory knows its time before the run.
        for (directory, modified_ms) in times.into_iter().filter(|(at, _)| at.starts_with(to)) {
            let id = self.resolve(&directory)?;
            self.inodes[&id].modified_ms = modified_ms;
        }
        blocked.truncate(if self.has_level_6 { MAX_BLOCKED } else { 0 });
        blocked.insert(0, self.resolve(to)?);
        Ok(blocked)
    }

    /// Links one inode of a run, and returns its new path.
    fn restore_name(
        &mut self,
        run: &mut Run<'_>,
        deleted: &Path,
        id: InodeId,
        remover: Remover,
    ) -> Result<Path, Obstacle> {
        let target = moved(deleted, run.path, run.to)?;
        let access = self.inodes[&id].access.clone();
        if !self.has_level_6 {
            self.find(&target).map_or(Ok(()), |_| Err(Error::Exists))?;
            let entry = self.make_parents(&target, &access.owner)?;
            self.link(entry, id);
            return Ok(target);
        }

        // Among objects, a file and a directory can share a name. At another path, only the run's
        // own inodes do so: the user's files there are not to be renamed.
        let is_object = remover == Remover::Object;
        let shares = |other| is_object && (run.to == run.path || run.restored.contains(&other));
        let prefix_owner = is_object.then_some(access.owner.as_str());
        self.check_room()?;
        let (parent, made) = self.restore_way(&target, &run.models, prefix_owner, &shares)?;
        let name = target.name().ok_or(Error::IsRoot)?;

        let is_directory = self.inodes[&id].is_directory();
        let displaced = displaced_name(name).filter(|_| is_object && !is_directory);
        let obstacle = |other| match other == id || run.restored.contains(&other) {
            true => Obstacle::Superseded,
            false => Obstacle::Blocked,
        };
        if let Some(other) = displaced.as_ref().and_then(|name| self.lookup((parent, name))) {
            return Err(obstacle(other));
        }
        let name = match self.lookup((parent, name)) {
            None => name,
            Some(other) => match (is_directory, self.inodes[&other].is_directory()) {
                (true, true) => return Err(Obstacle::Superseded),
                (false, true) if shares(other) => displaced.as_deref().ok_or(Obstacle::Blocked)?,
                (true, false) if shares(other) => self.displace((parent, name)).map(|()| name)?,
                _ => return Err(obstacle(other)),
            },
        };

        self.link((parent, name), id);
        run.restored.extend(made.into_iter().chain([id]));
        if run.to != run.path {
            self.drop_settings_below(id);
        }
        Ok(target)
    }

    /// Gives a file its escaped name, so that a directory can have the plain one.
    fn displace(&mut self, entry: EntryName<'_>) -> Result<(), Error> {
        let file = self.lookup(entry).filter(|id| self.kind(*id) == Kind::File);
        let escaped = displaced_name(entry.1).filter(|name| self.lookup((entry.0, name)).is_none());
        let (file, escaped) = file.zip(escaped).ok_or(Error::NotADirectory)?;
        self.unlink(entry);
        self.attach((entry.0, &escaped), file);
        Ok(())
    }

    /// The directories in the trash that are above the new place of a run, or part of its tree.
    fn models(&self, path: &Path, to: &Path) -> Models {
        let directories = self.trash.values().filter(|old| self.inodes[&old.root].is_directory());
        let placed = directories.filter_map(|old| match old.path.starts_with(path) {
            true => Some((moved(&old.path, path, to).ok()?, old.root)),
            false => to.starts_with(&old.path).then(|| (old.path.clone(), old.root)),
        });
        placed.collect()
    }

    /// Makes the missing directories above `path`. One that is in the trash gives its owner and mode.
    fn restore_parents(&mut self, path: &Path) -> Result<(), Error> {
        if !self.has_objects || self.find(&path.parent()).is_some() {
            return Ok(());
        }
        self.restore_way(path, &self.models(path, path), None, &|_| false).map(drop)
    }

    /// Like `restore_parents`. With a `prefix_owner`, a directory without a model is a prefix. A
    /// file in the way is displaced if `shares` allows that. Returns the parent, and the new directories.
    fn restore_way(
        &mut self,
        path: &Path,
        models: &Models,
        prefix_owner: Option<&str>,
        shares: &dyn Fn(InodeId) -> bool,
    ) -> Result<(InodeId, Vec<InodeId>), Error> {
        let (mut at, mut directory) = (Path::root(), ROOT);
        let (mut model, mut made) = (None, Vec::new());
        for name in path.parent().names() {
            at = at.join(name)?;
            model = models.get(&at).copied().or_else(|| self.lookup((model?, name)));
            let found = self.lookup((directory, name));
            if let Some(child) = found.filter(|id| self.inodes[id].is_directory() || !shares(*id)) {
                directory = child;
                continue;
            }

            let entry = (self.changeable(directory)?, name);
            found.map(|_| self.displace(entry)).transpose()?;
            let original = model.filter(|id| self.inodes[id].is_directory());
            directory = match (original, prefix_owner) {
                (None, Some(owner)) => self.add_prefix(entry, owner),
                (original, _) => {
                    // Without an original, the nearest directory's protection is the safe choice.
                    let like = original.unwrap_or(directory);
                    let id = self.add(entry, None, Access::clone(&self.inodes[&like].access));
                    self.copy_owners(like, id);
                    id
                }
            };
            made.push(directory);
        }
        Ok((self.changeable(directory)?, made))
    }
}
