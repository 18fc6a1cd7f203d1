//! A node's main loop: takes part in the election, reports the leader, and runs the command while
//! it leads.

use std::time::Instant;

use serde_json::{Value, json};
use synod_election::Leadership;
use synod_runtime::StopReason;

use crate::campaign::{Campaign, LeaderStatus};
use crate::command::{Ended, RunningCommand};
use crate::config::{Config, Error};

/// An event that a node reports.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A node leads, this one or another.
    Led {
        /// The leader's id.
        leader: u64,
        /// The leader's epoch, higher than that of any earlier leader.
        epoch: u64,
    },
    /// This node knows no leader.
    Leaderless,
    /// The command was started.
    Started {
        /// The epoch in which the command runs.
        epoch: u64,
        /// The process id of the command's watchdog.
        watchdog: Option<u32>,
    },
    /// The command has ended.
    Stopped(Ended),
}

impl Event {
    /// Formats the event as JSON.
    #[must_use]
    pub fn as_json(&self) -> Value {
        match self {
            Self::Led { leader, epoch } => {
                json!({ "event": "led", "leader": leader, "epoch": epoch })
            }
            Self::Leaderless => json!({ "event": "leaderless" }),
            Self::Started { epoch, watchdog } => {
                json!({ "event": "started", "epoch": epoch, "watchdog": watchdog })
            }
            Self::Stopped(ended) => {
                json!({ "event": "stopped", "asked": !ended.is_by_itself(), "how": ended.to_string() })
            }
        }
    }

    /// Formats the event as text, from the point of view of `node`.
    #[must_use]
    pub fn describe(&self, node: u64) -> String {
        match self {
            Self::Led { leader, epoch } if *leader == node => {
                format!("this node leads, epoch {epoch}")
            }
            Self::Led { leader, epoch } => format!("node {leader} leads, epoch {epoch}"),
            Self::Leaderless => "nobody leads".to_owned(),
            Self::Started { epoch, .. } => format!("the command runs, epoch {epoch}"),
            Self::Stopped(ended) => ended.to_string(),
        }
    }
}

/// Runs a node until `stop_request` completes, and returns its output. Returns `None` if the
/// command exits successfully by itself.
///
/// # Errors
/// [`Error`], also if the command exits by itself with a failure.
pub async fn run<T>(
    config: &Config,
    stop_request: impl Future<Output = T>,
    report: impl FnMut(Event),
) -> Result<Option<T>, Error> {
    config.check()?;
    tokio::pin!(stop_request);
    let campaign = Campaign::start(config)?;
    let mut node = Node { config, campaign, report, reported: None, running: None, last: None };
    loop {
        node.reconcile()?;
        tokio::select! {
            how = &mut stop_request => {
                node.stop().await;
                return Ok(Some(how));
            }
            ended = ended(&mut node.running) => {
                if node.end(ended).await? {
                    return Ok(None);
                }
            }
            changed = node.campaign.standing.changed() => {
                if changed.is_err() {
                    return node.fail().await;
                }
            }
        }
    }
}

/// Waits for the command to end. Never completes if none is running.
async fn ended(running: &mut Option<RunningCommand>) -> Ended {
    match running {
        Some(running) => running.ended().await,
        None => std::future::pending().await,
    }
}

struct Node<'a, F> {
    config: &'a Config,
    campaign: Campaign,
    report: F,
    /// The last leadership that was reported.
    reported: Option<Option<Leadership>>,
    running: Option<RunningCommand>,
    /// The last leadership in which the command ran. The command runs only once per epoch, because
    /// the epoch could not distinguish a second run from the first one's in-flight work.
    last: Option<Leadership>,
}

impl<F: FnMut(Event)> Node<'_, F> {
    /// Reports a change of leader, and starts, renews or stops the command accordingly.
    fn reconcile(&mut self) -> Result<(), Error> {
        let LeaderStatus { reign: leadership, until } = *self.campaign.standing.borrow_and_update();
        if self.reported != Some(leadership) {
            self.reported = Some(leadership);
            let epoch = |leadership| self.config.epoch(leadership);
            (self.report)(leadership.map_or(Event::Leaderless, |leadership| Event::Led {
                leader: leadership.leader.0,
                epoch: epoch(leadership),
            }));
        }
        match (&mut self.running, until.zip(leadership)) {
            (Some(running), Some((until, leadership))) if running.leadership == leadership => {
                running.renew(until);
            }
            (Some(running), _) => running.stop(),
            (None, _) if self.last.is_some() && self.last == leadership => {
                leadership.into_iter().for_each(|leadership| self.campaign.reelect(leadership));
            }
            // With less time left, the command would be stopped immediately.
            (None, Some((until, leadership))) if until > Instant::now() + self.config.stop() => {
                self.begin(leadership, until)?;
            }
            (None, _) => {}
        }
        Ok(())
    }

    /// Starts the command, if there is one.
    fn begin(&mut self, leadership: Leadership, until: Instant) -> Result<(), Error> {
        let Some(command) = &self.config.command else { return Ok(()) };
        let running = RunningCommand::begin(self.config, command, leadership, until)?;
        let epoch = self.config.epoch(leadership);
        (self.report)(Event::Started { epoch, watchdog: running.pid() });
        (self.running, self.last) = (Some(running), Some(leadership));
        Ok(())
    }

    /// Handles the end of the command. If it ended by itself, leaves the election, since leading is
    /// then useless. Returns whether the node should exit.
    async fn end(&mut self, ended: Ended) -> Result<bool, Error> {
        self.running = None;
        (self.report)(Event::Stopped(ended));
        let Ended::ByItself(status) = ended else { return Ok(false) };
        self.campaign.stop().await;
        if status.success() { Ok(true) } else { Err(Error::Ended(ended)) }
    }

    /// Handles an election that stopped by itself.
    async fn fail<T>(&mut self) -> Result<Option<T>, Error> {
        let reason = self.campaign.ended().await;
        self.stop_command().await;
        match reason {
            StopReason::Shutdown => Ok(None),
            StopReason::Damaged(what) | StopReason::Fatal(what) => Err(Error::Stopped(what)),
        }
    }

    /// Stops the command before the election, so that no other node leads while the command runs.
    async fn stop(&mut self) {
        self.stop_command().await;
        self.campaign.stop().await;
    }

    /// Stops the command and waits for it.
    async fn stop_command(&mut self) {
        if let Some(mut running) = self.running.take() {
            running.stop();
            let ended = running.ended().await;
            (self.report)(Event::Stopped(ended));
        }
    }
}
