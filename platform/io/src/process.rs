//! Child processes that do not outlive their owner.
//!
//! | type | use |
//! |---|---|
//! | `Child` | a process that one async task owns (feature `tokio`) |
//! | `Monitor` | a shared handle to a process that is reaped in the background (feature `tokio`) |
//! | [`BlockingGroup`] | a process and its descendants, in a program without an async runtime |
//! | [`KillOnDrop`] | a process that the caller has started with the standard library |
//!
//! Each other child gets its own process group, so Ctrl-C reaches only the parent, which then stops its
//! children in order. A child is killed when its handle is dropped. To end also when the parent is
//! killed, the child calls [`die_with_parent`].

mod blocking;
#[cfg(feature = "tokio")]
mod child;

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

pub use blocking::{BlockingGroup, KillOnDrop};
#[cfg(feature = "tokio")]
pub use child::{Child, Monitor};
use rustix::fs::{Access, access};
pub use rustix::process::Signal;
use rustix::process::{Pid, getppid, kill_process, kill_process_group};

/// Sends a signal to a process.
///
/// # Errors
/// If the process does not exist or belongs to another user.
pub fn signal(pid: u32, signal: Signal) -> io::Result<()> {
    Ok(kill_process(to_pid(pid)?, signal)?)
}

/// Sends a signal to all processes in the group that `leader` started.
///
/// # Errors
/// If the group is empty, or all its processes belong to other users.
pub fn signal_group(leader: u32, signal: Signal) -> io::Result<()> {
    Ok(kill_process_group(to_pid(leader)?, signal)?)
}

/// Refuses zero and values that would be negative: `kill` treats those as sets of processes.
fn to_pid(pid: u32) -> io::Result<Pid> {
    i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or_else(|| rustix::io::Errno::SRCH.into())
}

/// Makes Linux kill this process when its parent exits. Other systems only check the parent now.
///
/// The parent passes its own pid as `parent`, which reveals an exit before this call. Linux sends
/// the signal when the *thread* that started this process ends.
///
/// # Errors
/// If the parent has already exited.
pub fn die_with_parent(parent: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    match (getppid(), to_pid(parent)) {
        (Some(actual), Ok(expected)) if actual == expected => Ok(()),
        _ => Err(io::Error::other("the parent process has exited")),
    }
}

/// The file of the running program, or [`running_image`] if an upgrade has removed or replaced it.
/// Call this right before each start: the file may be replaced at any time.
///
/// # Errors
/// If the system does not reveal the program's path.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe().ok().filter(|file| file.exists()).map_or_else(running_image, Ok)
}

/// A path with which this process starts its own program again. On Linux the path stays valid
/// during upgrades, but the new process is named `exe`, and other programs cannot use the path.
///
/// # Errors
/// If the system does not reveal the program's path.
pub fn running_image() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// Whether `program` can be started: as a path if it has a slash, and from `PATH` otherwise.
#[must_use]
pub fn is_executable(program: &OsStr) -> bool {
    let is_path = Path::new(program).components().count() > 1;
    let path = std::env::var_os("PATH").filter(|_| !is_path).unwrap_or_default();
    let candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
    let mut candidates = candidates.chain(is_path.then(|| program.into()));
    candidates.any(|file| file.is_file() && access(&file, Access::EXEC_OK).is_ok())
}

const EXITED: &str = "exit code ";
const KILLED: &str = "killed by signal ";

/// Describes how a process ended: `exit code 3` or `killed by signal 9`.
#[must_use]
pub fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("{EXITED}{code}"),
        (None, Some(signal)) => format!("{KILLED}{signal}"),
        (None, None) => status.to_string(),
    }
}

/// Decodes a text of [`describe_exit`] into the exit code that a shell would report.
#[must_use]
pub fn parse_exit(description: &str) -> Option<u8> {
    match description.strip_prefix(KILLED) {
        Some(signal) => signal.parse::<u8>().ok()?.checked_add(128),
        None => description.strip_prefix(EXITED)?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exits_are_described_by_code_or_signal() {
        assert_eq!(describe_exit(ExitStatus::from_raw(3 << 8)), "exit code 3");
        assert_eq!(describe_exit(ExitStatus::from_raw(9)), "killed by signal 9");
        let decoded = [3 << 8, 9].map(|raw| parse_exit(&describe_exit(ExitStatus::from_raw(raw))));
        assert_eq!(decoded, [Some(3), Some(137)]);
    }

    #[test]
    fn numbers_that_name_sets_of_processes_are_not_pids() {
        assert!(to_pid(0).is_err() && to_pid(u32::MAX).is_err());
    }
}
