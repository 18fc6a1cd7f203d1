//! Job control for a [guarded command](crate::guarded), which has a process group of its own.
//!
//! A terminal serves one group at a time, and the shell knows only the group of this process. This
//! process therefore acts as the command's shell, and the two stop and continue together. The terminal
//! goes to the group that last tried to use it. A command that never reads it thus leaves Ctrl-C to the
//! script around this process, and a pager can follow a prompt for a password.

use std::fs::File;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use rustix::process::{getpgrp, getsid, kill_current_process_group, kill_process_group, waitid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use tokio::signal::unix::{self, SignalKind};

use crate::guarded::Running;

/// The controlling terminal, shared with one command. Dropping this value takes the terminal back.
pub struct Terminal {
    device: File,
    /// The command's process group.
    group: Pid,
    child_changed: unix::Signal,
    /// The signals by which the terminal would stop this process alone: on Ctrl-Z, and when a process
    /// of its group reads or changes the terminal in the background.
    stops: [unix::Signal; 3],
}

impl Terminal {
    /// Shares the terminal with `command`. Returns `None` if this process has no terminal.
    pub fn share(command: &Running) -> Option<Self> {
        Some(Self {
            device: File::open("/dev/tty").ok()?,
            group: command.group(),
            child_changed: listen(Signal::CHILD),
            stops: [listen(Signal::TSTP), listen(Signal::TTIN), listen(Signal::TTOU)],
        })
    }

    /// Waits until the user or the terminal stops either process group. Safe to cancel.
    pub async fn stop_requested(&mut self) {
        loop {
            let stopped =
                waitid(WaitId::Pid(self.group), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
            let signal = stopped.ok().flatten().and_then(|status| status.stopping_signal());
            match signal.and_then(Signal::from_named_raw) {
                // The command wants the terminal. It gets it unless the whole job is in the background.
                Some(Signal::TTIN | Signal::TTOU) if self.lend() => {}
                Some(Signal::TTIN | Signal::TTOU | Signal::TSTP) => return,
                // SIGSTOP is not the terminal's, and its sender will continue the command.
                Some(_) | None => {}
            }

            let [suspended, reads, changes] = &mut self.stops;
            tokio::select! {
                _ = suspended.recv() => return,
                _ = self.child_changed.recv() => continue,
                _ = reads.recv() => {}
                _ = changes.recv() => {}
            }

            // Another program of the pipeline wants the terminal, and is stopped.
            self.take_back();
            if tcgetpgrp(&self.device) != Ok(getpgrp()) {
                return;
            }
            kill_current_process_group(Signal::CONT).ok();
        }
    }

    /// Stops the command and this process. Returns when the shell continues this process. The
    /// caller decides whether the command continues.
    pub async fn suspend(&self, command: &mut Running) {
        // The session's first group has no shell above it, as under `ssh -t`, and would stay stopped.
        if getsid(None) == Ok(getpgrp()) {
            return;
        }
        command.signal(Signal::STOP);
        self.take_back();

        // Another thread may take the signal, so its effect is not certain when the call returns.
        let mut continued = listen(Signal::CONT);
        if kill_current_process_group(Signal::STOP).is_ok() {
            continued.recv().await;
        }
    }

    /// Passes on the Ctrl-C that has ended the command, which the script or the pipeline around this
    /// process has missed if the command had the terminal.
    pub fn pass_interrupt(&self) {
        if self.take_back() {
            kill_current_process_group(Signal::INT).ok();
        }
    }

    /// Returns whether the command has the terminal now.
    fn lend(&self) -> bool {
        let is_ours = |owner| owner == getpgrp() || owner == self.group;
        tcgetpgrp(&self.device).is_ok_and(is_ours)
            && self.give_to(self.group)
            // A process that has tried to use the terminal is stopped.
            && kill_process_group(self.group, Signal::CONT).is_ok()
    }

    /// Returns whether the command had the terminal.
    fn take_back(&self) -> bool {
        tcgetpgrp(&self.device) == Ok(self.group) && self.give_to(getpgrp())
    }

    /// Returns whether `group` has the terminal now.
    fn give_to(&self, group: Pid) -> bool {
        // The call would otherwise stop a process in the background.
        with_output_signal_blocked(|| tcsetpgrp(&self.device, group)).is_ok()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}

fn listen(signal: Signal) -> unix::Signal {
    unix::signal(SignalKind::from_raw(signal.as_raw())).expect("this signal can have a handler")
}

/// Runs `work` while this thread blocks SIGTTOU.
#[allow(unsafe_code, reason = "neither std nor rustix has a safe interface to the signal mask")]
fn with_output_signal_blocked<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: A set of signals is plain data, for which zero is valid. The pointers refer to local
    // sets, and the calls change only this thread's mask.
    unsafe {
        let mut blocked = std::mem::zeroed();
        let mut previous = std::mem::zeroed();
        libc::sigemptyset(&raw mut blocked);
        libc::sigaddset(&raw mut blocked, libc::SIGTTOU);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const blocked, &raw mut previous);
        let result = work();
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const previous, std::ptr::null_mut());
        result
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_signal_is_blocked_only_during_the_work() {
        let is_blocked = || {
            let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
            let mask = status.lines().find_map(|line| line.strip_prefix("SigBlk:")).unwrap();
            u64::from_str_radix(mask.trim(), 16).unwrap() >> (libc::SIGTTOU - 1) & 1 == 1
        };
        assert!(with_output_signal_blocked(is_blocked));
        assert!(!is_blocked());
    }
}
