//! Measuring and removing sandboxes. Every function here may block for a long time.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_io::clock;
use synod_runtime::DiskReserve;
use synod_tasks_core::ContainerId;

use crate::fetch::inventory;
use crate::{logs, record};

/// Maximum age and number of the retained sandboxes of ended containers.
const KEPT: (Duration, usize) = (Duration::from_secs(86_400), 500);
/// The end of each log that a running container keeps while the disk is full.
const FULL_DISK_LOG_BYTES: u64 = 1 << 20;

pub(crate) fn path(home: &Path, id: ContainerId) -> PathBuf {
    home.join("sandboxes").join(id.to_string())
}

/// The container whose sandbox has this name.
pub(crate) fn id(name: &OsStr) -> Option<ContainerId> {
    u64::from_str_radix(name.to_str()?, 16).ok().map(ContainerId)
}

/// The size of the disk, in bytes.
pub(crate) fn disk_size(home: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(home)?;
    Ok(disk.f_blocks * disk.f_frsize)
}

/// The disk space of a sandbox without its logs. Counting stops above `max_bytes`. Links are not followed.
pub(crate) fn size_of_files(sandbox: &Path, max_bytes: u64) -> u64 {
    let (mut folders, mut bytes) = (vec![sandbox.to_owned()], 0);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if folder != sandbox || !logs::FILES.iter().any(|name| entry.file_name() == *name) {
                bytes += 512 * metadata.blocks();
            }
            if bytes > max_bytes {
                return bytes;
            }
            folders.extend(metadata.is_dir().then(|| entry.path()));
        }
    }
    bytes
}

/// Trims the logs if the sandbox is larger than `max_bytes` or the disk is full. Returns whether the other files fit.
pub(crate) fn fit(sandbox: &Path, max_bytes: u64, is_disk_full: bool) -> bool {
    let Some(room) = max_bytes.checked_sub(size_of_files(sandbox, max_bytes)) else { return false };
    if is_disk_full {
        logs::trim(sandbox, FULL_DISK_LOG_BYTES.min(room / 2));
    } else if logs::size(sandbox) > room {
        logs::trim(sandbox, room / 2);
    }
    true
}

/// Marks a container as ended, which starts the retention period of its sandbox.
pub(crate) fn retire(home: &Path, id: ContainerId) {
    let now = std::time::UNIX_EPOCH + Duration::from_millis(clock::stamp_ms());
    // The sandbox may never have been created.
    File::open(path(home, id)).and_then(|dir| dir.set_modified(now)).ok();
}

pub(crate) fn list(home: &Path) -> Vec<ContainerId> {
    let entries = fs::read_dir(home.join("sandboxes")).into_iter().flatten().flatten();
    entries.filter_map(|entry| id(&entry.file_name())).collect()
}

/// Deletes the fetched files of `ended`. Removes the sandboxes among them that need not be kept, the
/// oldest first; and more while the reserve leaves no room.
pub(crate) fn collect(home: &Path, ended: &[ContainerId], reserve: &DiskReserve) {
    for id in ended {
        inventory::delete_listed(home, *id);
    }

    let history = clock::History::now();
    let age = |id| {
        let ended = clock::since_epoch(fs::metadata(path(home, id)).ok()?.modified().ok()?);
        Some(Duration::from_millis(history.age_ms(ended.as_millis() as u64)))
    };
    let mut ended: Vec<_> = ended.iter().map(|id| (age(*id).unwrap_or_default(), *id)).collect();
    ended.sort_unstable();
    while let Some((age, id)) = ended.pop() {
        if age < KEPT.0 && ended.len() < KEPT.1 && reserve.check(home, 0).is_ok() {
            return;
        }
        // Root needs no permissions, and must not change modes in another user's directory.
        if !rustix::process::geteuid().is_root() {
            unlock(path(home, id));
        }
        if let Err(error) = fs::remove_dir_all(path(home, id)) {
            tracing::debug!(%error, %id, "a sandbox cannot be removed");
        }
        record::remove(home, id);
    }
}

