//! Takes deletions back out of the trash: one tree, or a *run* of names that were removed one by one.
//!
//! From feature level 6 on, objects return by their keys, missing directories return with their owners
//! and modes, and the result names the deletions that could not return.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use crate::features::Feature;
use crate::inode::{Kind, MAX_BLOCKED, NEWEST_DELETION};
use crate::objects::keys::displaced_name;
use crate::tables::{Context, EntryName, ROOT, RUN_GAP_MS, Remover, Trash, Tree};
use crate::{Access, Error, InodeId, Path};

/// Moves inodes from the trash to the tree. No other table changes.
pub(crate) struct Undelete<'a> {
    tree: &'a mut Tree,
    trash: &'a mut Trash,
    context: &'a mut Context,
}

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

impl<'a> Undelete<'a> {
    pub(crate) fn new(tree: &'a mut Tree, trash: &'a mut Trash, context: &'a mut Context) -> Self {
        Self { tree, trash, context }
    }

    /// Restores the newest deletion at a path.
    pub(crate) fn newest(&mut self, path: &Path) -> Result<InodeId, Error> {
        Ok(self.restore(path, self.newest_deletion(path)?, path)?[0])
    }

    fn newest_deletion(&self, path: &Path) -> Result<u64, Error> {
        self.trash.newest(path, self.tree.find(path).is_some(), self.context).ok_or(Error::NotFound)
    }

    /// Moves the deletion with this path and number out of the trash. The deletion of one name, also
    /// below the path, brings its run along. Returns the inode at `to`, and then the blocked ones.
    pub(crate) fn restore(
        &mut self,
        path: &Path,
        number: u64,
        to: &Path,
    ) -> Result<Vec<InodeId>, Error> {
        let is_newest = self.context.has(Feature::UndeleteByKey) && number == NEWEST_DELETION;
        let number = if is_newest { self.newest_deletion(path)? } else { number };
        if self.trash.record(number).is_some() && self.trash[number].path.starts_with(path) {
            return self.restore_run(path, number, to);
        }
        let trashed = self.trash.get(number).filter(|trashed| trashed.path == *path);
        let root = trashed.ok_or(Error::NotFound)?.root;
        if self.tree.resolve(to).is_ok() {
            return Err(Error::Exists);
        }
        let access = self.tree[root].access.clone();
        self.restore_parents(to)?;
        let entry = self.tree.make_parents(to, &access.owner, self.context)?;
        self.trash.take(number);
        self.tree.link(entry, root, self.context);
        if self.context.has(Feature::UndeleteByKey) && to != path {
            self.tree.drop_settings_below(root, self.context);
        }
        Ok(vec![root])
    }

