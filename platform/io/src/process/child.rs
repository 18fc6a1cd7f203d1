//! Child processes in a tokio runtime.

use std::io;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::sync::watch;

use super::Signal;

/// A child process. Dropping this value kills it, and the runtime then reaps it.
#[derive(Debug)]
pub struct Child {
    process: tokio::process::Child,
    pid: u32,
    /// Whether signals go to the whole process group.
    signals_group: bool,
}

impl Child {
    /// Starts `command` in a new process group. Signals go to this process only.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let process = command.process_group(0).spawn()?;
        let pid = process.id().expect("a new child has not been reaped");
        Ok(Self { process, pid, signals_group: false })
    }

    /// Like [`Child::spawn`], but signals also reach the descendants in the process group, even
    /// after the child has exited. Drop the value soon after that exit: the id of an empty group
    /// can be reused.
    pub fn spawn_group(command: &mut Command) -> io::Result<Self> {
        let mut child = Self::spawn(command)?;
        child.signals_group = true;
        Ok(child)
    }

    /// The process id. It stays available after the exit.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Takes the child's standard input, if it is piped.
    pub fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.process.stdin.take()
    }

    /// Takes the child's standard output as lines, if it is piped.
    pub fn take_stdout_lines(&mut self) -> Option<Lines<BufReader<ChildStdout>>> {
        self.process.stdout.take().map(|output| BufReader::new(output).lines())
    }

    /// Sends a signal, unless there is no process left to receive it.
    pub fn signal(&self, signal: Signal) {
        if self.signals_group {
            super::signal_group(self.pid, signal).ok();
        } else if let Some(pid) = self.process.id() {
            super::signal(pid, signal).ok();
        }
    }

    /// Waits for the exit. Safe to cancel and to repeat.
    /// Fails if other code has reaped the process.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.process.wait().await
    }

    /// The exit status, if the process has exited.
    /// Errors: see [`Child::wait`].
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.process.try_wait()
    }

    /// Sends SIGKILL and waits for the exit.
    /// Errors: see [`Child::wait`].
    pub async fn kill(&mut self) -> io::Result<ExitStatus> {
        self.signal(Signal::KILL);
        self.wait().await
    }

    /// Sends SIGTERM, then SIGKILL if the process still runs after `grace`. Waits for the exit.
    /// Errors: see [`Child::wait`].
    pub async fn stop(&mut self, grace: Duration) -> io::Result<ExitStatus> {
        self.signal(Signal::TERM);
        match tokio::time::timeout(grace, self.wait()).await {
            Ok(status) => status,
            Err(_) => self.kill().await,
        }
    }

    /// Moves the process to a background task that reaps it as soon as it exits.
    pub fn monitor(mut self) -> Monitor {
        let (sender, status) = watch::channel(None);
        let shared = Shared { pid: self.pid, status };
        tokio::spawn(async move {
            if let Ok(status) = self.wait().await {
                sender.send_replace(Some(status));
            }
        });
        Monitor(Arc::new(shared))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// A shared handle to a child process, from [`Child::monitor`]. Dropping the last clone kills the
/// process.
#[derive(Clone, Debug)]
pub struct Monitor(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    pid: u32,
    status: watch::Receiver<Option<ExitStatus>>,
}

impl Monitor {
    /// The process id. It stays available after the exit.
    pub fn pid(&self) -> u32 {
        self.0.pid
    }

    pub fn status(&self) -> Option<ExitStatus> {
        *self.0.status.borrow()
    }

    /// Sends a signal to the process, unless it has exited.
    pub fn signal(&self, signal: Signal) {
        self.0.signal(signal);
    }

    /// Waits for the exit. Safe to cancel and to repeat.
    /// Fails if other code has reaped the process, or its runtime has shut down.
    pub async fn wait(&self) -> io::Result<ExitStatus> {
        self.0.status.clone().wait_for(Option::is_some).await.ok();
        self.status().ok_or_else(|| io::Error::other("the exit status is unknown"))
    }
}

impl Shared {
    fn signal(&self, signal: Signal) {
        // The background task closes the channel when the process is gone.
        if self.status.has_changed().is_ok() {
            super::signal(self.pid, signal).ok();
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Stdio;

    use super::*;

    /// Starts a shell script and waits for its first line of output.
    async fn start(
        spawn: fn(&mut Command) -> io::Result<Child>,
        script: &str,
    ) -> (Child, Lines<BufReader<ChildStdout>>) {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = spawn(&mut command).unwrap();
        let mut lines = child.take_stdout_lines().unwrap();
        lines.next_line().await.unwrap().unwrap();
        (child, lines)
    }

    #[tokio::test]
    async fn stop_kills_only_a_child_that_ignores_sigterm() {
        let (mut child, _) = start(Child::spawn, "echo; exec sleep 20").await;
        assert_eq!(child.stop(Duration::from_secs(20)).await.unwrap().signal(), Some(15));
        let (mut child, _) = start(Child::spawn, "trap '' TERM; echo; exec sleep 20").await;
        assert_eq!(child.stop(Duration::from_millis(10)).await.unwrap().signal(), Some(9));
    }

    #[tokio::test]
    async fn dropping_a_group_kills_descendants_that_outlive_the_leader() {
        let script = "(sleep 20; echo survived) & echo";
        let (mut child, mut lines) = start(Child::spawn_group, script).await;
        assert!(child.wait().await.unwrap().success());
        drop(child);
        assert_eq!(lines.next_line().await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_monitored_child_lives_until_the_last_clone_is_dropped() {
        let script = "echo; read line; echo alive; read line; echo survived";
        let (mut child, mut lines) = start(Child::spawn, script).await;
        let mut input = child.take_stdin().unwrap();
        let monitor = child.monitor();
        drop(monitor.clone());
        tokio::io::AsyncWriteExt::write_all(&mut input, b"\n").await.unwrap();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "alive");
        drop((monitor, input));
        assert_eq!(lines.next_line().await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_monitor_reports_the_exit() {
        let monitor = start(Child::spawn, "echo; exec sleep 20").await.0.monitor();
        assert_eq!(monitor.status(), None);
        monitor.signal(Signal::TERM);
        assert_eq!(monitor.wait().await.unwrap().signal(), Some(15));
        assert!(monitor.status().is_some());
    }
}
