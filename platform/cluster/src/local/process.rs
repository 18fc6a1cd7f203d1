//! A child process into which a test injects faults.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_io::process::{self, Signal};
use synod_io::sync::lock;

/// Interval between the checks of a wait for an exit.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A child process. Clones refer to the same process, and dropping the last one kills it.
///
/// Only [`wait`](Self::wait) needs a Tokio runtime.
#[derive(Clone, Debug)]
pub struct Process(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    child: Child,
    /// Whether signals go to the whole process group.
    signals_group: bool,
    is_exit_expected: bool,
}

impl Process {
    /// Starts `command`. Signals go to this process only.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let state =
            State { child: command.spawn()?, signals_group: false, is_exit_expected: false };
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    /// Starts `command` in a new process group, which gets all signals but not the terminal's Ctrl-C.
    pub fn spawn_group(command: &mut Command) -> io::Result<Self> {
        let process = Self::spawn(command.process_group(0))?;
        lock(&process.0).signals_group = true;
        Ok(process)
    }

    pub fn pid(&self) -> u32 {
        lock(&self.0).child.id()
    }

    pub fn status(&self) -> Option<ExitStatus> {
        lock(&self.0).child.try_wait().ok().flatten()
    }

    /// Sends a signal, unless the process has exited.
    pub fn signal(&self, signal: Signal) {
        lock(&self.0).signal(signal);
    }

    /// Keeps [`unexpected_exit`](Self::unexpected_exit) from reporting this process.
    pub fn expect_exit(&self) {
        lock(&self.0).is_exit_expected = true;
    }

    /// The exit status, if the process has exited although that was not expected.
    pub fn unexpected_exit(&self) -> Option<ExitStatus> {
        self.status().filter(|_| !lock(&self.0).is_exit_expected)
    }

    /// Sends SIGKILL, and blocks until the process has exited.
    pub fn kill(&self) {
        let mut state = lock(&self.0);
        state.is_exit_expected = true;
        state.signal(Signal::KILL);
        // Waiting fails only if other code has reaped the process.
        state.child.wait().ok();
    }

    /// Waits for the exit. Returns `None` if other code has reaped the process. Safe to cancel.
    pub async fn wait(&self) -> Option<ExitStatus> {
        loop {
            let status = lock(&self.0).child.try_wait().ok()?;
            if status.is_some() {
                return status;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl State {
    fn signal(&mut self, signal: Signal) {
        // Until the process is reaped, its pid cannot be reused.
        if matches!(self.child.try_wait(), Ok(None)) {
            let send = if self.signals_group { process::signal_group } else { process::signal };
            send(self.child.id(), signal).ok();
        }
    }
}

impl Drop for State {
    /// Does not wait, because a process on a frozen disk exits only after that disk is thawed.
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