/// Makes all folders writable, because a task may leave read-only ones. Links are not followed.
fn unlock(sandbox: PathBuf) {
    let mut folders = vec![sandbox];
    while let Some(folder) = folders.pop() {
        if fs::symlink_metadata(&folder).is_ok_and(|metadata| metadata.is_dir()) {
            fs::set_permissions(&folder, fs::Permissions::from_mode(0o700)).ok();
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            folders.extend(
                entries
                    .filter(|metadata| metadata.file_type().is_ok_and(|metadata| metadata.is_dir()))
                    .map(|metadata| metadata.path()),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_runtime::FreeSpace;
    use synod_tasks_client::link::Read;

    use super::*;
    use synod_sandbox::process::Process;

    const MIB: usize = 1 << 20;

    fn sandbox_with_log(home: &Path, id: u64, log_bytes: usize) -> PathBuf {
        let sandbox = path(home, ContainerId(id));
        fs::create_dir_all(&sandbox).unwrap();
        fs::write(sandbox.join("stdout"), vec![b'x'; log_bytes]).unwrap();
        sandbox
    }

    #[test]
    fn logs_are_trimmed_to_fit_and_only_other_files_exceed_the_limit() {
        let home = tempfile::tempdir().unwrap();
        let (sandbox, limit) = (sandbox_with_log(home.path(), 1, 8 * MIB), 6 * MIB as u64);
        assert!(fit(&sandbox, 2 * limit, false) && logs::size(&sandbox) >= 8 * MIB as u64);
        assert!(fit(&sandbox, limit, false) && logs::size(&sandbox) < limit);
        let read = Read { container: ContainerId(1), is_stderr: false, offset: 0 };
        let piece = logs::read(home.path(), read).unwrap();
        assert!(!piece.bytes.contains(&0), "the dropped part is skipped");
        assert!(fit(&sandbox, limit, true) && logs::size(&sandbox) < 2 * MIB as u64);
        fs::write(sandbox.join("data"), vec![1; 7 * MIB]).unwrap();
        assert!(!fit(&sandbox, limit, false));
    }

    #[test]
    fn ended_sandboxes_count_as_reclaimable_and_go_when_the_reserve_is_reached() {
        let dir = tempfile::tempdir().unwrap();
        let home = crate::supervisor::home(dir.path());
        let [running, ended] = [1, 2].map(|id| sandbox_with_log(&home, id, MIB));
        let this = Process::of(std::process::id() as i32).unwrap();
        fs::create_dir(home.join("pids")).unwrap();
        // An agent of the first release wrote only the process.
        fs::write(record::path(&home, ContainerId(1)), serde_json::to_vec(&this).unwrap()).unwrap();
        let usage = crate::disk_usage(dir.path());
        assert_eq!((usage.used_bytes >> 20, usage.reclaimable_bytes >> 20), (2, 1));
        for (free, is_kept) in [(1_001, true), (1_000, false)] {
            let reserve = DiskReserve::new(FreeSpace::of(move |_| Ok(free)), 1_000);
            collect(&home, &[ContainerId(2)], &reserve);
            assert_eq!((running.exists(), ended.exists()), (true, is_kept));
        }
    }

    #[test]
    fn folders_that_nobody_may_write_are_unlocked_and_none_behind_a_link() {
        let home = tempfile::tempdir().unwrap();
        let [sandbox, inner, other] =
            ["box", "box/cache", "other"].map(|name| home.path().join(name));
        for folder in [&inner, &other] {
            fs::create_dir_all(folder).unwrap();
            fs::set_permissions(folder, fs::Permissions::from_mode(0o555)).unwrap();
        }
        std::os::unix::fs::symlink(&other, sandbox.join("link")).unwrap();
        unlock(sandbox);
        assert_eq!(
            [inner, other].map(|path| fs::metadata(path).unwrap().mode() & 0o777),
            [0o700, 0o555]
        );
    }
}
