//! A node's part in an election, for any algorithm: the current leader, and this node's deadline
//! for acting as leader.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use synod_election::{Elects, Event, Leadership, Request, bully, maximum, ring};
use synod_engine::{ClusterId, Engine, GroupId, NodeId, Token};
use synod_engines::EngineName;
use synod_engines::settings::LogSettings;
use synod_hosted_logs::create_log;
use synod_io::file::write_durably;
use synod_log::Part;
use synod_runtime::solo::{self, Peers, User};
use synod_runtime::{
    AnyNode, AnySeed, Endpoints, Handle, HostedEngine, Identity, Limits, NodeConfig, NodeStatus,
    Oneshot, Operation, StartError, StopReason,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::config::{Algorithm, Config, Error};

/// Maximum difference in clock speed between two nodes. Ordinary clocks differ a hundred times
/// less.
const MAX_DRIFT_PERCENT: u8 = 1;

/// Maximum time that a resigning leader waits for its successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The current leadership, as far as this node knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaderStatus {
    /// The current leadership: the leader and its epoch.
    pub reign: Option<Leadership>,
    /// The time until which this node may act as the leader; `None` if it may not.
    pub until: Option<Instant>,
}

/// A node's participation in an election, which runs on its own thread.
pub struct Campaign {
    /// The current leadership. The receiver is notified of changes.
    pub standing: watch::Receiver<LeaderStatus>,
    controls: mpsc::Sender<Control>,
    ended: watch::Receiver<Option<StopReason>>,
}

/// A request from the node to its election.
enum Control {
    /// Replace this leadership with a new one, of this node or another.
    Reelect(Leadership),
    /// Leave the election.
    Stop,
}

/// A node's identity, directory and addresses.
struct NodeSetup {
    node: NodeId,
    cluster: ClusterId,
    dir: PathBuf,
    address: SocketAddr,
    peers: BTreeMap<NodeId, SocketAddr>,
    /// The peers' addresses as configured, before name resolution.
    names: BTreeMap<NodeId, String>,
    /// The leader timeout.
    leader_timeout: Duration,
}

impl Campaign {
    /// Joins the election. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// [`Error::Peers`] and [`Error::Start`].
    pub fn start(config: &Config) -> Result<Self, Error> {
        let peers = Peers::find(&config.peers)?;
        let (address, ids) = (peers.address(config.id)?, peers.addresses.keys());
        let name = format!("elect {} {:?} {ids:?}", config.name, config.algorithm);
        let setup = NodeSetup {
            node: NodeId(config.id),
            cluster: ClusterId(synod_codec::hash(name.as_bytes())),
            dir: config.dir.clone(),
            address,
            peers: peers.addresses,
            names: peers.names,
            leader_timeout: Duration::from_millis(config.timeout_ms),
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
            Algorithm::Raft => setup.join_log(EngineName::Raft),
            Algorithm::Paxos => setup.join_log(EngineName::Paxos),
            Algorithm::Zab => setup.join_log(EngineName::Zab),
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

    /// Spawns the task that forwards requests to a running election and records why it stops.
    fn supervise(standing: watch::Receiver<LeaderStatus>, election: impl Election) -> Self {
        let (controls, mut received) = mpsc::channel(1);
        let (stop_reason, ended) = watch::channel(None);
        let now = standing.clone();
        synod_io::task::spawn(async move {
            let reason = loop {
                tokio::select! {
                    control = received.recv() => match control {
                        Some(Control::Reelect(leadership)) => {
                            // That leadership may have ended by now.
                            let is_current = now.borrow().reign == Some(leadership);
                            if is_current {
                                election.reelect().await;
                            }
                        }
                        Some(Control::Stop) | None => break election.leave().await,
                    },
                    reason = election.stopped() => break reason,
                }
            };
            stop_reason.send_replace(Some(reason));
        });
        Self { standing, controls, ended }
    }

    /// Requests a new leadership, with a new epoch, to replace `leadership`.
    pub fn reelect(&self, leadership: Leadership) {
        // A full queue means that a request is already pending, which is enough.
        self.controls.try_send(Control::Reelect(leadership)).ok();
    }

    /// Waits for the election to end, and returns the reason.
    pub async fn ended(&mut self) -> StopReason {
        match self.ended.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Shutdown),
            Err(_) => {
                StopReason::Fatal("the election task exited unexpectedly; this is a bug".into())
            }
        }
    }

