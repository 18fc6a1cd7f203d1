//! A node's main loop: takes part in the election, reports the leader, and runs the command while
//! it leads.

use std::time::Instant;

use serde_json::{Value, json};
use synod_election::Reign;
use synod_runtime::StopReason;

use crate::campaign::{Campaign, Standing};
use crate::config::{Config, Error};
use crate::tenure::{Ended, Tenure};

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
    pub fn told_by(&self, node: u64) -> String {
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

/// Runs a node until `asked` completes, and returns its output. Returns `None` if the command exits
/// successfully by itself.
///
/// # Errors
/// [`Error`], also if the command exits by itself with a failure.
pub async fn run<T>(
    config: &Config,
    asked: impl Future<Output = T>,
    tell: impl FnMut(Event),
) -> Result<Option<T>, Error> {
    config.check()?;
    tokio::pin!(asked);
    let campaign = Campaign::start(config)?;
    let mut node = Node { config, campaign, tell, told: None, tenure: None, last: None };
    loop {
        node.act()?;
        tokio::select! {
            how = &mut asked => {
                node.stop().await;
                return Ok(Some(how));
            }
            ended = ended(&mut node.tenure) => {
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
async fn ended(tenure: &mut Option<Tenure>) -> Ended {
    match tenure {
        Some(tenure) => tenure.ended().await,
        None => std::future::pending().await,
    }
}

struct Node<'a, F> {
    config: &'a Config,
    campaign: Campaign,
    tell: F,
    /// The last leadership that was reported.
    told: Option<Option<Reign>>,
    tenure: Option<Tenure>,
    /// The last leadership in which the command ran. The command runs only once per epoch, because
    /// the epoch could not distinguish a second run from the first one's in-flight work.
    last: Option<Reign>,
}

impl<F: FnMut(Event)> Node<'_, F> {
    /// Reports a change of leader, and starts, renews or stops the command accordingly.
    fn act(&mut self) -> Result<(), Error> {
        let Standing { reign, until } = *self.campaign.standing.borrow_and_update();
        if self.told != Some(reign) {
            self.told = Some(reign);
            let epoch = |reign| self.config.epoch(reign);
            (self.tell)(reign.map_or(Event::Leaderless, |reign| Event::Led {
                leader: reign.leader.0,
                epoch: epoch(reign),
            }));
        }
        match (&mut self.tenure, until.zip(reign)) {
            (Some(tenure), Some((until, reign))) if tenure.reign == reign => tenure.renew(until),
            (Some(tenure), _) => tenure.stop(),
            (None, _) if self.last.is_some() && self.last == reign => {
                reign.into_iter().for_each(|reign| self.campaign.anew(reign));
            }
            // With less time left, the command would be stopped immediately.
            (None, Some((until, reign))) if until > Instant::now() + self.config.stop() => {
                self.begin(reign, until)?;
            }
            (None, _) => {}
        }
        Ok(())
    }

    /// Starts the command, if there is one.
    fn begin(&mut self, reign: Reign, until: Instant) -> Result<(), Error> {
        let Some(command) = &self.config.command else { return Ok(()) };
        let tenure = Tenure::begin(self.config, command, reign, until)?;
        let epoch = self.config.epoch(reign);
        (self.tell)(Event::Started { epoch, watchdog: tenure.pid() });
        (self.tenure, self.last) = (Some(tenure), Some(reign));
        Ok(())
    }

    /// Handles the end of the command. If it ended by itself, leaves the election, since leading is
    /// then useless. Returns whether the node should exit.
    async fn end(&mut self, ended: Ended) -> Result<bool, Error> {
        self.tenure = None;
        (self.tell)(Event::Stopped(ended));
        let Ended::ByItself(status) = ended else { return Ok(false) };
        self.campaign.stop().await;
        if status.success() { Ok(true) } else { Err(Error::Ended(ended)) }
    }

    /// Handles an election that stopped by itself.
    async fn fail<T>(&mut self) -> Result<Option<T>, Error> {
        let reason = self.campaign.ended().await;
        self.rest().await;
        match reason {
            StopReason::Shutdown => Ok(None),
            StopReason::Damaged(what) | StopReason::Fatal(what) => Err(Error::Stopped(what)),
        }
    }

    /// Stops the command before the election, so that no other node leads while the command runs.
    async fn stop(&mut self) {
        self.rest().await;
        self.campaign.stop().await;
    }

    /// Stops the command and waits for it.
    async fn rest(&mut self) {
        if let Some(mut tenure) = self.tenure.take() {
            tenure.stop();
            let ended = tenure.ended().await;
            (self.tell)(Event::Stopped(ended));
        }
    }
}
