//! Makes Linux kill the command's process groups when this process dies, even by SIGKILL.
//!
//! The parent-death signal reaches only the command itself, and not the workers of a server such as
//! nginx. But when one end of a pipe closes, Linux can send any signal to the process group that
//! owns the other end: see `F_SETOWN` and `F_SETSIG` in fcntl(2).

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, getpid, test_kill_process_group};
use synod_sandbox::process::{Process, Table};

/// The shortest pause between searches for further process groups.
const SEARCH_PAUSE: Duration = Duration::from_millis(200);

/// The pause is at least this many times as long as the last search, for commands with many processes.
const PAUSES_PER_SEARCH: u32 = 50;

/// Maximum number of further groups. Each takes two file descriptors, of usually 1,024.
const MAX_GROUPS: usize = 400;

/// From asm-generic/fcntl.h. The crate `libc` lacks it for glibc.
const F_SETSIG: libc::c_int = 10;

/// Guards the command's process group, and those that its descendants start, such as `timeout` and
/// `setsid` do.
pub(super) struct CommandGuard {
    _own: GroupGuard,
    /// Dropping this sender ends the search, which drops the guards of the further groups.
    _searching: mpsc::Sender<()>,
}

impl CommandGuard {
    /// This process must adopt orphans, and have no other child than the command.
    pub(super) fn arm(command: Pid) -> io::Result<Self> {
        let own = GroupGuard::arm(command)?;
        let (searching, dropped) = mpsc::channel();

        // A search can be slow, and must not delay the watchdog's timers.
        std::thread::spawn(move || {
            let mut guards = BTreeMap::new();
            let mut pause = SEARCH_PAUSE;
            while dropped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let started = Instant::now();
                guard_further_groups(command, &mut guards);
                pause = SEARCH_PAUSE.max(started.elapsed() * PAUSES_PER_SEARCH);
            }
        });
        Ok(Self { _own: own, _searching: searching })
    }
}

/// Updates the `guards` of the groups that this process's descendants have started.
fn guard_further_groups(command: Pid, guards: &mut BTreeMap<i32, GroupGuard>) {
    // Dropping a guard kills its group, and a search can miss a process. Only the kernel can
    // confirm that a group is empty.
    guards.retain(|group, _| {
        Pid::from_raw(*group).is_some_and(|id| test_kill_process_group(id) != Err(Errno::SRCH))
    });

    let own = getpid().as_raw_pid();
    let descendants = Table::read_below(own).descendants(own);
    let pids: BTreeSet<_> = descendants.iter().map(|stat| stat.pid).collect();
    for group in descendants.iter().map(|stat| stat.group) {
        if group == command.as_raw_pid() || guards.contains_key(&group) {
            continue;
        }
        // A descendant can also join an unrelated group, which must not be killed. The first
        // process of a daemon's group has usually exited.
        let is_ours = pids.contains(&group) || Process::of(group).is_none();
        if is_ours && guards.len() < MAX_GROUPS {
            let guard = Pid::from_raw(group).and_then(|id| GroupGuard::arm(id).ok());
            guards.extend(guard.map(|guard| (group, guard)));
        }
    }
}

/// Kills the group when it is dropped, or when this process dies.
struct GroupGuard {
    _ends: (PipeReader, PipeWriter),
}

impl GroupGuard {
    fn arm(group: Pid) -> io::Result<Self> {
        // Either end may be closed first, so both are set up.
        let ends = io::pipe()?;
        for end in [ends.0.as_raw_fd(), ends.1.as_raw_fd()] {
            set(end, libc::F_SETOWN, -group.as_raw_pid())?;
            set(end, F_SETSIG, libc::SIGKILL)?;
            set(end, libc::F_SETFL, libc::O_ASYNC)?;
        }
        Ok(Self { _ends: ends })
    }
}

fn set(fd: RawFd, command: libc::c_int, value: libc::c_int) -> io::Result<()> {
    #[expect(unsafe_code, reason = "neither std, rustix nor nix wraps F_SETOWN and F_SETSIG")]
    // SAFETY: these commands take an integer, and access no memory of this process.
    let code = unsafe { libc::fcntl(fd, command, value) };
    if code < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::{CommandExt, ExitStatusExt};
    use std::process::Command;

    use super::*;

    #[test]
    fn closing_the_guard_kills_the_group() {
        let mut child = Command::new("sleep").arg("60").process_group(0).spawn().unwrap();
        drop(GroupGuard::arm(Pid::from_child(&child)).unwrap());
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }
}
