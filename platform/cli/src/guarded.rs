//! The command that runs under a lock, or for a task of a queue. It must not outlive the process that
//! holds the lock or the task.
//!
//! A watchdog kills the command if this process dies, and needs the command's pid for that. The child
//! therefore begins as a *gate*: a copy of this program that turns into the command only once the
//! watchdog runs.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, PipeReader, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd, ioctl_fionread};
use rustix::process::{Pid, kill_process_group};
use synod_io::process::{self, Child, Signal};
use synod_sandbox::process::{Stat, Table};
use tokio::io::AsyncWriteExt;
use tokio::process::{ChildStdin, Command};
use tokio::time::timeout;

use crate::exit::{Exit, Failure};

/// Once its input is closed, which happens when this process dies, kills the process in its argument
/// with its descendants and its group. A process is stopped first, so that it starts no further child.
///
/// The tree is listed before the first stop. If this process's death orphans a group with a stopped
/// member, the kernel sends it SIGHUP, which ends the parents that lead to the other descendants.
const WATCHDOG: &str = r#"
    children() { cat /proc/"$1"/task/*/children; }
    tree() {
        echo "$1"
        for child in $(children "$1"); do tree "$child"; done
    }
    end() {
        kill -s STOP "$1"
        for child in $(children "$1"); do end "$child"; done
        kill -s KILL "$1"
    }
    read -r _
    for process in $(tree "$1"); do end "$process"; done
    kill -s KILL -- "-$1""#;
/// The program name of a gate. Its arguments are the paths of two pipes, `json` or `text` for the
/// format of errors, and the command. The first pipe opens the gate, and the second reports a failure.
const GATE: &str = "synod-kv-lock-gate";

/// If this process is a gate, waits for a byte from its parent, and executes the command.
pub fn run_as_gate() -> Option<ExitCode> {
    let mut words = std::env::args_os();
    words.next().filter(|name| name == GATE)?;
    let pipe = words.next()?;
    let failure = words.next()?;
    let json = words.next()? == "json";
    let program = words.next()?;

    // The pipe ends without a byte if the holder has died.
    let error = match File::open(pipe).and_then(|mut pipe| pipe.read_exact(&mut [0])) {
        Ok(()) => std::process::Command::new(&program).args(words).exec(),
        Err(error) => error,
    };
    // The exit code alone could be the command's own. The write fails only if the holder has died.
    std::fs::write(failure, [1]).ok();
    cannot_start(&program, &error).in_json(json).report();
    Some(Exit::Usage.into())
}

/// The failure for a command that could not be started.
pub fn cannot_start(program: &OsStr, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot start {}: {error}; nothing was changed", program.display()))
}

/// A started command.
pub struct Running {
    process: tokio::process::Child,
    /// The command's own process group.
    group: Pid,
    /// The descendants that have been signalled. They are remembered because they may outlive the
    /// parent by which they were found.
    descendants: Vec<Stat>,
    /// Gets a byte if the gate cannot execute the command.
    failure: PipeReader,
    /// Dropping this kills the watchdog before its input is closed.
    watchdog: Child,
    /// Kept apart from the watchdog, because a wait for a child closes its input.
    _watchdog_input: Option<ChildStdin>,
}

impl Running {
    /// Starts the command. Without `input`, it shares this process's standard input.
    pub fn start(
        program: &OsStr,
        arguments: &[OsString],
        environment: impl IntoIterator<Item = (&'static str, String)>,
        input: Option<Vec<u8>>,
        json: bool,
    ) -> io::Result<Self> {
        let (gate, mut opener) = io::pipe()?;
        let (failure, reporter) = io::pipe()?;
        fcntl_setfd(&gate, FdFlags::empty())?;
        fcntl_setfd(&reporter, FdFlags::empty())?;
        // An upgrade may have replaced the program's file during the wait for the lock.
        let mut command = Command::new(process::running_image()?);
        let pipes = [gate.as_raw_fd(), reporter.as_raw_fd()].map(|fd| format!("/dev/fd/{fd}"));
        command.arg0(GATE).args(pipes);
        command.arg(if json { "json" } else { "text" }).arg(program);
        command.args(arguments).envs(environment).process_group(0).kill_on_drop(true);
        if input.is_some() {
            command.stdin(Stdio::piped());
        }
        let mut process = command.spawn()?;
        drop((gate, reporter));

        let group = process.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let group = group.expect("a new child has not been reaped");
        let mut watchdog = Command::new("/bin/sh");
        watchdog.args(["-c", WATCHDOG, "synod-kv-lock", &group.as_raw_pid().to_string()]);
        watchdog.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut watchdog = Child::spawn(&mut watchdog)?;
        let watchdog_input = watchdog.take_stdin();

        opener.write_all(&[1])?;
        if let Some((mut stdin, input)) = process.stdin.take().zip(input) {
            // A command need not read its input.
            synod_io::task::spawn(async move { drop(stdin.write_all(&input).await) });
        }
        Ok(Self {
            process,
            group,
            descendants: Vec::new(),
            failure,
            watchdog,
            _watchdog_input: watchdog_input,
        })
    }

    pub(crate) fn group(&self) -> Pid {
        self.group
    }

    /// Signals the command's group, and on Linux its descendants in other groups, such as `timeout`
    /// makes. Does nothing if they have exited.
    pub fn signal(&mut self, signal: Signal) {
        // The search comes first, because the signal may end the processes that lead to the others.
        let group = self.group.as_raw_pid();
        self.descendants.retain(Stat::is_alive);
        // The id of a reaped command may belong to another process.
        let is_running = self.process.id().is_some();
        if is_running || !self.descendants.is_empty() {
            let table = Table::read();
            if is_running {
                self.descendants.extend(table.descendants(group));
            }
            self.descendants = table.with_descendants(std::mem::take(&mut self.descendants));
        }

        // No process gets the signal twice, which some take for a demand to exit at once.
        kill_process_group(self.group, signal).ok();
        for descendant in self.descendants.iter().filter(|stat| stat.group != group) {
            descendant.signal(signal);
        }
    }

    /// Whether the gate has exited without running the command, as when a script lacks its interpreter.
    pub fn failed_to_start(&self) -> bool {
        ioctl_fionread(&self.failure).is_ok_and(|bytes| bytes > 0)
    }

    /// Whether a signal has ended the watchdog, or does within `wait`. Only a supervisor that signals
    /// all processes reaches the watchdog, so the command got that signal too. Ends the watchdog,
    /// and must therefore follow the command's exit.
    pub async fn was_interrupted(&mut self, wait: Duration) -> bool {
        // Even the shortest timer would delay each task by a millisecond.
        if !wait.is_zero() && timeout(wait, self.watchdog.wait()).await.is_ok() {
            return true;
        }

        // A fatal signal that is still pending decides the exit status before this one does.
        let status = self.watchdog.kill().await;
        status.is_ok_and(|status| status.signal() != Some(Signal::KILL.as_raw()))
    }

    /// Waits for the exit. Safe to cancel and to repeat.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.process.wait().await
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::Command;

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn the_watchdog_finds_descendants_whose_parent_is_hung_up() {
        let script = "setsid sh -c 'echo; sleep 20; echo survived' & wait";
        let mut command = Command::new("sh");
        command.args(["-c", script]).process_group(0).stdout(Stdio::piped());
        let mut command = command.spawn().unwrap();
        let mut lines = BufReader::new(command.stdout.take().unwrap()).lines();
        lines.next();

        let group = Pid::from_child(&command);
        let mut watchdog = Command::new("sh");
        watchdog.args(["-c", WATCHDOG, "watchdog", &command.id().to_string()]);
        let mut watchdog = watchdog.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();

        // The kernel does this to a group that becomes an orphan while a member is stopped.
        let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(group), changes).unwrap();
        for signal in [Signal::HUP, Signal::CONT] {
            kill_process_group(group, signal).unwrap();
        }

        watchdog.wait().unwrap();
        command.wait().unwrap();
        assert_eq!(lines.next().transpose().unwrap(), None);
    }
}