    /// Leaves the election. A leader first hands over, if the algorithm supports it.
    pub async fn stop(&mut self) -> StopReason {
        // The send fails only if the election has already ended.
        self.controls.send(Control::Stop).await.ok();
        self.ended().await
    }
}

/// A running election of any algorithm.
trait Election: Send + 'static {
    /// Starts a new leadership, if possible.
    fn reelect(&self) -> impl Future<Output = ()> + Send;

    /// Waits until it stops by itself.
    fn stopped(&self) -> impl Future<Output = StopReason> + Send;

    /// Leaves the election.
    fn leave(self) -> impl Future<Output = StopReason> + Send;
}

impl<E: HostedEngine + Engine<Request = Request>> Election for solo::Node<E> {
    async fn reelect(&self) {
        // If the node is too busy, the request is repeated later.
        self.request(Token(0), Request::Elect).ok();
    }

    async fn stopped(&self) -> StopReason {
        self.stopped().await
    }

    async fn leave(self) -> StopReason {
        self.shutdown().await
    }
}

/// The elections of a replicated log: a node, and the handle of its only group.
struct LogElection {
    node: AnyNode,
    handle: Handle<(), Oneshot<()>>,
}

impl Election for LogElection {
    /// The transfer is refused if no node can take over. This node then keeps leading.
    async fn reelect(&self) {
        timeout(HANDOVER_TIMEOUT, self.handle.operate(Operation::Transfer(None))).await.ok();
    }

    async fn stopped(&self) -> StopReason {
        self.node.stopped().await
    }

    async fn leave(self) -> StopReason {
        self.reelect().await;
        self.node.shutdown().await
    }
}

impl NodeSetup {
    /// Joins a standalone election.
    fn join<E>(&self, engine: E::Config) -> Result<Campaign, StartError>
    where
        E: Elects + HostedEngine + Engine<Request = Request, Event = Event>,
    {
        let (leaders, leadership) = watch::channel(None);
        let Self { node, cluster, dir, address, peers, leader_timeout, names: _ } = self;
        let config = solo::Config::new(*node, *cluster, dir, *address, peers.clone());
        let running = solo::start::<E, _>(&config, |_| engine, Listener(leaders))?;
        let standing = follow(*node, leadership, *leader_timeout, |leadership, timeout_end| {
            LeaderStatus { reign: *leadership, until: Some(timeout_end) }
        });
        Ok(Campaign::supervise(standing, running))
    }

