//! Folders of the host: read before the guest starts, and brought up to date when it has ended.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Component, Path, PathBuf};

use synod_io::file::{DEFAULT_MODE, Replacement};
use synod_vm::{Change, Folder, INODE_BYTES, Item};

use crate::error::cannot;
use crate::{Error, Result};

/// Reads everything below `root`, and subtracts its size from `room_bytes`. Symbolic links are
/// copied, not followed. Devices, sockets and pipes are skipped, as are names that are not UTF-8,
/// which WASI cannot represent.
pub fn read(root: &Path, name: &str, room_bytes: &mut u64) -> Result<Folder> {
    let mut folder = Folder { name: name.to_owned(), ..Folder::default() };
    let mut directories = vec![String::new()];
    while let Some(prefix) = directories.pop() {
        let directory = root.join(&prefix);
        for entry in fs::read_dir(&directory).map_err(cannot("read", &directory))? {
            let entry = entry.map_err(cannot("read", &directory))?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let (path, on_host) = (format!("{prefix}{name}"), entry.path());
            let failed = cannot("read", &on_host);
            let metadata = entry.metadata().map_err(&failed)?;
            let size = INODE_BYTES + if metadata.is_dir() { 0 } else { metadata.len() };
            *room_bytes = room_bytes.checked_sub(size).ok_or_else(|| {
                let root = root.display();
                Error::Usage(format!("{root} does not fit on the guest's disk; raise --disk-mib"))
            })?;
            let item = if metadata.is_dir() {
                directories.push(format!("{path}/"));
                Item::Directory
            } else if metadata.is_file() {
                Item::File(fs::read(&on_host).map_err(&failed)?.into())
            } else if let Some(target) =
                fs::read_link(&on_host).ok().as_deref().and_then(Path::to_str)
            {
                Item::Symlink(target.to_owned())
            } else {
                continue;
            };
            let seconds = u64::try_from(metadata.mtime()).unwrap_or(0);
            let modified_ns =
                seconds.saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec() as u64);
            folder.items.insert(path, (item, modified_ns));
        }
    }
    Ok(folder)
}

/// Applies changes below these roots. Writes as much as possible, and returns the first error. A
/// removed path may have been renamed, so it is removed only after all writes succeed, unless it is
/// in the way.
pub fn write(roots: &[PathBuf], changes: &[Change]) -> Result<()> {
    // Some file systems take `a` and `A` for one name, and Apple's the two ways to write an accent.
    let folded = |change: &Change| PathBuf::from(change.path.to_lowercase());
    let made = changes.iter().filter(|change| change.item.is_some());
    let made: BTreeSet<_> = made.map(|change| (change.folder, folded(change))).collect();
    let (first, last): (Vec<_>, Vec<_>) = changes.iter().partition(|change| {
        let is_made = |path: &Path| made.contains(&(change.folder, path.to_owned()));
        folded(change).ancestors().any(is_made)
            || cfg!(target_vendor = "apple") && !change.path.is_ascii()
    });
    let make = |changes: Vec<&Change>| {
        let results = changes.into_iter().filter_map(|change| {
            let root = roots.get(change.folder)?;
            Some(apply(root, change).map_err(cannot("write", &root.join(&change.path))))
        });
        results.fold(Ok(()), Result::and)
    };
    make(first).and_then(|()| make(last))
}

pub(crate) fn too_many_changes() -> Error {
    Error::File("the guest's folders were not written: with every hard link counted as a file, they exceed twice the size of its disk".into())
}

fn apply(root: &Path, Change { path, item, .. }: &Change) -> io::Result<()> {
    let mut target = root.to_owned();
    for part in Path::new(path).components() {
        // A link that the guest made, or found, must not lead a change out of the folder.
        if !matches!(part, Component::Normal(_)) || target != root && target.is_symlink() {
            return Err(io::Error::other("the path leads out of its folder"));
        }
        target.push(part);
    }
    let old = fs::symlink_metadata(&target).ok();
    match (old.map(|old| old.is_dir()), item) {
        (Some(true), Some(Item::Directory)) => return Ok(()),
        (Some(true), _) => fs::remove_dir(&target)?,
        (None, _) | (Some(false), Some(Item::File(_))) => {}
        (Some(false), _) => fs::remove_file(&target)?,
    }
    match item {
        None => Ok(()),
        Some(Item::Directory) => fs::create_dir(&target),
        Some(Item::File(bytes)) => replace(&target, bytes),
        Some(Item::Symlink(to)) => symlink(to, &target),
    }
}

/// Replaces a user's file durably, and keeps its permissions.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut replacement = Replacement::create_unique(path, DEFAULT_MODE)?;
    if let Some(old) = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_file) {
        replacement.file().set_permissions(old.permissions())?;
    }
    replacement.write_all(bytes)?;
    replacement.commit().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(path: &str, item: Item) -> Change {
        Change { folder: 0, path: path.into(), item: Some(item) }
    }

    #[test]
    fn no_change_leaves_its_folder_and_the_others_are_made() {
        let outer = tempfile::tempdir().unwrap();
        let (root, secret) = (outer.path().join("root"), outer.path().join("secret"));
        fs::create_dir(&root).unwrap();
        fs::write(&secret, "kept").unwrap();
        let file = || Item::File("new".into());
        let roots = [root.clone()];
        write(&roots, &[change("up", Item::Symlink("..".into()))]).unwrap();
        for path in ["up/secret", "../secret", secret.to_str().unwrap()] {
            let error = write(&roots, &[change(path, file()), change("fine", file())]).unwrap_err();
            assert!(error.to_string().contains("leads out"), "{error}");
        }
        write(&roots, &[change("link", Item::Symlink("../secret".into())), change("link", file())])
            .unwrap();
        assert_eq!(fs::read_to_string(secret).unwrap(), "kept");
        let folder = read(&root, "/", &mut (1 << 20)).unwrap();
        assert_eq!(folder.items.keys().collect::<Vec<_>>(), ["fine", "link", "up"]);
        assert_eq!(folder.items["link"].0, file());
        assert!(read(&root, "/", &mut 1_000).unwrap_err().to_string().contains("does not fit"));
    }

    #[test]
    fn a_file_keeps_its_old_name_until_the_new_one_is_written() {
        let root = tempfile::tempdir().unwrap();
        let (roots, old) = ([root.path().into()], root.path().join("old"));
        fs::write(&old, "kept").unwrap();
        let gone = Change { folder: 0, path: "old".into(), item: None };
        let rename = [gone, change("lacking/new", Item::File("kept".into()))];
        write(&roots, &rename).unwrap_err();
        assert_eq!(fs::read_to_string(&old).unwrap(), "kept");
        fs::create_dir(root.path().join("lacking")).unwrap();
        write(&roots, &rename).unwrap();
        assert!(!old.exists());
    }

    #[test]
    fn a_directory_makes_way_for_a_file_of_its_name() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b")).unwrap();
        let gone = Change { folder: 0, path: "a/b".into(), item: None };
        write(&[root.path().into()], &[gone, change("a", Item::File("new".into()))]).unwrap();
        assert_eq!(fs::read_to_string(root.path().join("a")).unwrap(), "new");
    }

    /// A guest cannot make one, but it can rename one that it found.
    #[test]
    fn a_link_to_an_absolute_path_is_kept() {
        let root = tempfile::tempdir().unwrap();
        write(&[root.path().into()], &[change("new", Item::Symlink("/far".into()))]).unwrap();
        assert_eq!(fs::read_link(root.path().join("new")).unwrap(), Path::new("/far"));
    }
}
