//! One node: takes part, tells who leads, and has the command run while it does itself.

use std::time::Instant;

use serde_json::{Value, json};
use synod_election::Reign;
use synod_runtime::StopReason;

use crate::campaign::{Campaign, Standing};
use crate::config::{Config, Error};
use crate::tenure::{Ended, Tenure};

/// What a node tells.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A node leads, this one or another.
    Led {
        /// Which.
        leader: u64,
        /// Higher than that of any leader before.
        epoch: u64,
    },
    /// Nobody leads, as far as this node knows.
    Leaderless,
    /// The command runs.
    Started {
        /// In which epoch.
        epoch: u64,
        /// The process that watches over it.
        watchdog: Option<u32>,
    },
    /// The command runs no more.
    Stopped(Ended),
}

impl Event {
    /// For programs.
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

    /// For people, in the words of this node.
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

/// Runs a node until it is `asked` to stop, and returns how it was asked; or until its command ends by itself.
///
/// # Errors
/// [`Error`]: also if the command ended by itself, and not well.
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

/// How the command ended, once it has; never if none runs.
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
    /// Who led when that was told last.
    told: Option<Option<Reign>>,
    tenure: Option<Tenure>,
    /// The last reign in which the command ran. It runs once in each: what it left under way cannot be told
    /// from what the next one does.
    last: Option<Reign>,
}

impl<F: FnMut(Event)> Node<'_, F> {
    /// Does what follows from who leads.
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
            // Else it would be stopped at once.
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

    /// The command has ended. If nobody asked it to, there is no use in leading: whether that is so.
    async fn end(&mut self, ended: Ended) -> Result<bool, Error> {
        self.tenure = None;
        (self.tell)(Event::Stopped(ended));
        let Ended::ByItself(status) = ended else { return Ok(false) };
        self.campaign.stop().await;
        if status.success() { Ok(true) } else { Err(Error::Ended(ended)) }
    }

    /// The election stopped by itself.
    async fn fail<T>(&mut self) -> Result<Option<T>, Error> {
        let reason = self.campaign.ended().await;
        self.rest().await;
        match reason {
            StopReason::Shutdown => Ok(None),
            StopReason::Damaged(what) | StopReason::Fatal(what) => Err(Error::Stopped(what)),
        }
    }

    /// Stops the command, then the election: in this order nobody leads meanwhile.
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
