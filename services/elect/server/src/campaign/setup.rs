//! Starts the election of each algorithm, and translates its state into a [`LeaderStatus`].

use std::future::pending;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use synod_consensus::Epoch;
use synod_election::{Event, Leadership, Request, bully, maximum, ring};
use synod_engine::{ClusterId, Engine, GroupId, NodeId, SmallMap};
use synod_engines::EngineName;
use synod_engines::settings::LogSettings;
use synod_hosted_logs::create_log;
use synod_log::Part;
use synod_runtime::solo::{self, Sight, User};
use synod_runtime::{
    AnySeed, Endpoints, HostedEngine, Identity, Limits, NodeConfig, NodeStatus, Oneshot, StartError,
};
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use super::silent::Silent;
use super::{Campaign, LeaderStatus, LogElection};
use crate::config::{Algorithm, Config, Error};
use crate::group::{Group, GroupState, Machine};
use crate::notes::Note;
use crate::options::CampaignOptions;

/// Maximum difference in clock speed between two nodes. Ordinary clocks differ a hundred times
/// less.
const MAX_DRIFT_PERCENT: u8 = 1;

/// A node's identity, directory and addresses.
struct NodeSetup {
    node: NodeId,
    cluster: ClusterId,
    dir: PathBuf,
    address: SocketAddr,
    peers: SmallMap<NodeId, SocketAddr>,
    /// The peers' addresses as configured, before name resolution.
    names: SmallMap<NodeId, String>,
    leader_timeout: Duration,
    epochs_above: Arc<AtomicU64>,
    options: CampaignOptions,
}

/// Joins the election of the configured algorithm.
pub(super) fn start(config: &Config, options: &CampaignOptions) -> Result<Campaign, Error> {
    let peers = config.find_peers(options.key.as_ref())?;
    let address = peers.address(config.id)?;

    // The cluster's id is stored, and peers compare it, so this text must never change.
    let ids: Vec<&NodeId> = peers.addresses.keys().collect();
    let name = format!("elect {} {:?} {ids:?}", config.name, config.algorithm);

    // An unusable directory is reported when the node starts on it.
    let recorded = Note::epochs_above(&config.dir).read().ok().flatten().unwrap_or(0);
    let setup = NodeSetup {
        node: NodeId(config.id),
        cluster: ClusterId(synod_codec::hash(name.as_bytes())),
        dir: config.dir.clone(),
        address,
        peers: peers.addresses,
        names: peers.names,
        leader_timeout: config.timeout(),
        epochs_above: Arc::new(recorded.max(config.epochs_above).into()),
        options: options.clone(),
    };
    let (node, silence_ms) = (setup.node, config.timeout_ms);
    let nodes = setup.peers.keys().copied();
    let ring = |variant| ring::Config {
        heartbeat_ms: silence_ms / 5,
        silence_ms,
        delay_ms: silence_ms / 10,
        variant,
        ..ring::Config::new(node, nodes.clone())
    };
    let started = match config.algorithm {
        Algorithm::Raft => return setup.join_log(EngineName::Raft),
        Algorithm::Paxos => return setup.join_log(EngineName::Paxos),
        Algorithm::Zab => return setup.join_log(EngineName::Zab),
        Algorithm::Bully => setup.join::<bully::Bully>(bully::Config {
            heartbeat_ms: silence_ms / 5,
            silence_ms,
            delay_ms: silence_ms / 5,
            ..bully::Config::new(node, nodes)
        }),
        Algorithm::Ring => setup.join::<ring::Ring>(ring(ring::Variant::ChangRoberts)),
        Algorithm::Lelann => setup.join::<ring::Ring>(ring(ring::Variant::LeLann)),
        Algorithm::Maximum => {
            let config = maximum::Config::new(node, nodes);
            let rounds = config.silence_ms / config.round_ms;
            setup.join::<maximum::Maximum>(config.at_rounds_of((silence_ms / rounds).max(1)))
        }
    };
    Ok(started?)
}

