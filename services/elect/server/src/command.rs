//! A single run of this node's command and floating address, during one period of leadership.

use std::ffi::OsString;
use std::fmt;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Pid;
use synod_election::Leadership;
use synod_io::process::{Signal, signal_group};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::sleep_until;

use crate::config::Config;
use crate::protocol::{MonotonicTime, Notice, Order, Receiver, Sender, split};
use crate::{orphans, watchdog};

/// Time past the command's deadline after which the watchdog is considered stalled.
const LATE: Duration = Duration::from_millis(100);

/// Time after SIGKILL for which the node waits for a process to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The work of a leader: a command, a floating address, or both.
pub(crate) struct Duty<'a> {
    /// The path of the `synod` binary, for the watchdog.
    pub(crate) synod: &'a Path,
    /// The command. Empty if there is none.
    pub(crate) words: &'a [OsString],
    /// The floating addresses, and their interfaces.
    pub(crate) addresses: &'a [(IpAddr, String)],
}

/// The command's deadline, and whether the command should begin to stop.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Deadline {
    until: Instant,
    is_draining: bool,
}

/// A running command and the watchdog process that supervises it.
pub(crate) struct RunningCommand {
    pub(crate) leadership: Leadership,
    pub(crate) started: Instant,
    /// The children that this process had before the watchdog, such as those of a start script.
    unrelated: Vec<Pid>,
    /// The watchdog is not killed on drop, unlike a `synod_io::process::Child`. It must outlive the
    /// node to stop the command in an orderly way.
    watchdog: Child,
    _owned: Option<orphans::Owned>,
    notices: Receiver,
    /// Publishes the command's deadline. Dropping the sender stops the command.
    until: Option<watch::Sender<Deadline>>,
    /// The time by which the command must have stopped.
    end: Instant,
    /// The end of the last lease.
    lease_end: Instant,
    /// The end of a planned stop that has begun.
    drain_end: Option<Instant>,
    stop: Duration,
    /// The command's process group, while any of its processes may be alive.
    group: Option<u32>,
    status: Option<ExitStatus>,
    was_stopped: bool,
    /// When this node first killed the watchdog and the command.
    killed: Option<Instant>,
    is_unstoppable: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Ended {
    /// The command exited without being asked to.
    ByItself(ExitStatus),
    /// The command exited after it was asked to stop.
    Stopped(ExitStatus),
    /// The node killed the command, because the watchdog had died or stalled.
    Killed,
    /// The command switched to another user and could not be signalled. It may still be running.
    Never,
}

impl RunningCommand {
    /// Starts the command, which is given `epoch` and may run until `until`.
    pub(crate) fn begin(
        config: &Config,
        what: &Duty<'_>,
        leadership: Leadership,
        epoch: u64,
        until: Instant,
    ) -> std::io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut command = Command::new(what.synod);
        command
            .arg0("synod")
            .args(watchdog::arguments(MonotonicTime::of(until), config.stop_ms, what.addresses))
            .args(what.words)
            .env("SYNOD_EPOCH", epoch.to_string())
            .env("SYNOD_NODE", config.id.to_string())
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            // Ctrl-C must reach only the node, which then stops the command in an orderly way.
            .process_group(0);
        let unrelated = synod_sandbox::descendants::children();
        let spawned = orphans::spawn_owned(|| command.spawn(), Child::id);
        let (watchdog, owned) = spawned.map_err(|error| {
            let what = format!("its watchdog {} did not start: {error}", what.synod.display());
            std::io::Error::new(error.kind(), what)
        })?;
        let (notices, to_watchdog) = split(ours)?;
        let (sender, changes) = watch::channel(Deadline { until, is_draining: false });
        synod_io::task::spawn(renew(to_watchdog, changes));
        Ok(Self {
            leadership,
            started: Instant::now(),
            unrelated,
            watchdog,
            _owned: Some(owned),
            notices,
            until: Some(sender),
            end: until,
            lease_end: until,
            drain_end: None,
            stop: config.stop(),
            group: None,
            status: None,
            was_stopped: false,
            killed: None,
            is_unstoppable: false,
        })
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.watchdog.id()
    }

    /// Moves the command's deadline, unless it was already asked to stop.
    pub(crate) fn renew(&mut self, until: Instant) {
        if let Some(last) = &self.until {
            self.lease_end = until;
            self.end = self.drain_end.map_or(until, |drain_end| drain_end.min(until));
            let next = Deadline { until: self.end, is_draining: self.drain_end.is_some() };
            last.send_if_modified(|last| std::mem::replace(last, next) != next);
        }
    }

    /// Asks the command to stop within `limit`, as long as the lease is renewed meanwhile.
    pub(crate) fn drain(&mut self, limit: Duration) {
        self.drain_end.get_or_insert_with(|| Instant::now() + limit);
        self.renew(self.lease_end);
    }

