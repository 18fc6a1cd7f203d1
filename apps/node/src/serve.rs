//! The life of a node whose directory is in order. [`serve`] lists its phases.

use std::any::Any;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::output::cannot_start;
use synod_cluster::config::{Member, Node, STORE};
use synod_cluster::founding::begin_services;
use synod_cluster::lifecycle::{end_restart, enforce_level};
use synod_cluster::listening::{Listening, listen};
use synod_cluster::rejoin::{Successor, free_room, remember_members};
use synod_cluster::{gate, notify};
use synod_engine::NodeId;
use synod_host::{Service, backup};
use synod_http::{HttpServer, NodeAddresses};
use synod_io::clock::StepFile;
use synod_io::task::spawn_blocking;
use synod_kv_server::{Feed, ReplyTo, Server, Watched};
use synod_lifecycle::ClusterState;
use synod_runtime::{AnyNode, DiskReserve, Handle, Reserved, StartError};
use synod_service::{Attachment, Front, Open};
use synod_tls::{Connector, PlainAccess};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Ending, Overrides, UNDECLARED, damage, founding, stop};

/// Time for which the start waits for the replay to open the gate.
const GATE_TIMEOUT: Duration = Duration::from_millis(250);
/// Time between two attempts to return free memory to the system.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);
/// The file with the steps of the wall clock, and the time between two checks for a step.
const STEP_FILE: &str = "clock-steps";
const STEP_INTERVAL: Duration = Duration::from_secs(1);

struct Groups {
    node: AnyNode,
    /// The group of the key-value store, which also has the members and the cluster's state.
    store: Handle<Watched, ReplyTo>,
    feed: Arc<Feed>,
    cluster: watch::Receiver<ClusterState>,
    reserve: DiskReserve,
}

/// The sockets at which clients connect. Without any, they use the peer port.
struct Listeners {
    clients: Vec<TcpListener>,
    http: Vec<TcpListener>,
}

/// The servers that all services share.
struct Servers {
    native: Server,
    http: HttpServer,
}

/// Runs the node until it is asked to stop, or fails.
pub(crate) async fn serve(
    config: &Node,
    services: &[Service],
    Listening { clients, peers, http }: Listening,
    mut overrides: Overrides,
) -> Result<Ending> {
    let stop_request = stop_signal()?;

    // 1. Replay the log, and connect to the peers.
    let (mut groups, unopened) = match start_groups(config, services, peers) {
        Ok(started) => started,
        Err(error) => return damage::after_start(config, error),
    };

    // Without its steps, the node would take some objects for older than they are, and delete them.
    let path = config.dir.join(STEP_FILE);
    let steps = StepFile::open(path.clone()).map_err(|error| {
        let advice = "restore or remove the file; nothing was changed";
        Failure::new(Exit::Data, format!("{}: {error}; {advice}", path.display()))
    })?;

    // 2. Watch for the feature level, without which no service runs.
    pass_gate(config, &groups).await;

    // 3. Start the services' own tasks and ports.
    let fronts = unopened.into_iter().map(|open| open(&mut groups.node, config));
    let fronts = fronts.collect::<std::result::Result<Vec<_>, _>>();
    let mut fronts = fronts.map_err(|why| Failure::new(Exit::Data, why))?;

    // 4. Listen. Clients are served on the core's thread, which saves two changes of thread per request.
    let Ok(clients) = groups.node.runtime().spawn(async { listen(clients) }).await else {
        // The core has stopped already, for example on a damaged snapshot.
        return stop::by_itself(config, &groups.node).await;
    };
    let listeners = Listeners { clients: clients?, http: listen(http)? };

    // 5. Build the servers. All checks of callers are in place before a connection is accepted.
    let servers = build_servers(config, services, &mut groups, &mut fronts)?;
    overrides.secure.take().unwrap_or(Box::new(secure))(&servers.http)?;
    let successor = Successor::find(config, groups.node.identity(), &servers.http);
    share_ports(&groups.node, &servers, &mut fronts, &listeners, &overrides);

    // 6. Serve. Dropping a set of tasks aborts them.
    let Groups { node, store, cluster, .. } = groups;
    let background = start_background_tasks(config, &servers, steps);
    let addable = if overrides.has_fixed_services { &[] } else { services };
    let mut accepting = JoinSet::new();
    let accept = async {
        accepting = accept_connections(config, &node, &servers, listeners);
        notify::ready();
        found_services(config, &node, addable).await
    };
    let cause = tokio::select! {
        // The first branch installs the signal handlers, before the node answers or reports anything.
        biased;
        cause = stop::cause(config, stop_request, overrides.removed) => cause?,
        never = accept => match never {},
        never = keep_membership(config, &servers.http, &store, successor) => match never {},
        why = enforce_level(&node, config, cluster) => return Err(Failure::new(Exit::Data, why)),
        ending = stop::by_itself(config, &node) => return ending,
    };

    // 7. Stop from the outside in, so that each layer can finish its requests.
    let ending = stop::announce(config, &servers.http, cause).await;
    servers.native.stop().await;
    for stopped in fronts.into_iter().filter_map(|front| front.stop) {
        stopped.await;
    }
    drop(background);
    stop::after_shutdown(config, node.shutdown().await, ending)
}

