//! A running node, and the functions that start one: [`start`] for one group, [`start_groups`] for
//! many, and [`start_mixed`] for groups of different types.
//!
//! Next: [`crate::startup::assembly`], which builds and starts its parts.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use prometheus_client::registry::Registry;
use synod_consensus::{Membership, StateMachine};
use synod_engine::{Engine, GroupId, SmallMap, Sound};
use tokio::sync::watch;

use crate::api::bounds::{HostedLog, HostedState, HostedWorker};
use crate::api::groups::{GroupSlot, Groups, Seed};
use crate::core::inbox::{Control, Inbox, Stop};
use crate::core::log::Replay;
use crate::founding::stand_in::StandIn;
use crate::offline::log_switch;
use crate::startup::assembly::NodeParts;
use crate::startup::recovery::Recovery;
use crate::storage::group_kinds::Kinds;
use crate::transport::endpoints::HeldAddresses;
use crate::volumes::Volumes;
use crate::{
    AnySeed, Endpoints, EngineHandle, Founding, Handle, Identity, Lock, NodeConfig, PeerVersion,
    Reply, Reserved, StartError,
};

/// A running node whose groups are of one kind. Dropped without [`shutdown`](Self::shutdown) it stops as if it
/// were killed.
pub struct Node<S: StateMachine, R> {
    /// The node's metrics. Take the registry (`std::mem::take`) or add to it, and serve it.
    pub metrics: Registry,
    handles: SmallMap<GroupId, Handle<S, R>>,
    node: AnyNode,
}

/// A running node whose groups may be of different kinds. Dropped without [`shutdown`](Self::shutdown) it stops
/// as if it were killed.
pub struct AnyNode {
    /// The node's metrics. Take the registry (`std::mem::take`) or add to it, and serve it.
    pub metrics: Registry,
    /// [`Handle`]s.
    pub(crate) handles: SmallMap<GroupId, Box<dyn Any + Send + Sync>>,
    pub(crate) identity: Identity,
    pub(crate) founding: Founding,
    pub(crate) peer_address: SocketAddr,
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) stopped: watch::Receiver<Option<StopReason>>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) net: std::sync::Weak<crate::transport::Net>,
    pub(crate) thread: Option<JoinHandle<()>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StopReason {
    Shutdown,
    /// Stored data is lost, for example a snapshot is unreadable. Nothing was changed.
    Damaged(String),
    /// The node could not continue, after a failed sync or a bug. No acknowledged write is lost.
    Fatal(String),
}

/// Starts a node that hosts one group, [`GroupId`] 0: see [`start_groups`].
///
/// `engine` configures the engine, whose rules are all kept; `empty` is the state machine before the
/// first command.
///
/// # Errors
/// [`StartError`]; nothing that was acknowledged is lost.
pub fn start<L, S, R>(
    config: &NodeConfig,
    engine: impl FnOnce(&Identity) -> L::Config,
    empty: S,
) -> Result<Node<S, R>, StartError>
where
    L: HostedLog + Engine<Rules = Sound>,
    S: HostedState,
    R: Reply<S>,
{
    let seed = |identity: &_| [Seed { group: GroupId(0), engine: engine(identity), empty }];
    start_groups::<L, S, R, _>(config, seed)
}

/// Starts a node that hosts many groups: takes its address, locks and checks its directory, replays its
/// log, and runs.
///
/// The groups share the connections to peers, the log with its syncs, and the threads. Each has its own
/// engine, state machine and [`Handle`]. All groups that the directory has records of must be among
/// `groups`; new ones may be added at each start, in any order.
///
/// # Errors
/// [`StartError`]; nothing that was acknowledged is lost.
pub fn start_groups<L, S, R, G>(
    config: &NodeConfig,
    groups: impl FnOnce(&Identity) -> G,
) -> Result<Node<S, R>, StartError>
where
    G: IntoIterator<Item = Seed<L, S>>,
    L: HostedLog + Engine<Rules = Sound>,
    S: HostedState,
    R: Reply<S>,
{
    start_at(config, Endpoints::default(), groups)
}