impl NodeSetup {
    fn endpoints(&self) -> Result<Endpoints, StartError> {
        let open =
            Endpoints::fixed_group(self.names.clone()).share_maximum(self.epochs_above.clone());
        let Some(key) = self.options.key.clone() else { return Ok(open) };
        open.key(key).map_err(|error| StartError::Io { path: self.dir.clone(), error })
    }

    /// Joins a standalone election.
    fn join<E>(&self, engine: E::Config) -> Result<Campaign, StartError>
    where
        E: HostedEngine + Engine<Request = Request, Event = Event>,
    {
        if self.options.is_standby {
            return self.host::<Silent<E>>(engine);
        }
        self.host::<E>(engine)
    }

    fn host<E>(&self, engine: E::Config) -> Result<Campaign, StartError>
    where
        E: HostedEngine + Engine<Request = Request, Event = Event>,
    {
        let (leaders, leadership) = watch::channel(None);
        let has_received = Arc::new(AtomicBool::new(false));
        let listener = Listener { leaders, has_received: has_received.clone() };
        let Self { node, cluster, dir, address, peers, leader_timeout, .. } = self;
        let config = solo::Config::new(*node, *cluster, dir, *address, peers.clone());
        let running = solo::start_at::<E, _>(&config, &self.endpoints()?, |_| engine, listener)?;

        // A new directory may replace a lost one, and the node may elect itself before its peers
        // can refuse it. They send something within a timeout, so it does not act until then.
        let is_new = !running.identity().has_met_peers() && peers.len() > 1;
        let acts_from =
            Instant::now() + if is_new { *leader_timeout * 3 / 2 } else { Duration::ZERO };
        let me = *node;
        let standing =
            follow(me, leadership, pending(), *leader_timeout, move |leadership, timeout_end| {
                let is_early = |own: &Leadership| own.leader == me && Instant::now() < acts_from;
                let leadership = leadership.filter(|leadership| !is_early(leadership));
                LeaderStatus { leadership, until: Some(timeout_end) }
            });
        let mut campaign = Campaign::supervise(standing, running, self.epochs_above.clone());
        campaign.has_received = has_received;
        Ok(campaign)
    }

    /// Takes part in the elections of a replicated log.
    fn join_log(&self, engine: EngineName) -> Result<Campaign, Error> {
        let Self { node, cluster, dir, address, peers, leader_timeout, .. } = self;
        let config = NodeConfig {
            engine: engine.written(),
            joins: self.options.joins,
            limits: Limits {
                log_segment_bytes: 16 << 20,
                log_spare_segments: 1,
                ..Limits::default()
            },
            ..NodeConfig::new(*node, *cluster, dir, *address, SmallMap::new())
        };
        refuse_founder_that_joins(&config)?;

        let part = |identity: &Identity| {
            let founder = Part::founder(*node, peers.keys().copied());
            if identity.incarnation.is_newcomer() {
                founder.reborn(identity.incarnation)
            } else {
                Part { incarnation: Some(identity.incarnation), ..founder }
            }
        };
        let (published, state) = watch::channel(GroupState::default());
        let mut waited = Ok(());
        let running = synod_runtime::start_mixed(&config, self.endpoints()?, |identity| {
            // Here this node owns the directory and has made no promise yet.
            waited = wait_out_old_timeout(dir, leader_timeout.as_millis() as u64);
            let log = create_log(engine, part(identity), &self.log_settings());
            let machine = Machine::new(published);
            let seed = AnySeed::on_log::<_, Oneshot<Machine>, ()>(GroupId(0), log, machine);
            // A handover by the runtime would happen before the command is stopped.
            vec![seed.keeps_leadership()]
        })?;
        waited.map_err(|error| StartError::Io { path: dir.clone(), error })?;

        let handle = running.group(GroupId(0)).expect("the node was started with this group");
        let group = Group { handle, state };
        let mut lease = LeaseTracker::new(*leader_timeout);
        let resigned_epoch = lease.resigned_epoch.clone();
        let compute_status = move |status: &NodeStatus, timeout_end| {
            let epoch = status.log.epoch;
            let leadership = status.log.leader.map(|leader| Leadership { epoch, leader });
            // ZAB has no leases.
            let until =
                if engine == EngineName::Zab { Some(timeout_end) } else { lease.end(status) };
            LeaderStatus { leadership, until }
        };

        // The log's channel stays open as long as any handle exists, so the end needs a signal.
        let (alive, ended) = oneshot::channel();
        let ended = async { drop(ended.await) };
        let changes = group.handle.changes();
        let standing = follow(*node, changes, ended, *leader_timeout, compute_status);
        if self.options.is_local {
            synod_io::task::spawn(hasten_leases(group.clone(), standing.clone(), *node));
        }

        let election = LogElection {
            node: running,
            group: group.clone(),
            resigned_epoch,
            leader_timeout: *leader_timeout,
            _alive: alive,
        };
        let mut campaign = Campaign::supervise(standing, election, self.epochs_above.clone());
        campaign.group = Some(group);
        Ok(campaign)
    }

