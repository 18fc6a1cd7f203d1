//! One run of this node's command, during one period of leadership.

use std::fmt;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use synod_election::Reign;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::sleep_until;

use crate::config::{self, Config};
use crate::leash::{Hearing, Moment, Saying, Word, ends};
use crate::watchdog;

/// Time past the command's deadline after which the watchdog is considered stalled.
const LATE: Duration = Duration::from_millis(100);

/// A running command and the watchdog process that supervises it.
pub(crate) struct Tenure {
    pub(crate) reign: Reign,
    watchdog: Child,
    words: Hearing,
    /// Publishes the command's deadline. Dropping the sender stops the command.
    until: Option<watch::Sender<Instant>>,
    /// The time by which the command must have stopped.
    end: Instant,
    stop: Duration,
    /// The command's process group, while any of its processes may be alive.
    group: Option<Pid>,
    status: Option<ExitStatus>,
    was_stopped: bool,
    was_killed: bool,
    defies: bool,
}

/// The way in which a command ended.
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

impl Tenure {
    /// Starts the command, which may run until `until`.
    pub(crate) fn begin(
        config: &Config,
        what: &config::Command,
        reign: Reign,
        until: Instant,
    ) -> std::io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut command = Command::new(&what.synod);
        command
            .args(watchdog::arguments(Moment::of(until), config.stop_ms))
            .args(&what.words)
            .env("SYNOD_EPOCH", config.epoch(reign).to_string())
            .env("SYNOD_NODE", config.id.to_string())
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            // Ctrl-C must reach only the node, which then stops the command in an orderly way.
            .process_group(0);
        let watchdog = command.spawn()?;
        let (words, tell) = ends(ours)?;
        let (sender, changes) = watch::channel(until);
        tokio::spawn(renew(tell, changes));
        Ok(Self {
            reign,
            watchdog,
            words,
            until: Some(sender),
            end: until,
            stop: config.stop(),
            group: None,
            status: None,
            was_stopped: false,
            was_killed: false,
            defies: false,
        })
    }

    /// The watchdog's process id.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.watchdog.id()
    }

    /// Moves the command's deadline, unless it was already asked to stop.
    pub(crate) fn renew(&mut self, until: Instant) {
        if let Some(last) = &self.until {
            self.end = until;
            last.send_if_modified(|last| std::mem::replace(last, until) != until);
        }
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
            tokio::select! {
                word = self.words.next() => match word {
                    Some(Word::Runs(group)) => self.group = Pid::from_raw(group),
                    Some(Word::Stops) => self.was_stopped = true,
                    Some(Word::Defies) => self.defies = true,
                    Some(Word::Ended(status)) => {
                        (self.status, self.group) = (Some(ExitStatus::from_raw(status)), None);
                    }
                    None => break,
                },
                // This node may be the one that stalled, so the loop still reads the watchdog's
                // pending messages.
                () = sleep_until((self.end + LATE).into()), if !self.was_killed => self.kill(),
            }
        }
        self.kill();
        self.watchdog.wait().await.ok();
        match self.status {
            _ if self.defies => Ended::Never,
            None => Ended::Killed,
            Some(status) if self.was_stopped => Ended::Stopped(status),
            Some(status) => Ended::ByItself(status),
        }
    }

    /// Kills any remaining processes. The watchdog goes first, or it would report that the command
    /// ended by itself.
    fn kill(&mut self) {
        self.was_killed = true;
        self.watchdog.start_kill().ok();
        if let Some(group) = self.group.take() {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

impl Ended {
    /// Whether the command exited without being asked to.
    #[must_use]
    pub fn is_by_itself(self) -> bool {
        matches!(self, Self::ByItself(_))
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ByItself(status) => write!(f, "the command ended by itself: {status}"),
            Self::Stopped(status) => write!(f, "the command has stopped: {status}"),
            Self::Killed => f.write_str("the command was killed: its watchdog was gone, or late"),
            Self::Never => f.write_str(
                "the command became another user and could not be stopped: there may be two soon",
            ),
        }
    }
}

/// Sends each new deadline to the watchdog, and closes the socket when the sender is dropped.
async fn renew(mut watchdog: Saying, mut until: watch::Receiver<Instant>) {
    while until.changed().await.is_ok() {
        let moment = Moment::of(*until.borrow_and_update());
        if !watchdog.say(moment).await {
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

    /// A tenure until `end` whose watchdog has reported exit code 3 and closed its socket.
    fn over(end: Instant) -> Tenure {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        writeln!(theirs, "{}", serde_json::json!(Word::Ended(3 << 8))).unwrap();
        Tenure {
            reign: Reign { epoch: Epoch(1), leader: NodeId(1) },
            watchdog: Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap(),
            words: ends(ours).unwrap().0,
            until: Some(watch::Sender::new(end)),
            end,
            stop: Duration::ZERO,
            group: None,
            status: None,
            was_stopped: false,
            was_killed: false,
            defies: false,
        }
    }

    #[tokio::test]
    async fn how_a_command_ended_is_not_forgotten_when_the_node_attends_to_something_else() {
        let mut tenure = over(Instant::now() + Duration::from_secs(600));
        let ended = loop {
            tokio::select! {
                biased;
                ended = tenure.ended() => break ended,
                () = std::future::ready(()) => tokio::task::yield_now().await,
            }
        };
        assert!(matches!(ended, Ended::ByItself(status) if status.code() == Some(3)), "{ended}");
    }

    #[tokio::test]
    async fn a_node_that_stood_still_hears_what_its_watchdog_said_meanwhile() {
        let mut tenure = over(Instant::now() - 10 * LATE);
        // The node may first learn that it no longer leads.
        tenure.stop();
        let ended = tenure.ended().await;
        assert!(matches!(ended, Ended::ByItself(status) if status.code() == Some(3)), "{ended}");
    }
}
