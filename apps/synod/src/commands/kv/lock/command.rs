//! The command that runs under a lock. It must not outlive the process that holds the lock.

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal};
use std::process::{ExitStatus, Stdio};

use synod_io::process::{self, Child, Signal};
use tokio::process::Command;

/// Kills its argument once its input is closed, which happens when this process dies.
const WATCHDOG: &str = r#"read -r _; kill -s KILL -- "$1""#;

/// A started command.
pub(super) struct Running {
    process: tokio::process::Child,
    /// The command's own process group. A command that reads from a terminal has none, because only
    /// the foreground group may read.
    group: Option<u32>,
    /// Dropping this kills the watchdog before its input is closed.
    _watchdog: Child,
}

impl Running {
    pub(super) fn start(
        program: &OsStr,
        arguments: &[OsString],
        environment: impl IntoIterator<Item = (&'static str, String)>,
    ) -> io::Result<Self> {
        let has_group = !io::stdin().is_terminal();
        let mut command = Command::new(program);
        command.args(arguments).envs(environment).kill_on_drop(true);
        if has_group {
            command.process_group(0);
        }
        let process = command.spawn()?;
        let pid = process.id().expect("a new child has not been reaped");
        let target = if has_group { format!("-{pid}") } else { pid.to_string() };
        let mut watchdog = Command::new("/bin/sh");
        watchdog.args(["-c", WATCHDOG, "synod-kv-lock", &target]);
        watchdog.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let watchdog = Child::spawn(&mut watchdog)?;
        Ok(Self { process, group: has_group.then_some(pid), _watchdog: watchdog })
    }

    /// Signals the command's group, or else the command. Does nothing if they have exited.
    pub(super) fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            process::signal_group(group, signal).ok();
        } else if let Some(pid) = self.process.id() {
            process::signal(pid, signal).ok();
        }
    }

    /// Waits for the exit. Safe to cancel and to repeat.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.process.wait().await
    }
}