    /// Restores the run that ends with the deletion `newest`, with `to` in place of `path`. Names
    /// that are taken are left alone.
    fn restore_run(&mut self, path: &Path, newest: u64, to: &Path) -> Result<Vec<InodeId>, Error> {
        let last = self.trash[newest].clone();
        let remover = self.trash.record(newest).expect("a run ends with a record").remover;
        // The key `t` may have been deleted together with the keys below `t/`.
        let is_one_file = last.path == *path
            && !self.tree[last.root].is_directory()
            && !(self.context.has(Feature::UndeleteByKey) && remover == Remover::Object);
        let numbers =
            if is_one_file { Vec::from([newest]) } else { self.trash.run_of(path, newest) };
        let since_ms = numbers.last().map_or(0, |oldest| self.trash[*oldest].uptime_ms);
        let mut run = Run { path, to, models: Models::new(), restored: BTreeSet::new() };
        if self.context.has(Feature::UndeleteByKey) {
            run.models = self.models(path, to);
        } else if self.tree.find(to).is_none() {
            self.restore_parents(to)?;
        }

        // A directory was removed after its entries, so it comes back before them.
        let (mut times, mut blocked) = (BTreeMap::new(), Vec::new());
        for number in numbers {
            let trashed = self.trash[number].clone();
            let record = self.trash.record(number).expect("a run consists of records");
            match self.restore_name(&mut run, &trashed.path, trashed.root, record.remover) {
                Ok(target) => {
                    self.trash.take(number);
                    times.insert(target.parent(), record.parent_modified_ms);
                }
                Err(Obstacle::Blocked) => blocked.push(trashed.root),
                Err(Obstacle::Superseded) => {}
            }
        }
        if times.is_empty() {
            return Err(Error::Exists);
        }

        // The loop reads a clone, which shares all tables, while it changes the tree.
        for (_, link) in self.trash.clone().links(..newest).rev() {
            if link.uptime_ms + RUN_GAP_MS < since_ms || is_one_file {
                break;
            }
            let is_due = link.remover == remover && link.path.starts_with(path);
            let has_name = self.tree.directories_of(link.file).next().is_some();
            if !is_due || !has_name {
                continue;
            }
            match self.restore_name(&mut run, &link.path, link.file, remover) {
                Ok(_) => self.tree.count_link(link.file, self.context),
                Err(Obstacle::Blocked) => blocked.push(link.file),
                Err(Obstacle::Superseded) => {}
            }
        }

        // The oldest removal in each directory knows its time before the run.
        for (directory, modified_ms) in times.into_iter().filter(|(at, _)| at.starts_with(to)) {
            let id = self.tree.resolve(&directory)?;
            self.tree.set_modified(id, modified_ms);
        }
        blocked.truncate(if self.context.has(Feature::UndeleteByKey) { MAX_BLOCKED } else { 0 });
        blocked.insert(0, self.tree.resolve(to)?);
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
        let access = self.tree[id].access.clone();
        if !self.context.has(Feature::UndeleteByKey) {
            if self.tree.find(&target).is_some() {
                return Err(Obstacle::Blocked);
            }
            let entry = self.tree.make_parents(&target, &access.owner, self.context)?;
            self.tree.link(entry, id, self.context);
            return Ok(target);
        }

        // Among objects, a file and a directory can share a name. At another path, only the run's
        // own inodes do so: the user's files there are not to be renamed.
        let is_object = remover == Remover::Object;
        let shares = |other| is_object && (run.to == run.path || run.restored.contains(&other));
        let prefix_owner = is_object.then_some(access.owner.as_str());
        self.tree.check_room()?;
        let (parent, made) = self.restore_way(&target, &run.models, prefix_owner, &shares)?;
        let name = target.name().ok_or(Error::IsRoot)?;

        let is_directory = self.tree[id].is_directory();
        let displaced = if is_object && !is_directory { displaced_name(name) } else { None };
        let obstacle = |other| {
            if other == id || run.restored.contains(&other) {
                Obstacle::Superseded
            } else {
                Obstacle::Blocked
            }
        };
        if let Some(other) = displaced.as_ref().and_then(|name| self.tree.lookup((parent, name))) {
            return Err(obstacle(other));
        }
        let name = match self.tree.lookup((parent, name)) {
            None => name,
            Some(other) => match (is_directory, self.tree[other].is_directory()) {
                (true, true) => return Err(Obstacle::Superseded),
                (false, true) if shares(other) => displaced.as_deref().ok_or(Obstacle::Blocked)?,
                (true, false) if shares(other) => self.displace((parent, name)).map(|()| name)?,
                _ => return Err(obstacle(other)),
            },
        };

        self.tree.link((parent, name), id, self.context);
        run.restored.extend(made.into_iter().chain([id]));
        if run.to != run.path {
            self.tree.drop_settings_below(id, self.context);
        }
        Ok(target)
    }

    /// Gives a file its escaped name, so that a directory can have the plain one.
    fn displace(&mut self, entry: EntryName<'_>) -> Result<(), Error> {
        let file = self.tree.lookup(entry).filter(|id| self.tree.kind(*id) == Kind::File);
        let escaped =
            displaced_name(entry.1).filter(|name| self.tree.lookup((entry.0, name)).is_none());
        let (file, escaped) = file.zip(escaped).ok_or(Error::NotADirectory)?;
        self.tree.unlink(entry, self.context);
        self.tree.attach((entry.0, &escaped), file, self.context);
        Ok(())
    }

    /// The directories in the trash that are above the new place of a run, or part of its tree.
    fn models(&self, path: &Path, to: &Path) -> Models {
        let directories = self
            .trash
            .iter()
            .map(|(_, trashed)| trashed)
            .filter(|old| self.tree[old.root].is_directory());
        let placed = directories.filter_map(|old| {
            if old.path.starts_with(path) {
                Some((moved(&old.path, path, to).ok()?, old.root))
            } else {
                to.starts_with(&old.path).then(|| (old.path.clone(), old.root))
            }
        });
        placed.collect()
    }

    /// Makes the missing directories above `path`. One that is in the trash gives its owner and mode.
    fn restore_parents(&mut self, path: &Path) -> Result<(), Error> {
        if !self.context.has(Feature::Removals) || self.tree.find(&path.parent()).is_some() {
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
            model = models.get(&at).copied().or_else(|| self.tree.lookup((model?, name)));
            let found = self.tree.lookup((directory, name));
            if let Some(child) = found.filter(|id| self.tree[*id].is_directory() || !shares(*id)) {
                directory = child;
                continue;
            }

            let entry = (self.tree.changeable(directory)?, name);
            found.map(|_| self.displace(entry)).transpose()?;
            let original = model.filter(|id| self.tree[*id].is_directory());
            directory = match (original, prefix_owner) {
                (None, Some(owner)) => self.tree.add_prefix(entry, owner, self.context),
                (original, _) => {
                    // Without an original, the nearest directory's protection is the safe choice.
                    let like = original.unwrap_or(directory);
                    let id = self.tree.add(
                        entry,
                        None,
                        Access::clone(&self.tree[like].access),
                        self.context,
                    );
                    self.tree.copy_owners(like, id, self.context);
                    id
                }
            };
            made.push(directory);
        }
        Ok((self.tree.changeable(directory)?, made))
    }
}
