//! The lock on a cluster's directory, held by the process that runs the cluster.

use std::fs::{File, TryLockError};
use std::io::{Read, Write};
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::error::{Error, Kind, Result};
use crate::layout::{cannot, node_dir};

/// The lock file. It holds the pid of the process that runs the cluster.
pub(crate) const LOCK_FILE: &str = "up.lock";
/// The word in the lock file that marks automatic restarts.
const RESTARTS: &str = "restarts";

/// The lock on a cluster's directory. No other process can run the cluster until it is dropped.
#[derive(Debug)]
pub struct DirLock(File);

/// Locks the directory and records this process in the lock file.
/// Fails if another process holds the lock, or the directory is not writable.
pub fn acquire(dir: &Path, restarts: bool) -> Result<DirLock> {
    let mut lock = try_lock_dir(dir)?;
    lock.write_holder(restarts).map_err(|error| cannot(dir, &error))?;
    Ok(lock)
}

/// Locks the directory, without recording this process.
pub(crate) fn try_lock_dir(dir: &Path) -> Result<DirLock> {
    let cannot = |error: std::io::Error| cannot(dir, &error);
    let path = dir.join(LOCK_FILE);
    let file = File::options().create(true).read(true).write(true).truncate(false).open(&path);
    let mut file = file.map_err(cannot)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::Error(error)) => return Err(cannot(error)),
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            file.read_to_string(&mut holder).map_err(cannot)?;
            let what = format!(
                "the cluster in {} is in use: `synod up` already runs it, pid {}; nothing was changed; stop \
                 that one first (`synod down`), or choose another directory with --dir",
                dir.display(),
                holder.split_whitespace().next().unwrap_or("unknown")
            );
            return Err(Error::new(Kind::Data, what));
        }
    }
    Ok(DirLock(file))
}

impl DirLock {
    /// Writes the pid and the restart flag. The text has a fixed length and overwrites the old one,
    /// so it works on a full disk.
    pub(crate) fn write_holder(&mut self, restarts: bool) -> std::io::Result<()> {
        let text = if restarts { RESTARTS } else { "" };
        let text = format!("{:<10}\n{text:<10}\n", std::process::id());
        self.0.write_all(text.as_bytes())?;
        self.0.set_len(text.len() as u64)
    }
}

/// The `synod up` that runs a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder {
    pub pid: Pid,
    pub restarts: bool,
}

/// The `synod up` that runs the cluster in `dir`, if any.
pub fn holder(dir: &Path) -> Option<Holder> {
    holder_of(&dir.join(LOCK_FILE))
}

/// The process that uses the data of a node of the cluster in `dir`, whoever has started it.
pub fn node_process(dir: &Path, node: u64) -> Option<Pid> {
    holder_of(&node_dir(dir, node).join("lock")).map(|holder| holder.pid)
}

fn holder_of(lock_file: &Path) -> Option<Holder> {
    let mut file = File::open(lock_file).ok()?;
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    let mut text = text.split_whitespace();
    let pid = text.next()?.parse().ok().and_then(Pid::from_raw)?;
    // Try the lock only if that pid is alive, so that the probe cannot block a new `synod up`.
    let is_held = test_kill_process(pid) != Err(Errno::SRCH)
        && matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    is_held.then(|| Holder { pid, restarts: text.next() == Some(RESTARTS) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_and_names_its_holder() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(holder(dir.path()), None);
        let first = acquire(dir.path(), true).unwrap();
        let failure = acquire(dir.path(), false).unwrap_err();
        let pid = format!("pid {};", std::process::id());
        assert!(failure.kind == Kind::Data && failure.what.contains(&pid), "{}", failure.what);
        let pid = rustix::process::getpid();
        assert_eq!(holder(dir.path()), Some(Holder { pid, restarts: true }));
        drop(first);
        assert_eq!(holder(dir.path()), None);
        let _second = acquire(dir.path(), false).unwrap();
        assert_eq!(holder(dir.path()), Some(Holder { pid, restarts: false }));
    }
}
