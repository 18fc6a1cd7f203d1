//! Sandboxes: how large they are, what their logs say, and when they go. Every call here may take long.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use synod_tasks::ContainerId;
use synod_tasks_client::link::{Piece, Read};

/// The sandbox of a container that has ended stays so long, if it is among so many.
const KEPT: (Duration, usize) = (Duration::from_secs(86_400), 500);
const PIECE_BYTES: u64 = 256 << 10;

pub(crate) fn path(home: &Path, id: ContainerId) -> PathBuf {
    home.join("sandboxes").join(id.to_string())
}

/// Where the process of a container is noted. It goes with the sandbox, long after the journal has the end.
pub(crate) fn pid_file(home: &Path, id: ContainerId) -> PathBuf {
    home.join("pids").join(id.to_string())
}

/// The size of the disk, and what is free of it, in bytes.
pub(crate) fn room(home: &Path) -> io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(home)?;
    Ok((disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize))
}

/// Whether what is below `path` takes more than `max_bytes`. Links are not followed.
pub(crate) fn exceeds(path: &Path, max_bytes: u64) -> bool {
    let (mut folders, mut bytes) = (vec![path.to_owned()], 0);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            bytes += 512 * metadata.blocks();
            if bytes > max_bytes {
                return true;
            }
            folders.extend(metadata.is_dir().then(|| entry.path()));
        }
    }
    false
}

pub(crate) fn read(home: &Path, Read { container, is_stderr, offset }: Read) -> io::Result<Piece> {
    let log = path(home, container).join(if is_stderr { "stderr" } else { "stdout" });
    // The task may have put anything in its place.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(log, flags, Mode::empty())?);
    let length = file.metadata()?.len();
    let from = u64::try_from(offset)
        .map_or_else(|_| length.saturating_add_signed(offset), |it| it.min(length));
    let mut bytes = vec![0; PIECE_BYTES.min(length - from) as usize];
    let count = file.read_at(&mut bytes, from)?;
    bytes.truncate(count);
    Ok(Piece { next: from + count as u64, bytes })
}

/// Notes that a container has ended: its sandbox is kept from now on.
pub(crate) fn retire(home: &Path, id: ContainerId) {
    // One that was never made needs no keeping.
    File::open(path(home, id)).and_then(|it| it.set_modified(std::time::SystemTime::now())).ok();
}

/// The containers that have a sandbox.
pub(crate) fn list(home: &Path) -> Vec<ContainerId> {
    let entries = fs::read_dir(home.join("sandboxes")).into_iter().flatten().flatten();
    entries
        .filter_map(|it| u64::from_str_radix(it.file_name().to_str()?, 16).ok().map(ContainerId))
        .collect()
}

/// Removes those of `ended` that need not be kept, the oldest first; and more while less than `reserve_bytes` is free.
pub(crate) fn collect(home: &Path, ended: &[ContainerId], reserve_bytes: u64) {
    let age = |id| fs::metadata(path(home, id)).ok()?.modified().ok()?.elapsed().ok();
    let mut ended: Vec<_> = ended.iter().map(|id| (age(*id).unwrap_or_default(), *id)).collect();
    ended.sort_unstable();
    while let Some((age, id)) = ended.pop() {
        if age < KEPT.0
            && ended.len() < KEPT.1
            && room(home).is_ok_and(|(_, free)| free >= reserve_bytes)
        {
            return;
        }
        unlock(path(home, id));
        if let Err(error) = fs::remove_dir_all(path(home, id)) {
            tracing::debug!(%error, %id, "a sandbox cannot be removed");
        }
        fs::remove_file(pid_file(home, id)).ok();
    }
}

/// A task may leave folders that nobody may write. Links are not followed.
fn unlock(sandbox: PathBuf) {
    let mut folders = vec![sandbox];
    while let Some(folder) = folders.pop() {
        if fs::symlink_metadata(&folder).is_ok_and(|it| it.is_dir()) {
            fs::set_permissions(&folder, fs::Permissions::from_mode(0o700)).ok();
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            folders.extend(
                entries.filter(|it| it.file_type().is_ok_and(|it| it.is_dir())).map(|it| it.path()),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_that_nobody_may_write_are_unlocked_and_none_behind_a_link() {
        let home = tempfile::tempdir().unwrap();
        let [sandbox, inner, other] = ["box", "box/cache", "other"].map(|it| home.path().join(it));
        for folder in [&inner, &other] {
            fs::create_dir_all(folder).unwrap();
            fs::set_permissions(folder, fs::Permissions::from_mode(0o555)).unwrap();
        }
        std::os::unix::fs::symlink(&other, sandbox.join("link")).unwrap();
        unlock(sandbox);
        assert_eq!(
            [inner, other].map(|it| fs::metadata(it).unwrap().mode() & 0o777),
            [0o700, 0o555]
        );
    }
}
