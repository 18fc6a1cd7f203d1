//! Applies a guest's changes to the host's folders, durably.
//!
//! Every path is opened one component at a time with `O_NOFOLLOW`, so no symbolic link can lead a
//! change out of its folder, even one that appears meanwhile.
//!
//! A file that another program has changed is never overwritten or removed. It gets a new name.

use std::collections::BTreeSet;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, Timespec, Timestamps, futimens, mkdirat, openat, renameat,
    statat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use synod_io::file::DEFAULT_MODE;
use synod_vm_core::{Attributes, Change, Item, Patch, Update};

use super::modified_ns;
use super::versions::{Version, Versions};
use crate::Result;
use crate::error::cannot;

const FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK);
/// Maximum length of the part of a name that a kept file retains. A name has at most 255 bytes.
const KEPT_NAME_BYTES: usize = 230;

/// Applies changes below these roots. Writes as much as possible, and returns the first error.
///
/// All replaced files are written under temporary names before the first is renamed. A removed path
/// may have been renamed, so it is removed only after all writes succeed, unless it is in the way.
pub(crate) fn write(roots: &[PathBuf], changes: &[Change], versions: &mut Versions) -> Result<()> {
    let select = |is_selected: fn(&Update) -> bool| -> Vec<&Change> {
        changes.iter().filter(|change| is_selected(&change.update)).collect()
    };
    let directories = select(|update| *update == Update::Put(Item::Directory));
    let files = select(|update| matches!(update, Update::Put(Item::File(_) | Item::Symlink(_))));
    let (in_the_way, removals) = split_removals(changes);
    let mut batch = Batch { roots, versions, unsynced: BTreeSet::new(), result: Ok(()) };
    batch.each(&in_the_way, remove);
    batch.each(&directories, make_directory);
    let staged = batch.each(&files, stage);
    batch.each(&select(|update| matches!(update, Update::Patch(_))), patch);
    batch.each(&staged, commit);
    batch.sync_directories();
    if batch.result.is_ok() {
        batch.each(&removals, remove);
    }
    batch.each(&directories.into_iter().rev().collect::<Vec<_>>(), finish_directory);
    batch.sync_directories();
    batch.result
}

/// Whether each file to be patched is as the guest last wrote it, and can be changed in place.
pub(super) fn patches_apply(roots: &[PathBuf], changes: &[Change]) -> bool {
    changes.iter().all(|change| {
        let Update::Patch(patch) = &change.update else { return true };
        roots.get(change.folder).is_some_and(|root| open_base(root, &change.path, patch).is_ok())
    })
}

/// Splits the removals into those that must precede the writes, and the others.
fn split_removals(changes: &[Change]) -> (Vec<&Change>, Vec<&Change>) {
    // Some file systems take `a` and `A` for one name, and Apple's the two ways to write an accent.
    let folded = |change: &Change| PathBuf::from(change.path.to_lowercase());
    let made = changes.iter().filter(|change| change.attributes.is_new_name);
    let made: BTreeSet<_> = made.map(|change| (change.folder, folded(change))).collect();
    changes.iter().filter(|change| change.update == Update::Remove).partition(|change| {
        let is_made = |path: &Path| made.contains(&(change.folder, path.to_owned()));
        folded(change).ancestors().any(is_made)
            || cfg!(target_vendor = "apple") && !change.path.is_ascii()
    })
}

/// Whether a step has changed the entries of the path's directory.
enum Entries {
    Changed,
    Unchanged,
}

struct Batch<'a> {
    roots: &'a [PathBuf],
    versions: &'a mut Versions,
    /// The directories that must be synced, each with its root.
    unsynced: BTreeSet<(&'a Path, &'a str)>,
    result: Result<()>,
}

impl<'a> Batch<'a> {
    /// Runs a step for each change, and returns the changes for which it succeeded.
    fn each(
        &mut self,
        changes: &[&'a Change],
        step: fn(&Path, &Change, &mut Versions) -> io::Result<Entries>,
    ) -> Vec<&'a Change> {
        let mut succeeded = Vec::new();
        for &change in changes {
            let Some(root) = self.roots.get(change.folder) else { continue };
            match step(root, change, self.versions) {
                Ok(entries) => {
                    if matches!(entries, Entries::Changed) {
                        self.unsynced.insert((root, split(&change.path).0));
                    }
                    succeeded.push(change);
                }
                Err(error) => self.fail(&root.join(&change.path), error),
            }
        }
        succeeded
    }

    fn sync_directories(&mut self) {
        for (root, path) in std::mem::take(&mut self.unsynced) {
            let synced = open_directory(root, path, false).and_then(|opened| opened.sync_all());
            if let Some(error) = synced.err().filter(|error| !is_absent(error)) {
                self.fail(&root.join(path), error);
            }
        }
    }

    fn fail(&mut self, path: &Path, error: io::Error) {
        if self.result.is_ok() {
            self.result = Err(cannot("write", path)(error));
        }
    }
}

/// The directory and the name of a path.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn leads_out(kind: io::ErrorKind) -> io::Error {
    io::Error::new(kind, "the path leads out of its folder")
}