    fn log_settings(&self) -> LogSettings {
        let timeout_ms = self.leader_timeout.as_millis() as u64;
        // Votes split if two timers fire within one round trip.
        let spread_ms = if self.options.is_local { timeout_ms / 10 } else { timeout_ms / 2 };
        LogSettings {
            election_timeout_min_ms: Some(timeout_ms),
            election_timeout_max_ms: Some(timeout_ms + spread_ms),
            heartbeat_ms: Some(timeout_ms / 10),
            lease_max_drift_percent: Some(MAX_DRIFT_PERCENT),
            // The log's own takeovers would not wait for the command to stop.
            priority_takeover_ms: Some(0),
            forward_proposals: Some(true),
            ..LogSettings::default()
        }
    }
}

/// Refuses to join with a directory that was created without that option. No group can admit it.
fn refuse_founder_that_joins(config: &NodeConfig) -> Result<(), Error> {
    // An unusable directory is reported when the node starts on it.
    let identity = config.joins.then(|| Identity::peek(config).ok().flatten()).flatten();
    if identity.is_some_and(|identity| !identity.incarnation.is_newcomer()) {
        return Err(Error::Senseless(format!(
            "--join needs an empty directory, but {} was created without --join: leave the flag \
             out, or empty the directory if the other nodes refuse it",
            config.dir.display()
        )));
    }
    Ok(())
}

/// Derives the time until which a leader may act from the lease of its log.
struct LeaseTracker {
    /// The longest time for which the lease may be used.
    limit: Duration,
    /// The last epoch in which this node began a transfer.
    resigned_epoch: Arc<AtomicU64>,
    /// The last lease, and its epoch.
    last: Option<(Instant, Epoch)>,
}

impl LeaseTracker {
    fn new(leader_timeout: Duration) -> Self {
        // Followers with a longer timeout grant a longer lease. It also rests on this node's own
        // promise, which lasts only one timeout after the node steps down or restarts.
        let limit = leader_timeout * u32::from(100 - 2 * MAX_DRIFT_PERCENT) / 100;
        Self { limit, resigned_epoch: Arc::default(), last: None }
    }

    fn end(&mut self, status: &NodeStatus) -> Option<Instant> {
        let epoch = status.log.epoch;
        if let Some(lease) = status.lease {
            let end = lease.min(Instant::now() + self.limit);
            self.last = Some((end, epoch));
            return Some(end);
        }

        // The log forgets its lease when a member is replaced, until the next heartbeat. The
        // promises still hold, unless a transfer has released them.
        let has_resigned = self.resigned_epoch.load(Ordering::SeqCst) == epoch.0;
        self.last.filter(|(_, of)| *of == epoch && !has_resigned).map(|(end, _)| end)
    }
}

