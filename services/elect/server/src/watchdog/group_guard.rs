//! Makes Linux kill a process group when this process dies, even by SIGKILL.
//!
//! The parent-death signal reaches only the command itself, and not the workers of a server such as
//! nginx. But when one end of a pipe closes, Linux can send any signal to the process group that
//! owns the other end: see `F_SETOWN` and `F_SETSIG` in fcntl(2).

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsRawFd, RawFd};

use rustix::process::Pid;

/// From asm-generic/fcntl.h. The crate `libc` lacks it for glibc.
const F_SETSIG: libc::c_int = 10;

/// Kills the group when it is dropped, or when this process dies.
pub(super) struct GroupGuard {
    _ends: (PipeReader, PipeWriter),
}

impl GroupGuard {
    pub(super) fn arm(group: Pid) -> io::Result<Self> {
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
