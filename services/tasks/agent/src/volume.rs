//! Volumes: the folders `volumes/APP.INSTANCE`, which outlive tasks. The agent never removes one.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::process::{getegid, geteuid};
use synod_io::file::{create_dir_durably, sync_dir, write_durably};
use synod_io::random;
use synod_runtime::private;
use synod_tasks_core::own_user;
use tokio::time::sleep;

use crate::user::User;

const LOCK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum depth of a volume that changes its owner. Each level holds two descriptors.
const MAX_DEPTH: usize = 256;
/// Opens an entry of any type without reading it. Only Linux runs agents.
#[cfg(target_os = "linux")]
pub(crate) const PATH_ONLY: OFlags = OFlags::PATH;
#[cfg(not(target_os = "linux"))]
pub(crate) const PATH_ONLY: OFlags = OFlags::RDONLY;

pub(crate) fn folder(home: &Path) -> PathBuf {
    home.join("volumes")
}

/// The id by which the master knows the volumes of this agent. It is stored among them, so a folder
/// that is moved takes its instances along, and a disk that is not mounted gets none.
pub(crate) fn id(home: &Path) -> io::Result<String> {
    let path = folder(home).join("id");
    match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        stored => return stored.map(|id| id.trim().to_owned()),
    }
    let id = format!("{:012x}", random::u64() >> 16);
    create_dir_durably(&folder(home))?;
    write_durably(&path, id.as_bytes())?;
    Ok(id)
}

/// Returns the volume of the task `APP.INSTANCE.NUMBER`, after making it if it is the first. Blocks.
pub(crate) fn prepare(home: &Path, task: &str, owner: Option<&User>) -> io::Result<PathBuf> {
    let is_instance = |name: &&str| {
        !name.contains('/') && name.split_once('.').is_some_and(|(_, n)| n.parse::<u32>().is_ok())
    };
    let name = task.rsplit_once('.').map(|(name, _)| name).filter(is_instance);
    let name = name.ok_or_else(|| io::Error::other("the task is not of an app"))?;
    let path = folder(home).join(name);
    DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
    sync_dir(&folder(home))?;

    let volume = File::open(&path)?;
    // A volume that the operator has copied here has the mode of that copy.
    volume.set_permissions(Permissions::from_mode(0o700))?;
    let former = volume.metadata()?.uid();
    match owner {
        Some(user) => {
            private::allow_passage(&folder(home))?;
            if former != user.uid {
                hand_over(&volume, former, (user.uid, user.gid), 0)?;
            }
        }
        None if own_user::is_uid(former) => {
            hand_over(&volume, former, (geteuid().as_raw(), getegid().as_raw()), 0)?;
        }
        // A task of root may have given its volume to an account itself.
        None => {}
    }
    Ok(path)
}

/// Gives the files of the user `former` in `folder` to another user and group.
///
/// A process of the former user may still change the tree. Each entry is therefore opened without
/// following a link, and then checked and changed through its descriptor. The folder itself comes
/// last, so that the next task repeats an interrupted call.
fn hand_over(folder: &File, former: u32, to: (u32, u32), depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH {
        return Err(io::Error::other("its folders are nested too deeply"));
    }
    let through = |file: &File| PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    if folder.metadata()?.is_dir() {
        for entry in fs::read_dir(through(folder))? {
            let flags = PATH_ONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let entry = File::from(rustix::fs::open(entry?.path(), flags, Mode::empty())?);
            hand_over(&entry, former, to, depth + 1)?;
        }
    }
    // The path of a descriptor names the entry itself, also if that is a link.
    if folder.metadata()?.uid() == former {
        chown(through(folder), Some(to.0), Some(to.1))?;
    }
    Ok(())
}

/// Waits until no other task uses a volume. The lock ends when the result is dropped.
///
/// The master stops the old task first, but does not wait for one that it has given up.
pub(crate) async fn lock(path: &Path) -> io::Result<File> {
    // The lock is on a file beside the volume, because a program may lock its own data folder.
    // Another app could hold the lock of a file that it may read.
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    let lock = options.open(path.with_added_extension("lock"))?;
    loop {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(fs::TryLockError::WouldBlock) => sleep(LOCK_INTERVAL).await,
            Err(fs::TryLockError::Error(error)) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_that_was_copied_back_is_closed_to_others() {
        let home = tempfile::tempdir().unwrap();
        let volume = prepare(home.path(), "web.0.1", None).unwrap();
        fs::set_permissions(&volume, Permissions::from_mode(0o755)).unwrap();
        prepare(home.path(), "web.0.2", None).unwrap();
        assert_eq!(volume.metadata().unwrap().mode() & 0o777, 0o700);
    }

    #[test]
    fn only_the_task_of_an_instance_gets_a_volume() {
        let home = tempfile::tempdir().unwrap();
        assert!(prepare(home.path(), "web.0.7", None).unwrap().ends_with("volumes/web.0"));
        for task in ["...1", "id.1", "../web.0.1", "web.0.lock.1"] {
            assert!(prepare(home.path(), task, None).is_err(), "{task}");
        }
    }
}