/// Like [`start_groups`], with the addresses and name resolution in `endpoints`.
///
/// # Errors
/// [`StartError`]; nothing that was acknowledged is lost.
pub fn start_at<L, S, R, G>(
    config: &NodeConfig,
    endpoints: Endpoints,
    groups: impl FnOnce(&Identity) -> G,
) -> Result<Node<S, R>, StartError>
where
    G: IntoIterator<Item = Seed<L, S>>,
    L: HostedLog + Engine<Rules = Sound>,
    S: HostedState,
    R: Reply<S>,
{
    let seeds = |identity: &_| groups(identity).into_iter().map(AnySeed::new::<L, S, R>).collect();
    let mut node = start_mixed(config, endpoints, seeds)?;
    let handle = |group| Some((group, node.group(group)?));
    let handles = node.groups().filter_map(handle).collect();
    Ok(Node { metrics: std::mem::take(&mut node.metrics), handles, node })
}

/// Starts a node whose groups may run different logs and state machines, as [`start_groups`] does. They share its
/// identity, its connections, its log on disk and its timers all the same.
///
/// ```no_run
/// # use synod_consensus::StateMachine;
/// # use synod_engine::{GroupId, NodeId};
/// # use synod_paxos::multi::{self, MultiPaxos};
/// # use synod_raft::{self as raft, Raft};
/// # use synod_runtime::{AnySeed, Endpoints, NodeConfig, Oneshot, Seed, StartError, start_mixed};
/// # async fn example(config: &NodeConfig, raft: raft::Config, paxos: multi::Config) -> Result<(), StartError> {
/// let node = start_mixed(config, Endpoints::default(), |_| {
///     let one = Seed { group: GroupId(0), engine: raft, empty: () };
///     let other = Seed { group: GroupId(1), engine: paxos, empty: () };
///     vec![
///         AnySeed::new::<Raft, (), Oneshot<()>>(one),
///         AnySeed::new::<MultiPaxos, (), Oneshot<()>>(other),
///     ]
/// })?;
/// let other = node.group::<(), Oneshot<()>>(GroupId(1)).expect("it was started with it");
/// other.write("a command").await;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`StartError`]; nothing that was acknowledged is lost.
pub fn start_mixed(
    config: &NodeConfig,
    endpoints: Endpoints,
    groups: impl FnOnce(&Identity) -> Vec<AnySeed>,
) -> Result<AnyNode, StartError> {
    start_on_volumes(config, endpoints, Volumes::new(&config.dir, Vec::new()), groups)
}

/// Like [`start_mixed`], for a node whose services have volumes of their own.
///
/// # Errors
/// [`StartError`]; nothing that was acknowledged is lost.
pub fn start_on_volumes(
    config: &NodeConfig,
    mut endpoints: Endpoints,
    volumes: Volumes,
    groups: impl FnOnce(&Identity) -> Vec<AnySeed>,
) -> Result<AnyNode, StartError> {
    config.check_settings()?;
    let failed = |error| StartError::Io { path: config.dir.clone(), error };
    if endpoints.listen.is_empty() {
        let taken = |(address, error)| StartError::listen(&config.dir, address, error);
        let own = endpoints.own_addresses(config.node, config.listen);
        endpoints.listen = own.bind(Reserved::take).map_err(taken)?;
    }
    let addresses = HeldAddresses::of(&endpoints.listen).map_err(failed)?;

    let (lock, identity) = enter(config, &volumes)?;
    if endpoints.has_founding {
        volumes.pass_founding_on(&identity).map_err(failed)?;
    }
    let stand_in = StandIn::start(&config.dir, &identity, &endpoints).map_err(failed)?;
    let seeds = groups(&identity);
    let node = begin(config, lock, addresses, identity, seeds, endpoints)?;
    drop(stand_in);

    // The markers come last, because a service may have refused its folder.
    volumes.keep_marked(&node);
    Ok(node)
}

