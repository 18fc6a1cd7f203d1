//! The list of a sandbox's fetched files, by which they are deleted when its container has ended.
//!
//! The list is made before the first command starts. Whatever a task creates, changes or moves is
//! its result, and stays as long as the sandbox.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, openat, statat, unlinkat};
use serde::{Deserialize, Serialize};
use synod_tasks_core::ContainerId;

use crate::{logs, record, sandbox};

/// The longest tick of the clock from which Linux takes the times of files.
const TICK: Duration = Duration::from_millis(10);

/// A path in the sandbox, and the version of the file there. A folder has none.
#[derive(Serialize, Deserialize)]
struct Entry(PathBuf, Option<Version>);

/// The size of a file, and the seconds and nanoseconds of its last modification.
type Version = [i128; 3];

/// Lists all that is in a sandbox now, except the logs.
pub(crate) fn write(home: &Path, id: ContainerId) -> io::Result<()> {
    let sandbox = sandbox::path(home, id);
    let mut entries = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(sandbox.join(&folder))?.flatten() {
            let path = folder.join(entry.file_name());
            // JSON cannot hold a name that is not UTF-8, so such a file stays.
            if path.to_str().is_none_or(|path| logs::FILES.contains(&path)) {
                continue;
            }
            let file = entry.metadata()?;
            let version = [file.len().into(), file.mtime().into(), file.mtime_nsec().into()];
            folders.extend(file.is_dir().then(|| path.clone()));
            entries.push(Entry(path, (!file.is_dir()).then_some(version)));
        }
    }
    if entries.is_empty() {
        return Ok(());
    }

    // A change within the tick of the fetch would leave a file's time as it is.
    std::thread::sleep(TICK);
    fs::write(list_path(home, id), serde_json::to_vec(&entries)?)
}

/// Deletes the listed files that are unchanged, the folders that become empty, and the list.
pub(crate) fn delete_listed(home: &Path, id: ContainerId) {
    let Ok(list) = fs::read(list_path(home, id)) else { return };
    let entries: Vec<Entry> = serde_json::from_slice(&list).unwrap_or_default();
    let sandbox = sandbox::path(home, id);
    // A folder is listed before its contents.
    for entry in entries.iter().rev() {
        // The task may have removed the entry, or put a result into the folder.
        delete(&sandbox, entry).ok();
    }
    fs::remove_file(list_path(home, id)).ok();
}

fn list_path(home: &Path, id: ContainerId) -> PathBuf {
    record::path(home, id).with_extension(record::FETCHED)
}

fn delete(sandbox: &Path, Entry(path, version): &Entry) -> io::Result<()> {
    let mut names = path.iter();
    let name = names.next_back().unwrap_or_default();

    // The agent may be root, and the task's user may put a link in the place of any folder.
    let mut folder = open_folder(CWD, sandbox.as_os_str())?;
    for name in names {
        folder = open_folder(&folder, name)?;
    }

    let Some(version) = version else { return Ok(unlinkat(&folder, name, AtFlags::REMOVEDIR)?) };
    let file = statat(&folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let current: Version = [file.st_size.into(), file.st_mtime.into(), file.st_mtime_nsec.into()];
    if current == *version {
        unlinkat(&folder, name, AtFlags::empty())?;
    }
    Ok(())
}

fn open_folder(parent: impl std::os::fd::AsFd, name: &OsStr) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unchanged_files_are_deleted_and_none_behind_a_link() {
        let (home, id) = (tempfile::tempdir().unwrap(), ContainerId(1));
        let sandbox = sandbox::path(home.path(), id);
        let put = |name: &str, text: &str| {
            fs::create_dir_all(sandbox.join(name).parent().unwrap()).unwrap();
            fs::write(sandbox.join(name), text).unwrap();
        };
        fs::create_dir(home.path().join("pids")).unwrap();
        for name in ["stdout", "changed", "lib/deep/code", "data/input", "linked/file"] {
            put(name, "old");
        }
        write(home.path(), id).unwrap();

        put("changed", "new");
        put("data/result", "new");
        fs::rename(sandbox.join("linked"), home.path().join("outside")).unwrap();
        std::os::unix::fs::symlink(home.path().join("outside"), sandbox.join("linked")).unwrap();
        delete_listed(home.path(), id);

        for name in ["stdout", "changed", "data/result", "linked/file"] {
            assert!(sandbox.join(name).exists(), "{name}");
        }
        assert!(!sandbox.join("lib").exists() && !sandbox.join("data/input").exists());
    }
}