fn file_type(directory: &File, name: &str) -> Option<FileType> {
    let status = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
    Some(FileType::from_raw_mode(status.st_mode))
}

/// Opens a directory below `root`. With `create`, directories that the host has removed are made.
fn open_directory(root: &Path, path: &str, create: bool) -> io::Result<File> {
    let mut directory = File::open(root)?;
    for name in path.split_terminator('/') {
        let open = || openat(&directory, name, FLAGS | OFlags::DIRECTORY, Mode::empty());
        let opened = match open() {
            Err(Errno::NOENT) if create => {
                mkdirat(&directory, name, Mode::from_raw_mode(0o777))?;
                directory.sync_all()?;
                open()
            }
            Err(_) if file_type(&directory, name) == Some(FileType::Symlink) => {
                return Err(leads_out(io::ErrorKind::NotADirectory));
            }
            opened => opened,
        };
        directory = opened?.into();
    }
    Ok(directory)
}

/// Opens the directory that contains a path, and returns it with the path's last component.
fn open_parent<'a>(root: &Path, path: &'a str, create: bool) -> io::Result<(File, &'a str)> {
    if path.split('/').any(|name| matches!(name, "" | "." | "..")) {
        return Err(leads_out(io::ErrorKind::InvalidInput));
    }
    let (directory, name) = split(path);
    Ok((open_directory(root, directory, create)?, name))
}

fn timestamps(attributes: &Attributes) -> Timestamps {
    let time = |ns: u64| Timespec {
        tv_sec: (ns / 1_000_000_000) as i64,
        tv_nsec: (ns % 1_000_000_000) as _,
    };
    Timestamps {
        last_access: time(attributes.accessed_ns),
        last_modification: time(attributes.modified_ns),
    }
}

/// The version of a directory's entry. `None` if it is missing, or is a directory.
fn version_of(directory: &File, name: &str) -> io::Result<Option<Version>> {
    let status = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(None),
        status => status?,
    };
    #[allow(clippy::unnecessary_cast, reason = "the types of these fields differ between systems")]
    let version = Version {
        size_bytes: status.st_size as u64,
        modified_ns: super::nanoseconds(status.st_mtime as i64, status.st_mtime_nsec as u64),
    };
    Ok((FileType::from_raw_mode(status.st_mode) != FileType::Directory).then_some(version))
}

/// Renames the file at a change's path to `NAME.conflict-N`, if the guest has not seen its version.
/// Returns whether it did.
fn keep_if_changed(
    root: &Path,
    directory: &File,
    change: &Change,
    versions: &mut Versions,
) -> io::Result<bool> {
    let (parent, name) = split(&change.path);
    let found = version_of(directory, name)?;
    if found.is_none() || found == versions.get(change) {
        return Ok(false);
    }

    let end = (0..=name.len().min(KEPT_NAME_BYTES)).rfind(|end| name.is_char_boundary(*end));
    let stem = &name[..end.expect("a name starts at a boundary")];
    let mut names = (1_u64..).map(|number| format!("{stem}.conflict-{number}"));
    let free = names.find(|name| file_type(directory, name).is_none()).expect("a number is free");
    renameat(directory, name, directory, &free)?;
    versions.kept.push(root.join(parent).join(free));
    Ok(true)
}

fn remove(root: &Path, change: &Change, versions: &mut Versions) -> io::Result<Entries> {
    let removed = open_parent(root, &change.path, false).and_then(|(directory, name)| {
        if keep_if_changed(root, &directory, change, versions)? {
            return Ok(());
        }
        let is_directory = file_type(&directory, name) == Some(FileType::Directory);
        let flags = if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        Ok(unlinkat(&directory, name, flags)?)
    });
    if removed.as_ref().err().is_none_or(is_absent) {
        versions.set(change, None);
    }
    match removed {
        // A directory stays if the host has put files of its own into it.
        Err(error) if is_absent(&error) || error.kind() == io::ErrorKind::DirectoryNotEmpty => {
            Ok(Entries::Unchanged)
        }
        removed => removed.map(|()| Entries::Changed),
    }
}

fn make_directory(root: &Path, change: &Change, versions: &mut Versions) -> io::Result<Entries> {
    let Change { path, attributes, .. } = change;
    let (directory, name) = open_parent(root, path, true)?;
    match file_type(&directory, name) {
        Some(FileType::Directory) => return Ok(Entries::Unchanged),
        Some(_) if !attributes.is_new_name => return Ok(Entries::Unchanged),
        Some(_) => _ = remove(root, change, versions)?,
        None => {}
    }
    // A moved directory is private until it is filled and gets its own mode.
    let is_moved = attributes.is_new_name && attributes.mode.is_some();
    mkdirat(&directory, name, Mode::from_raw_mode(if is_moved { 0o700 } else { 0o777 }))?;
    Ok(Entries::Changed)
}