    /// Whether the command was asked to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.until.is_none() || self.drain_end.is_some() || self.was_stopped
    }

    /// The time at which the watchdog is considered stalled.
    fn watchdog_deadline(&self) -> Instant {
        // The watchdog reports `Stopping` one stop timeout before the lease ends. Without that
        // report, this node must kill the command itself while the lease still lasts.
        let half = self.stop / 2;
        let is_report_due = !self.was_stopped && !half.is_zero();
        let early = self.lease_end.checked_sub(half).filter(|_| is_report_due);

        // In a planned stop, that report came long ago, and the watchdog may have stalled since.
        let early = early.or(self.drain_end.map(|_| self.lease_end));
        early.map_or(self.end + LATE, |early| early.min(self.end + LATE))
    }

    /// Asks the command to stop within the stop timeout.
    pub(crate) fn stop(&mut self) {
        if self.until.take().is_some() {
            self.end = self.end.min(Instant::now() + self.stop);
        }
    }

    /// Waits until all processes of the command have exited. Safe to cancel.
    pub(crate) async fn ended(&mut self) -> Ended {
        while self.status.is_none() {
            let deadline = self.watchdog_deadline();
            tokio::select! {
                biased;
                notice = self.notices.next() => match notice {
                    Some(Notice::Running(group)) => self.group = Some(group),
                    Some(Notice::Stopping) => {
                        self.was_stopped = true;
                        // A stop that the watchdog began by itself needs a deadline here too.
                        if self.drain_end.is_none() {
                            self.stop();
                        }
                    }
                    Some(Notice::Unstoppable) => self.is_unstoppable = true,
                    Some(Notice::Ended(status)) => {
                        (self.status, self.group) = (Some(ExitStatus::from_raw(status)), None);
                    }
                    None => break,
                },
                // This node may be the one that stalled, so the loop still reads the watchdog's
                // pending messages.
                () = sleep_until(deadline.into()), if self.killed.is_none() => self.kill(),
            }
        }
        self.kill();
        self.watchdog.wait().await.ok();

        // Only a watchdog that reported the end has seen all processes of the command exit.
        let give_up = self.killed.expect("it was set above") + EXIT_TIMEOUT;
        if self.status.is_none() && !orphans::kill_all(&self.unrelated, give_up).await {
            self.is_unstoppable = true;
        }
        match self.status {
            _ if self.is_unstoppable => Ended::Never,
            None => Ended::Killed,
            Some(status) if self.was_stopped => Ended::Stopped(status),
            Some(status) => Ended::ByItself(status),
        }
    }

    /// Kills any remaining processes. The watchdog goes first, or it would report that the command
    /// ended by itself.
    fn kill(&mut self) {
        self.killed.get_or_insert_with(Instant::now);
        self.watchdog.start_kill().ok();
        if let Some(group) = self.group.take() {
            signal_group(group, Signal::KILL).ok();
        }
    }
}

impl Ended {
    /// Whether the command exited without being asked to.
    pub(crate) fn is_by_itself(self) -> bool {
        matches!(self, Self::ByItself(_))
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ByItself(status) => write!(f, "the command ended by itself: {status}"),
            Self::Stopped(status) => write!(f, "the command has stopped: {status}"),
            Self::Killed => f.write_str("the command was killed: its watchdog died or stalled"),
            Self::Never => f.write_str(
                "the command switched to another user and could not be stopped: two copies may run at once",
            ),
        }
    }
}

/// Sends each new deadline to the watchdog, and closes the socket when the sender is dropped.
async fn renew(mut watchdog: Sender, mut until: watch::Receiver<Deadline>) {
    while until.changed().await.is_ok() {
        let deadline = *until.borrow_and_update();
        let time = MonotonicTime::of(deadline.until);
        let order = if deadline.is_draining {
            Order::Drain { drain_until: time }
        } else {
            Order::Run(time)
        };
        if !watchdog.send(order).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use synod_consensus::Epoch;
    use synod_engine::NodeId;

    use super::*;

    /// A command with the deadline `end` whose watchdog has reported exit code 3 and closed its
    /// socket.
    fn finished(end: Instant) -> RunningCommand {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        writeln!(theirs, "{}", serde_json::json!(Notice::Ended(3 << 8))).unwrap();
        RunningCommand {
            leadership: Leadership { epoch: Epoch(1), leader: NodeId(1) },
            started: Instant::now(),
            unrelated: Vec::new(),
            watchdog: Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap(),
            notices: split(ours).unwrap().0,
            _owned: None,
            until: Some(watch::Sender::new(Deadline { until: end, is_draining: false })),
            end,
            lease_end: end,
            drain_end: None,
            stop: Duration::ZERO,
            group: None,
            status: None,
            was_stopped: false,
            killed: None,
            is_unstoppable: false,
        }
    }

    #[tokio::test]
    async fn the_exit_status_survives_a_cancelled_wait() {
        let mut running = finished(Instant::now() + Duration::from_secs(600));
        let ended = loop {
            tokio::select! {
                biased;
                ended = running.ended() => break ended,
                () = std::future::ready(()) => tokio::task::yield_now().await,
            }
        };
        assert!(matches!(ended, Ended::ByItself(status) if status.code() == Some(3)), "{ended}");
    }

    #[tokio::test]
    async fn a_stalled_node_reads_the_pending_notices_of_its_watchdog() {
        let mut running = finished(Instant::now() - 10 * LATE);
        // The node may first learn that it no longer leads.
        running.stop();
        let ended = running.ended().await;
        assert!(matches!(ended, Ended::ByItself(status) if status.code() == Some(3)), "{ended}");
    }
}