    /// Takes part in the elections of a replicated log, on which nothing is ever written.
    fn join_log(&self, engine: EngineName) -> Result<Campaign, StartError> {
        let Self { node, cluster, dir, address, peers, names, leader_timeout } = self;
        let timeout_ms = leader_timeout.as_millis() as u64;
        let config = NodeConfig {
            engine: engine.written(),
            limits: Limits {
                log_segment_bytes: 16 << 20,
                log_spare_segments: 1,
                // Disable the stall handover, which would happen before the command is stopped.
                stall_handover_ms: u64::from(u32::MAX),
                ..Limits::default()
            },
            ..NodeConfig::new(*node, *cluster, dir, *address, BTreeMap::new())
        };
        // Peers must dial only the addresses in their own lists, as with the other algorithms. An
        // advertised address would lead them around a proxy or a tunnel.
        let endpoints = Endpoints::default().peers(names.clone()).advertise("", "");
        let settings = LogSettings {
            election_timeout_min_ms: Some(timeout_ms),
            election_timeout_max_ms: Some(timeout_ms * 3 / 2),
            heartbeat_ms: Some(timeout_ms / 10),
            lease_max_drift_percent: Some(MAX_DRIFT_PERCENT),
            priority_takeover_ms: Some(0),
            ..LogSettings::default()
        };
        let part = |identity: &Identity| Part {
            incarnation: Some(identity.incarnation),
            ..Part::founder(*node, peers.keys().copied())
        };
        let mut waited = Ok(());
        let running = synod_runtime::start_mixed(&config, endpoints, |identity| {
            // Here this node owns the directory and has made no promise yet.
            waited = wait_out_old_timeout(dir, timeout_ms);
            let log = create_log(engine, part(identity), &settings);
            vec![AnySeed::on_log::<(), Oneshot<()>, ()>(GroupId(0), log, ())]
        })?;
        waited.map_err(|error| StartError::Io { path: dir.clone(), error })?;
        let handle = running.group(GroupId(0)).expect("the node was started with this group");
        let running = LogElection { node: running, handle };
        let changes = running.handle.changes();
        let standing =
            follow(*node, changes, *leader_timeout, move |status: &NodeStatus, timeout_end| {
                let leader = status.log.leader;
                let leadership =
                    leader.map(|leader| Leadership { epoch: status.log.epoch, leader });
                // ZAB has no leases.
                let until =
                    if engine == EngineName::Zab { Some(timeout_end) } else { status.lease };
                LeaderStatus { reign: leadership, until }
            });
        Ok(Campaign::supervise(standing, running))
    }
}

/// Waits out the previous timeout if it was longer, because the node may have promised not to vote
/// for that long. Then records the new timeout.
fn wait_out_old_timeout(dir: &Path, timeout_ms: u64) -> std::io::Result<()> {
    let note = dir.join("timeout_ms");
    let promised_ms = match std::fs::read_to_string(&note) {
        Ok(text) => text.trim().parse().map_err(std::io::Error::other)?,
        Err(error) if error.kind() == ErrorKind::NotFound => timeout_ms,
        Err(error) => return Err(error),
    };
    if promised_ms > timeout_ms {
        tracing::warn!("waiting {promised_ms} ms, the --timeout-ms of this node's previous run");
        std::thread::sleep(Duration::from_millis(promised_ms));
    }
    write_durably(&note, timeout_ms.to_string().as_bytes())
}

/// Publishes leadership changes. `compute_status` computes the standing from the election's state.
/// It also receives the current time plus the leader timeout, which is the deadline for algorithms
/// without leases.
fn follow<T: Send + Sync + 'static>(
    me: NodeId,
    mut leaders: watch::Receiver<T>,
    leader_timeout: Duration,
    compute_status: impl Fn(&T, Instant) -> LeaderStatus + Send + 'static,
) -> watch::Receiver<LeaderStatus> {
    let (publisher, standing) = watch::channel(LeaderStatus::default());
    synod_io::task::spawn(async move {
        loop {
            let LeaderStatus { reign: leadership, until } =
                compute_status(&leaders.borrow_and_update(), Instant::now() + leader_timeout);
            let leads = leadership.is_some_and(|leadership| leadership.leader == me);
            publisher
                .send_replace(LeaderStatus { reign: leadership, until: until.filter(|_| leads) });
            tokio::select! {
                changed = leaders.changed() => if changed.is_err() { return },
                () = sleep(leader_timeout / 5) => {}
            }
        }
    });
    standing
}

/// Forwards the election's events to a channel.
struct Listener(watch::Sender<Option<Leadership>>);

impl<E: Engine<Event = Event>> User<E> for Listener {
    fn told(&mut self, event: Event) {
        self.0.send_replace(match event {
            Event::Led(leadership) => Some(leadership),
            Event::Leaderless => None,
        });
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