impl NodeConfig {
    /// Makes the checks with which a start begins: the settings, the directory's identity and its list of groups.
    /// Nothing is locked or changed and the log is not read, so the node may be running.
    ///
    /// # Errors
    /// [`StartError`], as that start would have it.
    pub fn check(&self) -> Result<(), StartError> {
        self.check_settings()?;
        Volumes::new(&self.dir, Vec::new()).check_start(self.cluster, self.node, self.joins)?;
        Identity::peek(self)?;
        Ok(Kinds::read(&self.dir).map(drop)?)
    }

    fn check_settings(&self) -> Result<(), StartError> {
        self.limits.check()?;
        match PeerVersion::SPOKEN.contains(&self.peer_version) {
            true => Ok(()),
            false => Err(StartError::Version(self.peer_version)),
        }
    }
}

/// Takes the directory of a node.
fn enter(config: &NodeConfig, volumes: &Volumes) -> Result<(Lock, Identity), StartError> {
    volumes.check_start(config.cluster, config.node, config.joins)?;

    // Even the lock needs a block, which a full disk does not have.
    config.free_space.release(1 << 19, crate::resources::space::Need::Other);
    let lock = Lock::take(&config.dir)?;
    log_switch::finish(&config.dir)
        .map_err(|error| StartError::Io { path: config.dir.join("log"), error })?;
    let identity = lock.identity(config.cluster, config.node, config.engine, config.joins)?;
    Ok((lock, identity))
}

/// Replays the log, and runs.
fn begin(
    config: &NodeConfig,
    lock: Lock,
    addresses: HeldAddresses,
    mut identity: Identity,
    mut seeds: Vec<AnySeed>,
    endpoints: Endpoints,
) -> Result<AnyNode, StartError> {
    // A group's index in every per-group list is its rank by id.
    seeds.sort_by_key(AnySeed::group);
    let groups = Groups::new(seeds.iter().map(AnySeed::group).collect());
    let groups = groups.ok_or(StartError::Groups)?;

    lock.check_log_owner(&identity)?;

    // The names are checked before the replay, so that no log decodes the records of another.
    let mut kinds = Kinds::read(&config.dir)?;
    for AnySeed { group, names, .. } in &seeds {
        let Some((service, log)) = names else { continue };
        let wrong = |why| StartError::Replay { dir: config.dir.join("log"), why };
        kinds.name(*group, service, log).map_err(|why| wrong(why.to_string()))?;
    }

    let mut logs: Vec<_> = seeds.iter_mut().map(|seed| &mut *seed.log as &mut dyn Replay).collect();
    let incarnation = identity.incarnation;
    let recovered = Recovery::of(config, &groups, &mut logs, incarnation, &mut kinds)?;

    if identity.log_begun {
        // Other nodes may already have founded a group that is new here.
        for (seed, group) in seeds.iter_mut().zip(&recovered.groups) {
            if group.position == 0 && seed.follows.is_some() {
                seed.log.founds_nothing();
            }
        }
    }

    let founding =
        endpoints.has_founding.then(|| Founding::open(config, &identity, &seeds, &endpoints));
    let founding = founding.transpose()?.unwrap_or_default();

    // From here on the node may make promises, so a later start must treat a missing log as lost.
    lock.log_begun(&mut identity)?;
    let assembly =
        NodeParts::build(config, identity.clone(), founding, groups, recovered, &seeds, endpoints)?;
    assembly.start(config, identity, lock, addresses, seeds)
}

impl<S: StateMachine, R> Node<S, R> {
    /// The handle of the first group, which is the only one after [`start`].
    pub fn handle(&self) -> Handle<S, R> {
        self.handles.values().next().cloned().expect("a node hosts one group at least")
    }

    /// The handle of `group`; `None` if this node does not host it.
    pub fn group(&self, group: GroupId) -> Option<Handle<S, R>> {
        self.handles.get(&group).cloned()
    }