fn start_groups(
    config: &Node,
    services: &[Service],
    peers: Vec<Reserved>,
) -> std::result::Result<(Groups, Vec<Open>), StartError> {
    // The runtime takes the state machine, so its outputs are subscribed to first.
    let state = Watched::default();
    let feed = state.feed();
    let cluster = state.cluster();

    let (settings, endpoints) = config.hosted(peers);
    let endpoints = endpoints.connector(Connector::current());
    let (node, fronts) = synod_host::start(config, &settings, endpoints, services, state)?;
    founding::follow(&node);

    let store = Service::named(STORE).and_then(|store| node.group(store.group));
    let store = store.expect("every node hosts the store: its file was checked");
    Ok((Groups { node, store, feed, cluster, reserve: DiskReserve::of(&settings) }, fronts))
}

/// Starts the task that opens the gate. The start goes on while the gate is closed, because
/// `status`, the probes and `members remove` need the ports, and may be the way to open it.
async fn pass_gate(config: &Node, Groups { store, cluster, .. }: &Groups) {
    let control = store.node().clone();
    tokio::spawn(gate::open(control, store.changes(), cluster.clone(), config.dir.clone()));

    // After a restore, or an upgrade from 0.1.5, the level is in the stored data. A short wait keeps
    // the first clients from being sent away while that is read.
    timeout(GATE_TIMEOUT, store.health().recovered()).await.ok();
}

fn build_servers(
    config: &Node,
    services: &[Service],
    groups: &mut Groups,
    fronts: &mut [Front],
) -> Result<Servers> {
    let mut registry = std::mem::take(&mut groups.node.metrics);
    let help = "Log lines that could not be written";
    registry.register("synod_log_lines_lost", help, synod_logging::lost());
    let settings = synod_kv_server::Config {
        cluster: config.cluster(),
        node: config.id(),
        contact: config.contact(groups.node.identity().incarnation),
        clients: config.clients(),
        limits: config.limits.native(),
    };
    let native = Server::new(settings, groups.store.clone(), groups.feed.clone(), registry);

    let mut http = native.http().located(config.nodes.iter().map(located).collect());
    http = http.with_console(synod_console::routes());
    for hosted in fronts.iter_mut().filter_map(|front| front.shown.take()) {
        http = http.with(hosted);
    }

    let sources = backup::sources(&groups.node, config.engine, services);
    #[cfg(feature = "ops")]
    synod_ops::Backups::of(config)?.start(&http, sources.clone(), groups.reserve.clone())?;
    let http = http.operated(sources.routes());

    let is_restored = gate::is_restored(&config.dir, groups.node.identity().incarnation);
    http.attach(groups.cluster.clone(), is_restored, groups.reserve.clone(), config.dir.clone());
    native.report_services_of(http.clone());
    Ok(Servers { native, http })
}

/// The configured addresses of a node.
fn located(Member { id, client, peer, http }: &Member) -> (NodeId, NodeAddresses) {
    let addresses = NodeAddresses {
        client: Some(client.clone()),
        peer: Some(peer.clone()),
        http: http.clone(),
    };
    (NodeId(*id), addresses)
}

/// Serves clients with the TLS of the node's file, if it has any.
fn secure(http: &HttpServer) -> Result<()> {
    http.security().screen_with(Connector::current());
    if let Some(tls) = Connector::current().tls() {
        http.secure(tls.clone()).map_err(|error| cannot_start(&error))?;
    }
    Ok(())
}

