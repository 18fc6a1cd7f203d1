//! Whether a running node is in the election.
//!
//! Where the highest id wins, an unfit node must leave, or it would always be elected. With a
//! replicated log it stays, because the majority needs its vote.
//!
//! Without a log, a node that has not shown that it works again is on *standby*. It receives the
//! election's messages, but sends none. It joins when they stop, because no other node is left.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use synod_runtime::{Lock, StartError, StopReason};
use tokio::sync::watch;
use tracing::warn;

use crate::campaign::{Campaign, LeaderStatus};
use crate::config::{Algorithm, Config, Error};
use crate::group::{Group, Health, Report};
use crate::notes::Note;
use crate::options::{CampaignOptions, Options};
use crate::upkeep;

/// The silence, in leader timeouts, after which a node on standby joins. An election takes two.
const SILENT_TIMEOUTS: usize = 4;

/// The silence that a node on standby has observed.
struct Standby {
    silence: Duration,
    checked: Instant,
}

#[derive(Default)]
pub(super) struct Participation {
    standby: Option<Standby>,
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
            config.find_peers(options.campaign.key.as_ref())?;
            participation.lock = Some(Lock::take(&config.dir).map_err(StartError::from)?);
        }
        Ok(participation)
    }

    /// Whether a node that describes itself with `own` belongs in the election.
    pub(super) fn is_wanted(config: &Config, own: Report) -> bool {
        config.algorithm.has_log() || own.health == Health::Healthy
    }

    pub(super) fn is_standby(&self) -> bool {
        self.standby.is_some()
    }

    /// Goes on standby, or stays there. Returns whether all other nodes have left the election.
    pub(super) async fn stand_by(
        &mut self,
        config: &Config,
        options: &Options,
    ) -> Result<bool, Error> {
        if self.standby.is_none() {
            self.leave(config).await?;
            self.lock = None;
            let standby = CampaignOptions { is_standby: true, ..options.campaign.clone() };
            self.campaign = Some(Campaign::start_with(config, &standby)?);
        }
        let campaign = self.campaign.as_ref().expect("a node on standby has a campaign");
        let now = Instant::now();
        let standby = self.standby.get_or_insert(Standby { silence: Duration::ZERO, checked: now });

        // After a stall of this process, the messages of that time may still wait in the socket.
        let step = (now - std::mem::replace(&mut standby.checked, now)).min(config.timeout());
        let has_received = campaign.has_received.swap(false, Ordering::Relaxed);
        standby.silence = if has_received { Duration::ZERO } else { standby.silence + step };

        // In a large group, a ring's election takes longer, and gossip reaches a node more rarely.
        let timeouts = SILENT_TIMEOUTS.max(config.peers.len());
        Ok(standby.silence >= config.timeout() * timeouts as u32)
    }

    /// Joins the election, unless the node is in it. A node on standby must leave first.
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
        let is_local = options.addresses.is_some();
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
        self.standby = None;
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

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    async fn stands_by_until_the_other_node_is_gone(algorithm: Algorithm) {
        let dir = tempfile::tempdir().unwrap();
        let ports = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let peers = [1, 2].map(|id| (id, ports[id as usize - 1].local_addr().unwrap().to_string()));
        drop(ports);
        let [low, high] = [1, 2].map(|id| Config {
            algorithm,
            timeout_ms: 500,
            ..Config::new(id, peers.clone(), dir.path().join(id.to_string()))
        });
        let pause = || tokio::time::sleep(Duration::from_millis(20));
        let mut other = Campaign::start(&low).unwrap();
        other.standing.wait_for(|status| status.until.is_some()).await.unwrap();

        let mut node = Participation::default();
        let options = Options::default();
        let start = Instant::now();
        while start.elapsed() < high.timeout() * 5 {
            assert!(!node.stand_by(&high, &options).await.unwrap(), "{algorithm:?}");
            assert!(other.standing.borrow().until.is_some(), "{algorithm:?}: it was preempted");
            pause().await;
        }

        other.stop().await;
        while !node.stand_by(&high, &options).await.unwrap() {
            pause().await;
        }
        node.leave(&high).await.unwrap();
        node.join(&high, &options, &watch::Sender::default()).unwrap();
        while node.status().until.is_none() {
            pause().await;
        }
    }

    #[tokio::test]
    async fn a_node_on_standby_preempts_nobody_and_can_lead_when_it_is_alone() {
        let all = async {
            tokio::join!(
                stands_by_until_the_other_node_is_gone(Algorithm::Bully),
                stands_by_until_the_other_node_is_gone(Algorithm::Ring),
                stands_by_until_the_other_node_is_gone(Algorithm::Lelann),
                stands_by_until_the_other_node_is_gone(Algorithm::Maximum),
            )
        };
        tokio::time::timeout(Duration::from_secs(60), all).await.unwrap();
    }
}