/// Makes a read whenever this node is elected. Followers answer the read's round with promises, so
/// the lease begins before the first heartbeat.
async fn hasten_leases(group: Group, mut standing: watch::Receiver<LeaderStatus>, me: NodeId) {
    let mut last = None;
    while standing.changed().await.is_ok() {
        let own = standing.borrow_and_update().leadership.filter(|own| own.leader == me);
        if std::mem::replace(&mut last, own) != own && own.is_some() {
            group.handle.query(()).await;
        }
    }
}

/// Waits out the previous timeout if it was longer, because the node may have promised not to vote
/// for that long. Then records the new timeout.
fn wait_out_old_timeout(dir: &Path, timeout_ms: u64) -> std::io::Result<()> {
    let note = Note::timeout_ms(dir);
    let promised_ms = note.read()?.unwrap_or(timeout_ms);
    if promised_ms > timeout_ms {
        tracing::warn!("waiting {promised_ms} ms, the --timeout-ms of this node's previous run");
        std::thread::sleep(Duration::from_millis(promised_ms));
    }
    note.write(timeout_ms)
}

/// Publishes leadership changes until `leaders` closes or `ended` completes. `compute_status`
/// computes the standing from the election's state. It also receives the current time plus the
/// leader timeout, which is the deadline for algorithms without leases.
fn follow<T: Send + Sync + 'static>(
    me: NodeId,
    mut leaders: watch::Receiver<T>,
    ended: impl Future<Output = ()> + Send + 'static,
    leader_timeout: Duration,
    mut compute_status: impl FnMut(&T, Instant) -> LeaderStatus + Send + 'static,
) -> watch::Receiver<LeaderStatus> {
    let (publisher, standing) = watch::channel(LeaderStatus::default());
    synod_io::task::spawn(async move {
        tokio::pin!(ended);
        loop {
            let LeaderStatus { leadership, until } =
                compute_status(&leaders.borrow_and_update(), Instant::now() + leader_timeout);
            let leads = leadership.is_some_and(|leadership| leadership.leader == me);
            publisher.send_replace(LeaderStatus { leadership, until: until.filter(|_| leads) });
            tokio::select! {
                changed = leaders.changed() => if changed.is_err() { break },
                () = &mut ended => break,
                () = sleep(leader_timeout / 5) => {}
            }
        }

        // The election has ended. Receivers get no notification but the closed channel.
        publisher.send_if_modified(|status| {
            *status = LeaderStatus::default();
            false
        });
    });
    standing
}

/// Forwards the election's events to a channel, and records that messages arrive.
struct Listener {
    leaders: watch::Sender<Option<Leadership>>,
    has_received: Arc<AtomicBool>,
}

impl<E: Engine<Event = Event>> User<E> for Listener {
    fn told(&mut self, event: Event) {
        self.leaders.send_replace(match event {
            Event::Led(leadership) => Some(leadership),
            Event::Leaderless => None,
        });
    }

    fn saw(&mut self, sight: Sight<'_, E>) {
        if matches!(sight, Sight::Heard { .. }) {
            self.has_received.store(true, Ordering::Relaxed);
        }
    }

    fn stops_when_refused(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_restarted_with_a_shorter_timeout_waits_out_the_old_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let wait = |timeout_ms| {
            let begin = Instant::now();
            wait_out_old_timeout(dir.path(), timeout_ms).expect("a note");
            begin.elapsed()
        };
        assert!(wait(30_000) < Duration::from_secs(30), "nothing was promised");
        std::fs::write(dir.path().join("timeout_ms"), "200").expect("a note");
        assert!(wait(100) >= Duration::from_millis(200));
        assert_eq!(std::fs::read_to_string(dir.path().join("timeout_ms")).expect("a note"), "100");
    }
}
