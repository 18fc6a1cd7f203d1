//! Signals, parents and the permission to execute, which only Unix has.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, getppid, kill_process, kill_process_group};

const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Sends a signal to a process.
/// Fails if the process does not exist or belongs to another user.
pub fn signal(pid: u32, signal: Signal) -> io::Result<()> {
    Ok(kill_process(to_pid(pid)?, signal)?)
}

/// Sends a signal to all processes in the group that `leader` started.
/// Fails if the group is empty, or all its processes belong to other users.
pub fn signal_group(leader: u32, signal: Signal) -> io::Result<()> {
    Ok(kill_process_group(to_pid(leader)?, signal)?)
}

/// Refuses zero and values that would be negative: `kill` treats those as sets of processes.
pub(super) fn to_pid(pid: u32) -> io::Result<Pid> {
    i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or_else(|| rustix::io::Errno::SRCH.into())
}

/// Kills this process when its parent exits.
///
/// The parent passes its own pid as `parent`, which reveals an exit before this call. Linux sends
/// the signal when the *thread* that started this process ends. On other systems a thread watches
/// the parent, so a stopped process ends only when it continues.
/// Fails if the parent has already exited.
pub fn die_with_parent(parent: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if !is_parent(parent) {
        return Err(io::Error::other("the parent process has exited"));
    }
    if cfg!(target_os = "linux") { Ok(()) } else { watch_parent(parent) }
}

fn is_parent(pid: u32) -> bool {
    to_pid(pid).is_ok_and(|pid| getppid() == Some(pid))
}

fn watch_parent(parent: u32) -> io::Result<()> {
    let watch = move || {
        // An orphan gets another parent, so a reused pid cannot be mistaken for the old one.
        while is_parent(parent) {
            thread::sleep(PARENT_CHECK_INTERVAL);
        }
        signal(std::process::id(), Signal::KILL).expect("a process may kill itself");
    };
    thread::Builder::new().name("parent-watch".into()).spawn(watch).map(drop)
}

/// Whether `program` can be started: as a path if it has a slash, and from `PATH` otherwise.
pub fn is_executable(program: &OsStr) -> bool {
    let is_path = Path::new(program).components().count() > 1;
    let path = std::env::var_os("PATH").filter(|_| !is_path).unwrap_or_default();
    let candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
    let mut candidates = candidates.chain(is_path.then(|| program.into()));
    candidates.any(|file| file.is_file() && access(&file, Access::EXEC_OK).is_ok())
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;
    use crate::process::KillOnDrop;

    #[test]
    fn numbers_that_name_sets_of_processes_are_not_pids() {
        assert!(to_pid(0).is_err() && to_pid(u32::MAX).is_err());
    }

    /// The test runs itself again, as the child of a shell.
    #[test]
    fn a_child_that_watches_its_parent_ends_with_it() {
        if let Ok(parent) = env::var("WATCHED_PARENT") {
            watch_parent(parent.parse().unwrap()).unwrap();
            thread::sleep(Duration::from_millis(250));
            println!("\nwatching");
            thread::sleep(Duration::from_secs(20));
            return println!("\nsurvived");
        }

        let script = r#"WATCHED_PARENT=$$ "$0" a_child_that_watches_its_parent --nocapture & wait"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(env::current_exe().unwrap()).stdout(Stdio::piped());
        let mut shell = KillOnDrop(shell.spawn().unwrap());
        let mut lines = BufReader::new(shell.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert!(lines.any(|line| line == "watching"));
        drop(shell);
        assert!(lines.all(|line| line != "survived"));
    }
}
