//! The lock on a cluster's directory, held by the process that runs the cluster.

use std::fs::{File, TryLockError};
use std::io::{Read, Write};
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::error::{Error, Kind, Result};
use crate::layout::cannot;

/// The lock file. It holds the pid of the process that runs the cluster.
pub(crate) const HOLD_FILE: &str = "up.lock";
/// The word in the lock file that marks automatic restarts.
const RESTARTS: &str = "restarts";

/// Keeps others from running the cluster in this directory for as long as it is held.
#[derive(Debug)]
pub struct Hold(File);

/// Locks the directory and records this process in the lock file.
///
/// # Errors
/// If another process holds the lock, or the directory is not writable.
pub fn hold(dir: &Path, restarts: bool) -> Result<Hold> {
    let mut hold = take(dir)?;
    hold.tell(restarts).map_err(|error| cannot(dir, &error))?;
    Ok(hold)
}

/// Takes the directory for this process.
pub(crate) fn take(dir: &Path) -> Result<Hold> {
    let cannot = |error: std::io::Error| cannot(dir, &error);
    let path = dir.join(HOLD_FILE);
    let file = File::options().create(true).read(true).write(true).truncate(false).open(&path);
    let mut file = file.map_err(cannot)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::Error(error)) => return Err(cannot(error)),
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            file.read_to_string(&mut holder).map_err(cannot)?;
            let what = format!(
                "the cluster in {} is in use: `synod up` runs it already, pid {}; nothing was changed; stop \
                 that one first (`synod down`), or choose another directory with --dir",
                dir.display(),
                holder.split_whitespace().next().unwrap_or("unknown")
            );
            return Err(Error::new(Kind::Data, what));
        }
    }
    Ok(Hold(file))
}

impl Hold {
    /// Writes the pid and the restart flag. The text has a fixed length and overwrites the old one,
    /// so it works on a full disk.
    pub(crate) fn tell(&mut self, restarts: bool) -> std::io::Result<()> {
        let said = if restarts { RESTARTS } else { "" };
        let said = format!("{:<10}\n{said:<10}\n", std::process::id());
        self.0.write_all(said.as_bytes())?;
        self.0.set_len(said.len() as u64)
    }
}

/// The `synod up` that runs a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder {
    /// The process id.
    pub pid: Pid,
    /// Whether it starts nodes again that were killed.
    pub restarts: bool,
}

/// The `synod up` that runs the cluster in `dir`, if any.
#[must_use]
pub fn holder(dir: &Path) -> Option<Holder> {
    let mut file = File::open(dir.join(HOLD_FILE)).ok()?;
    let mut said = String::new();
    file.read_to_string(&mut said).ok()?;
    let mut said = said.split_whitespace();
    let pid = said.next()?.parse().ok().and_then(Pid::from_raw)?;
    // Try the lock only if that pid is alive, so that the probe cannot block a new `synod up`.
    let is_held = test_kill_process(pid) != Err(Errno::SRCH)
        && matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    is_held.then(|| Holder { pid, restarts: said.next() == Some(RESTARTS) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_held_by_one_who_can_be_found() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(holder(dir.path()), None);
        let first = hold(dir.path(), true).unwrap();
        let failure = hold(dir.path(), false).unwrap_err();
        let pid = format!("pid {};", std::process::id());
        assert!(failure.kind == Kind::Data && failure.what.contains(&pid), "{}", failure.what);
        let pid = rustix::process::getpid();
        assert_eq!(holder(dir.path()), Some(Holder { pid, restarts: true }));
        drop(first);
        assert_eq!(holder(dir.path()), None);
        let _second = hold(dir.path(), false).unwrap();
        assert_eq!(holder(dir.path()), Some(Holder { pid, restarts: false }));
    }
}