    pub fn groups(&self) -> impl ExactSizeIterator<Item = (GroupId, &Handle<S, R>)> {
        self.handles.iter().map(|(group, handle)| (*group, handle))
    }

    /// The identity of the node's directory.
    pub fn identity(&self) -> &Identity {
        self.node.identity()
    }

    /// The listen address for peers.
    pub fn peer_address(&self) -> SocketAddr {
        self.node.peer_address()
    }

    /// The runtime of the core's own thread: see [`AnyNode::runtime`].
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        self.node.runtime()
    }

    /// Waits until the node stops, for any reason.
    pub async fn stopped(&self) -> StopReason {
        self.node.stopped().await
    }

    /// Stops the node gracefully: takes no more requests, makes durable and answers what was begun,
    /// and waits for its threads.
    pub async fn shutdown(self) -> StopReason {
        self.node.shutdown().await
    }
}

impl AnyNode {
    /// The handle of `group`. `None` if this node does not host it with these state machine and
    /// reply types.
    pub fn group<S: StateMachine + 'static, R: 'static>(
        &self,
        group: GroupId,
    ) -> Option<Handle<S, R>> {
        self.handles.get(&group)?.downcast_ref().cloned()
    }

    /// The handle of a group that is not a log. `None` if this node does not host it with engine
    /// `E`.
    pub fn engine<E: HostedWorker>(&self, group: GroupId) -> Option<EngineHandle<E>> {
        self.handles.get(&group)?.downcast_ref().cloned()
    }

    /// Founds `group` with `members`, which include this node. Needed for a group added to an
    /// existing directory, which [does not found itself](AnySeed::follows). The caller must give
    /// all founding members the same list. Has no effect if the group has members.
    pub fn found(&self, group: GroupId, members: Membership) {
        // Group indexes follow the order of group ids.
        if let Some(slot) = self.groups().position(|hosted| hosted == group).map(GroupSlot) {
            let found = Control::Found { slot, members };
            self.inbox.control(found);
        }
    }

    /// Disconnects peers that speak a version below `oldest`, and refuses them until this node stops.
    pub fn refuse_peers_below(&self, oldest: PeerVersion) {
        if let Some(net) = self.net.upgrade() {
            net.refuse_sessions_below(oldest);
        }
    }

    /// Whether the node has stopped because one of its folders was taken away or mounted over.
    pub fn has_lost_folder(&self) -> bool {
        self.inbox.has_lost_folder.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Passes clients that connect to the peer port on to the listeners in `ports`.
    pub fn share_peer_port(&self, ports: Arc<synod_net::SharedPorts>) {
        if let Some(net) = self.net.upgrade() {
            net.shared_ports.get_or_init(|| ports);
        }
    }

    pub fn founding(&self) -> Founding {
        self.founding.clone()
    }

    pub fn groups(&self) -> impl ExactSizeIterator<Item = GroupId> {
        self.handles.keys().copied()
    }

    /// The identity of the node's directory.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// The runtime of the core's own thread. A server whose connections are served there saves two
    /// changes of thread per request, and must not block. Its tasks end with the node.
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }

    /// Waits until the node stops, for any reason.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.stopped.clone();
        match stopped.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Shutdown),
            Err(_) => {
                StopReason::Fatal("the core thread ended without a reason, which is a bug".into())
            }
        }
    }

    /// Stops the node gracefully: takes no more requests, makes durable and answers what was begun,
    /// and waits for its threads.
    pub async fn shutdown(self) -> StopReason {
        self.inbox.stop(Stop::Gracefully);
        self.stopped().await
    }
}

impl Drop for AnyNode {
    fn drop(&mut self) {
        self.inbox.stop(Stop::Abruptly);
        if let Some(thread) = self.thread.take() {
            // A panic in that thread was already printed, and the node has stopped either way.
            drop(thread.join());
        }
    }
}