fn finish_directory(root: &Path, change: &Change, _: &mut Versions) -> io::Result<Entries> {
    let Change { path, attributes, .. } = change;
    let (parent, name) = open_parent(root, path, false)?;
    let directory = File::from(openat(&parent, name, FLAGS | OFlags::DIRECTORY, Mode::empty())?);
    if let Some(mode) = attributes.mode.filter(|_| attributes.is_new_name) {
        directory.set_permissions(Permissions::from_mode(mode))?;
    }
    // Only the owner may set times, but others may write into a shared directory.
    futimens(&directory, &timestamps(attributes)).ok();
    Ok(Entries::Unchanged)
}

/// The temporary name is the same at each attempt, so a retry removes what a crash has left.
fn temporary_name(name: &str) -> String {
    format!(".synod-{:016x}", synod_codec::hash(name.as_bytes()))
}

/// Writes a file or a symbolic link under its temporary name.
fn stage(root: &Path, change: &Change, _: &mut Versions) -> io::Result<Entries> {
    let Change { path, update, attributes, .. } = change;
    let (directory, name) = open_parent(root, path, true)?;
    let temporary = temporary_name(name);
    let discard = || unlinkat(&directory, &temporary, AtFlags::empty()).ok();
    discard();
    let write = || match update {
        Update::Put(Item::Symlink(target)) => {
            symlinkat(target, &directory, &temporary)?;
            let times = timestamps(attributes);
            Ok(utimensat(&directory, &temporary, &times, AtFlags::SYMLINK_NOFOLLOW)?)
        }
        Update::Put(Item::File(bytes)) => {
            let mode = choose_mode(&directory, name, attributes);
            let initial = Mode::from_raw_mode(mode.unwrap_or(DEFAULT_MODE) as _);
            let flags = FLAGS | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
            let mut file = File::from(openat(&directory, &temporary, flags, initial)?);
            file.write_all(bytes)?;
            mode.map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode)))?;
            futimens(&file, &timestamps(attributes))?;
            file.sync_all()
        }
        _ => unreachable!("only files and symbolic links are staged"),
    };
    write().inspect_err(|_| _ = discard()).map(|()| Entries::Unchanged)
}

/// A moved file brings its mode along. Any other keeps the mode that the host's file has now.
fn choose_mode(directory: &File, name: &str, attributes: &Attributes) -> Option<u32> {
    let old = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).ok();
    let old = old.filter(|old| FileType::from_raw_mode(old.st_mode) == FileType::RegularFile);
    #[allow(clippy::useless_conversion, reason = "a mode has 16 bits on macOS")]
    let old = old.map(|old| u32::from(old.st_mode) & 0o777);
    if attributes.is_new_name { attributes.mode.or(old) } else { old.or(attributes.mode) }
}

fn commit(root: &Path, change: &Change, versions: &mut Versions) -> io::Result<Entries> {
    let (directory, name) = open_parent(root, &change.path, false)?;
    let temporary = temporary_name(name);
    if file_type(&directory, name) == Some(FileType::Directory) {
        // If this fails, so does the rename.
        unlinkat(&directory, name, AtFlags::REMOVEDIR).ok();
    }
    let mut replace = || {
        // An earlier relay may have written this version, and ended before it could record that.
        let staged = version_of(&directory, &temporary)?;
        if version_of(&directory, name)? != staged {
            keep_if_changed(root, &directory, change, versions)?;
        }
        renameat(&directory, &temporary, &directory, name)?;
        versions.set(change, staged);
        Ok(Entries::Changed)
    };
    replace().inspect_err(|_| _ = unlinkat(&directory, &temporary, AtFlags::empty()))
}

/// Opens the file to which a patch applies. A file with a second hard link is refused, because
/// that link may be outside the folder.
fn open_base(root: &Path, path: &str, patch: &Patch) -> io::Result<File> {
    let (directory, name) = open_parent(root, path, false)?;
    let is_base = |found: Metadata| {
        (found.len(), modified_ns(&found)) == (patch.old_size_bytes, patch.old_modified_ns)
            && (found.nlink(), found.uid()) == (1, rustix::process::geteuid().as_raw())
    };
    if file_type(&directory, name) == Some(FileType::RegularFile) {
        let file = File::from(openat(&directory, name, FLAGS | OFlags::WRONLY, Mode::empty())?);
        if is_base(file.metadata()?) {
            return Ok(file);
        }
    }
    Err(io::Error::other("another program has changed the file"))
}

fn patch(root: &Path, change: &Change, versions: &mut Versions) -> io::Result<Entries> {
    let Change { path, update, attributes, .. } = change;
    let Update::Patch(patch) = update else { unreachable!("only patches are applied in place") };
    let file = open_base(root, path, patch)?;
    let write = || {
        if patch.kept_bytes < patch.old_size_bytes {
            file.set_len(patch.kept_bytes)?;
        }
        patch.ranges.iter().try_for_each(|(offset, bytes)| file.write_all_at(bytes, *offset))?;
        file.set_len(patch.size_bytes)?;
        futimens(&file, &timestamps(attributes)).map_err(io::Error::from)
    };
    let written = write();

    // A patch that has failed halfway is the guest's change too.
    let left = file.metadata()?;
    versions.set(change, Some(Version { size_bytes: left.len(), modified_ns: modified_ns(&left) }));
    written.and_then(|()| file.sync_all()).map(|()| Entries::Unchanged)
}

#[cfg(test)]
mod tests;
