//! Whether a running node is in the election.
//!
//! Where the highest id wins, an unfit node must leave, or it would always be elected. With a
//! replicated log it stays, because the majority needs its vote.

use synod_runtime::solo::Peers;
use synod_runtime::{Lock, StartError, StopReason};
use tokio::sync::watch;
use tracing::warn;

use crate::campaign::{Campaign, LeaderStatus};
use crate::config::{Algorithm, Config, Error};
use crate::group::{Group, Health, Report};
use crate::notes::Note;
use crate::options::{CampaignOptions, Options};
use crate::upkeep;

#[derive(Default)]
pub(super) struct Participation {
    campaign: Option<Campaign>,
    /// Keeps other processes out of the directory while no campaign does.
    lock: Option<Lock>,
    upkeep: Option<tokio::task::JoinHandle<()>>,
}

impl Participation {
    /// Joins the election if the node belongs there, and otherwise only locks the directory.
    pub(super) fn start(
        config: &Config,
        options: &Options,
        own: &watch::Sender<Report>,
    ) -> Result<Self, Error> {
        let mut participation = Self::default();
        let report = *own.borrow();
        if Self::is_wanted(config, report) {
            participation.join(config, options, own)?;
        } else {
            Peers::find(&config.peers)?.address(config.id)?;
            participation.lock = Some(Lock::take(&config.dir).map_err(StartError::from)?);
        }
        Ok(participation)
    }

    /// Whether a node that describes itself with `own` belongs in the election.
    pub(super) fn is_wanted(config: &Config, own: Report) -> bool {
        config.algorithm.has_log() || own.health == Health::Healthy
    }

    /// Joins the election, unless the node is in it.
    pub(super) fn join(
        &mut self,
        config: &Config,
        options: &Options,
        own: &watch::Sender<Report>,
    ) -> Result<(), Error> {
        if self.campaign.is_some() {
            return Ok(());
        }
        self.lock = None;
        let is_local = options.floating().is_some();
        let campaign_options = CampaignOptions { is_local, ..options.campaign.clone() };
        let campaign = self.campaign.insert(Campaign::start_with(config, &campaign_options)?);

        if let Some(group) = &campaign.group {
            warn_if_not_admitted(config, group);
            let has_lease = config.algorithm != Algorithm::Zab;
            let upkeep = upkeep::run(group.clone(), own.subscribe(), has_lease, config.timeout());
            self.upkeep = Some(synod_io::task::spawn(upkeep));
        }
        Ok(())
    }

    /// Leaves the election, if the node is in it, and keeps the directory.
    pub(super) async fn leave(&mut self, config: &Config) -> Result<(), Error> {
        if self.campaign.is_none() {
            return Ok(());
        }
        if let StopReason::Damaged(what) | StopReason::Fatal(what) = self.stop(None).await {
            return Err(Error::Stopped(what));
        }
        self.lock = Some(Lock::take(&config.dir).map_err(StartError::from)?);
        Ok(())
    }

    /// Ends the campaign. A leader first hands over, preferably to `successor`.
    pub(super) async fn stop(&mut self, successor: Option<u64>) -> StopReason {
        if let Some(upkeep) = self.upkeep.take() {
            upkeep.abort();
        }
        match self.campaign.take() {
            Some(mut campaign) => campaign.stop_for(successor).await,
            None => StopReason::Shutdown,
        }
    }

    pub(super) fn campaign(&self) -> Option<&Campaign> {
        self.campaign.as_ref()
    }

    pub(super) fn group(&self) -> Option<&Group> {
        self.campaign.as_ref()?.group.as_ref()
    }

    /// The current leadership. Marks it as seen.
    pub(super) fn status(&mut self) -> LeaderStatus {
        let seen = |campaign: &mut Campaign| *campaign.standing.borrow_and_update();
        self.campaign.as_mut().map(seen).unwrap_or_default()
    }

    pub(super) fn set_lease_in_use(&self, is_in_use: bool) {
        self.campaign.iter().for_each(|campaign| campaign.set_lease_in_use(is_in_use));
    }

    /// Waits for a change of the election's state. Returns false if the election has ended.
    pub(super) async fn changed(&mut self) -> bool {
        match &mut self.campaign {
            Some(campaign) => campaign.standing.changed().await.is_ok(),
            None => std::future::pending().await,
        }
    }

    /// Waits for the election to end, and returns the reason.
    pub(super) async fn ended(&mut self) -> StopReason {
        match &mut self.campaign {
            Some(campaign) => campaign.ended().await,
            None => StopReason::Shutdown,
        }
    }
}

/// Prints the command that admits this node, if its directory is not a member's yet.
fn warn_if_not_admitted(config: &Config, group: &Group) {
    let status = group.handle.status();
    let own = config.peers.iter().find(|(id, _)| *id == config.id);
    if let Some((id, address)) = own.filter(|_| upkeep::awaits_admission(&status)) {
        warn!(
            "the other nodes refuse this node until it is admitted; on one of them, run: synod elect \
             replace {id}={address} --incarnation {:016x} --dir ITS_DIR",
            status.incarnation.0
        );
    }
}

/// The offset of epochs that an earlier run recorded.
pub(super) fn recorded_epochs_above(config: &Config) -> Result<u64, Error> {
    let note = Note::epochs_above(&config.dir);
    let unreadable = |error| StartError::Io { path: note.path().into(), error };
    let epochs_above = note.read().map_err(unreadable)?.unwrap_or(0);
    if epochs_above > config.epochs_above {
        warn!("counting epochs above {epochs_above}, the --epochs-above of an earlier run");
    }
    Ok(epochs_above)
}