/// Starts the protocols that share the node's ports.
fn share_ports(
    node: &AnyNode,
    servers: &Servers,
    fronts: &mut [Front],
    listeners: &Listeners,
    #[allow(unused_variables, reason = "the etcd API is a feature")] overrides: &Overrides,
) {
    node.share_peer_port(servers.http.security().ports().clone());

    let addresses = listeners.clients.iter().flat_map(TcpListener::local_addr);
    let extensions: &[&dyn Any] = &[
        &servers.native,
        #[cfg(feature = "etcd")]
        overrides.etcd.as_ref().map_or(&() as &dyn Any, |options| options),
    ];
    let attachment = Attachment {
        http: &servers.http,
        client_addresses: &Vec::from_iter(addresses.map(|address| address.ip())),
        extensions,
    };
    for attach in fronts.iter_mut().filter_map(|front| front.attach.take()) {
        attach(&attachment);
    }

    // Every service has now declared whether it demands a login.
    PlainAccess::current().protect(UNDECLARED, false);
}

async fn record_steps(mut steps: StepFile) {
    let mut has_failed = false;
    loop {
        sleep(STEP_INTERVAL).await;
        // The task fails only when the runtime stops.
        let Ok(updated) = spawn_blocking(move || (steps.update(), steps)).await else { return };
        let outcome;
        (outcome, steps) = updated;
        if let (Err(error), false) = (&outcome, has_failed) {
            tracing::warn!(%error, "cannot record a step of the clock, and will keep trying");
        }
        has_failed = outcome.is_err();
    }
}

fn start_background_tasks(config: &Node, servers: &Servers, steps: StepFile) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(record_steps(steps));

    let native = servers.native.clone();
    let version = config.limits.peer_version();
    tasks.spawn(async move { native.maintain_cluster(version).await });

    let http = servers.http.clone();
    tasks.spawn(async move { http.run_lifecycles().await });

    // mimalloc returns free memory only during later allocations, which a quiet node does not make.
    tasks.spawn(async {
        loop {
            sleep(PURGE_INTERVAL).await;
            mimalloc::collect(false);
        }
    });
    tasks
}

/// Starts the tasks that accept clients and HTTP.
fn accept_connections(
    config: &Node,
    node: &AnyNode,
    servers: &Servers,
    Listeners { clients, http }: Listeners,
) -> JoinSet<()> {
    let Member { client, peer, .. } = config.me();
    tracing::info!(node = config.id, pid = std::process::id(), client, peer, "serving");

    // A protocol without a listener of its own takes the connections that other ports pass on.
    let mut tasks = JoinSet::new();
    if clients.is_empty() {
        let native = servers.native.clone();
        tasks.spawn_on(async move { native.serve_passed_clients().await }, node.runtime());
        tasks.spawn(servers.http.serve_passed());
        return tasks;
    }
    if http.is_empty() && config.me().http.is_some() {
        tasks.spawn(servers.http.serve_passed());
    }

    for listener in clients {
        let native = servers.native.clone();
        tasks.spawn_on(async move { native.serve_clients(listener).await }, node.runtime());
    }
    for listener in http {
        let http = servers.http.clone();
        tasks.spawn(async move { http.serve(listener).await });
    }
    tasks
}

/// Keeps starting services that are new to the cluster.
async fn found_services(config: &Node, node: &AnyNode, services: &[Service]) -> Infallible {
    let others = services.iter().filter(|service| service.name != STORE);
    let others: Vec<_> = others.map(|service| (service.name, service.group)).collect();
    begin_services(node, config, &others).await;
    std::future::pending().await
}

/// Finishes a rejoin and an announced restart, keeps the list of members for the next rejoin, and
/// guards a founding.
async fn keep_membership(
    config: &Node,
    http: &HttpServer,
    store: &Handle<Watched, ReplyTo>,
    successor: Successor,
) -> Infallible {
    // A node that catches up passes through old memberships, and services must still wait for it.
    let superseded = successor.finish(config, http).await;
    tokio::select! {
        never = founding::find_witnesses(config) => never,
        never = end_restart(config, http) => never,
        never = remember_members(config, http, store) => never,
        never = free_room(config, store, superseded) => never,
    }
}
