//! `synod node`: one node, until a signal or a failure stops it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::output::{cannot_start, start_logging};
use synod_cli::{LogFormat, block_on};
use synod_cluster::config::{AUTH, Member, Node, STORE};
use synod_cluster::directory::Layout;
use synod_cluster::founding::begin_services;
use synod_cluster::lifecycle::{announce_restart, end_restart, enforce_level, hand_over_services};
use synod_cluster::listening::{Listening, allow_connections, check_exposure, listen};
use synod_cluster::processes::die_with;
use synod_cluster::rejoin::{Damaged, Successor, free_room, remember_members};
use synod_cluster::{notify, secured};
use synod_engine::NodeId;
use synod_host::{Attachment, Front, Fronts, Service, backup};
use synod_http::backup::Sources;
use synod_http::{HttpServer, NodeAddresses};
use synod_kv_server::{ReplyTo, Server, Watched};
use synod_runtime::{
    AnyNode, DiskReserve, FaultKind, Handle, PeerVersion, Reserved, Resolver, StartError,
    StopReason,
};
use synod_tls::{Connector, PlainAccess};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

pub(crate) use args::NodeArgs;

mod args;
mod damage;
mod founding;
mod init;
mod volumes;

/// Time between two attempts to return free memory to the system.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// Stands for the services' logins until they have been declared.
const UNDECLARED: &str = "any service";

/// The parts of a node that the `etcd` command line sets up itself.
#[derive(Default)]
pub(crate) struct Overrides {
    /// Without addresses for clients, they and HTTP are served through the peer port.
    pub(crate) listening: Option<Listening>,
    /// The connector for other nodes.
    pub(crate) connector: Option<Connector>,
    /// Sets up TLS and permissions for clients.
    pub(crate) secure: Option<Secure>,
    /// Whether no service can be added later, so that none waits to be founded.
    pub(crate) has_fixed_services: bool,
    /// Stops the node once it is no longer a member.
    pub(crate) removed: Option<Arc<Notify>>,
    /// Whether another command has started the node, and reports its failure. Such a node does not
    /// wait for a volume.
    pub(crate) has_parent: bool,
    #[cfg(feature = "etcd")]
    pub(crate) etcd: Option<synod_kv_etcd::Options>,
}

type Secure = Box<dyn FnOnce(&HttpServer) -> Result<()>>;

/// The end of a node that has not failed.
enum Ending {
    Stopped,
    /// The program must start again, for the next part of a rejoin or with other volumes.
    Restart,
    /// A folder of the running node was taken away or mounted over.
    LostFolder(String),
}

/// As process 1, runs this program as a child and exits with it. Otherwise returns at once.
pub(crate) fn supervise_as_init() -> Result<()> {
    if std::process::id() == 1 {
        let code =
            block_on(async { init::supervise().await.map_err(|error| cannot_start(&error)) })?;
        std::process::exit(code);
    }
    Ok(())
}

pub(crate) fn run(args: &NodeArgs, log_format: LogFormat) -> Result<Exit> {
    supervise_as_init()?;
    if let Some(parent) = args.parent {
        die_with(parent)?;
    }
    start_logging(log_format, "info")?;
    let config = args.load()?;
    if let Some(layout) = Layout::of(&config.dir).filter(|layout| *layout != Layout::Node) {
        let dir = config.dir.display();
        let what = format!("{dir} holds {layout}; nothing was changed; choose another `dir`");
        return Err(Failure::new(Exit::Data, what));
    }
    #[cfg(feature = "ops")]
    if args.check {
        return synod_ops::check(args.source(), &config);
    }
    check_exposure(&config, &Resolver::default())?;
    let overrides = Overrides { has_parent: args.parent.is_some(), ..Overrides::default() };
    run_with(&config, overrides, log_format)
}

/// Runs a node. With the format `Json`, a failure is logged instead of returned.
pub(crate) fn run_with(config: &Node, overrides: Overrides, log_format: LogFormat) -> Result<Exit> {
    let has_parent = overrides.has_parent;
    let result =
        block_on(begin(config, overrides)).and_then(|ending| end(config, ending, has_parent));
    match result {
        Err(failure) if log_format == LogFormat::Json => {
            tracing::error!(node = config.id, "{}", failure.what);
            Ok(failure.exit)
        }
        result => result,
    }
}

fn end(config: &Node, ending: Ending, has_parent: bool) -> Result<Exit> {
    match ending {
        Ending::Stopped => Ok(Exit::Done),
        Ending::Restart => Err(damage::restart()),
        Ending::LostFolder(what) if has_parent => {
            Err(Failure::new(Exit::Data, format!("{what}; the node stopped, nothing was changed")))
        }
        // A new program would take the empty directory for that of a new node.
        Ending::LostFolder(_) if volumes::lacks_identity(config) => {
            end(config, block_on(volumes::wait(config, Vec::new()))?, has_parent)
        }
        Ending::LostFolder(_) => Err(damage::restart()),
    }
}

/// Sets up the process. Returns the services to host.
fn prepare(config: &Node, connector: Option<Connector>) -> Result<Vec<Service>> {
    synod_runtime::private::restrict_umask();
    let access = config.plain_access()?;
    access.protect(UNDECLARED, true);
    access.install();

    let limits = config.limits.native();
    let http_files = 2 * limits.max_http_connections as u32; // Two descriptors per connection.
    let named = config.services.names().filter_map(Service::named);
    let sharing = named.filter(|service| service.declaration().shares_client_port);
    let protocols = 1 + sharing.count() as u32;
    allow_connections(limits.max_connections.saturating_mul(protocols).saturating_add(http_files));
    // A node that joins need not name its services, but has users whenever it has TLS.
    let names = config.services.names().chain(config.tls.as_ref().map(|_| AUTH));
    let mut named = names.filter_map(Service::named);
    let declared = named.find_map(|service| (service.declaration().connector)(config).transpose());
    let declared = declared.transpose().map_err(|why| Failure::new(Exit::Data, why))?;
    let connector = connector.or(declared).map_or_else(|| config.connector(), Ok)?;
    for (what, advice) in config.tls_warnings(&connector) {
        tracing::warn!("{what}; {advice}");
    }
    founding::bind(connector, &config.dir).install();
    Service::hosted_by(config).map_err(Failure::usage)
}

fn check_services(config: &Node, services: &[Service]) -> Result<()> {
    services
        .iter()
        .try_for_each(|service| service.check(config))
        .map_err(|why| Failure::new(Exit::Data, why))?;
    #[cfg(feature = "ops")]
    synod_ops::Backups::of(config)?;
    Ok(())
}

/// Takes the node's addresses, and serves unless it lacks a volume or knows of damage.
async fn begin(config: &Node, mut overrides: Overrides) -> Result<Ending> {
    volumes::check_access(&config.dir)?;
    secured::check(config)?;
    let services = prepare(config, overrides.connector.take())?;

    // Services judge their folders only once the right ones are there.
    let lacks_volume = match synod_host::check_volumes(config) {
        Ok(()) => check_services(config, &services).map(|()| false)?,
        Err(fault) if fault.kind() == FaultKind::Absent && !overrides.has_parent => true,
        Err(fault) => return Err(volumes::refusal(&fault)),
    };
    let listening = overrides.listening.take();
    let listening = listening.map_or_else(|| Listening::take(config, &Resolver::default()), Ok)?;
    let damaged = if lacks_volume { None } else { Damaged::find(config)? };
    if !lacks_volume && damaged.is_none() {
        return serve(config, services, listening, overrides).await;
    }

    // This closes the ports of the etcd API, whose clients would wait in the backlog. Under the name
    // `etcd`, the peer port serves synod's own clients.
    drop(overrides);
    let Listening { clients, peers, http } = listening;
    let mut listeners = listen(if clients.is_empty() { peers } else { clients })?;
    listeners.extend(listen(http)?);
    match damaged {
        Some(damaged) => damage::give_up(damaged, listeners).await,
        None => volumes::wait(config, listeners).await,
    }
}

async fn serve(
    config: &Node,
    services: Vec<Service>,
    Listening { clients, peers, http }: Listening,
    mut overrides: Overrides,
) -> Result<Ending> {
    let stop_request = stop_signal()?;
    let store = Watched::default();
    let (feed, cluster) = (store.feed(), store.cluster());
    let (mut node, fronts, reserve) = match start(config, peers, &services, store) {
        Ok(started) => started,
        Err(error) => return damage::after_start(config, error),
    };
    let mut fronts = fronts.open(&mut node, config).map_err(|why| Failure::new(Exit::Data, why))?;
    // Clients are served on the core's thread: that saves two changes of thread per request.
    let Ok(clients) = node.runtime().spawn(async { listen(clients) }).await else {
        // The core has stopped already, for example on a damaged snapshot.
        return stopped(config, &node).await;
    };
    let (clients, http) = (clients?, listen(http)?);
    let store = Service::named(STORE).and_then(|store| node.group::<Watched, ReplyTo>(store.group));
    let handle = store.expect("every node hosts the store: its file was checked");
    let mut registry = std::mem::take(&mut node.metrics);
    let help = "Log lines that could not be written";
    registry.register("synod_log_lines_lost", help, synod_logging::lost());
    let server_config = synod_kv_server::Config {
        cluster: config.cluster(),
        node: config.id(),
        contact: config.contact(node.identity().incarnation),
        clients: config.clients(),
        limits: config.limits.native(),
    };
    let server = Server::new(server_config, handle.clone(), feed, registry);
    let http_server = server.http().located(config.nodes.iter().map(located).collect());
    let others = fronts.iter_mut().filter_map(|front| front.shown.take());
    let http_server =
        others.fold(http_server.with_console(synod_console::routes()), HttpServer::with);
    let sources = backup::sources(&node, config.engine, &services);
    let http_server = with_backups(http_server, sources, config, &reserve)?;
    overrides.secure.take().unwrap_or(Box::new(secure))(&http_server)?;
    http_server.attach(cluster.clone(), reserve, config.dir.clone());
    let successor = Successor::find(config, node.identity(), &http_server);
    node.share_peer_port(http_server.security().ports().clone());
    server.report_services_of(http_server.clone());
    attach(&mut fronts, &server, &http_server, &clients, &overrides);
    PlainAccess::current().protect(UNDECLARED, false);
    let background_tasks = tokio::spawn(background_tasks(
        server.clone(),
        http_server.clone(),
        config.limits.peer_version(),
    ));
    let addable = if overrides.has_fixed_services { &[] } else { &services[..] };
    let mut serving = Vec::new();
    let open_ports = async {
        let Member { client, peer, .. } = config.me();
        tracing::info!(node = config.id, pid = std::process::id(), client, peer, "serving");
        serving = serve_ports(&node, config, (&server, clients), (&http_server, http));
        found_services(&node, config, addable).await
    };
    let ending = tokio::select! {
        // The first branch installs the signal handlers, before the node answers or reports anything.
        biased;
        cause = stop_cause(config, stop_request, overrides.removed) => {
            let ending = begin_stop(config, &http_server, cause?).await;
            server.stop().await;
            for stop in fronts.into_iter().filter_map(|front| front.stop) {
                stop.await;
            }
            background_tasks.abort();
            after_shutdown(config, node.shutdown().await, ending)
        }
        never = open_ports => match never {},
        never = keep_membership(config, &http_server, &handle, successor) => match never {},
        why = enforce_level(&node, config, cluster) => return Err(Failure::new(Exit::Data, why)),
        ending = stopped(config, &node) => ending,
    };
    serving.iter().for_each(JoinHandle::abort);
    ending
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

/// Adds the routes for backups, and starts the node's schedule.
#[allow(unused_variables, reason = "the schedule is a feature")]
fn with_backups(
    http: HttpServer,
    sources: Sources,
    config: &Node,
    reserve: &DiskReserve,
) -> Result<HttpServer> {
    #[cfg(feature = "ops")]
    synod_ops::Backups::of(config)?.start(&http, sources.clone(), reserve.clone())?;
    Ok(http.operated(sources.routes()))
}

/// Serves clients with the TLS of the node's file, if it has any.
fn secure(http: &HttpServer) -> Result<()> {
    http.security().screen_with(Connector::current());
    let tls = Connector::current().tls().cloned();
    tls.map_or(Ok(()), |tls| http.secure(tls)).map_err(|error| cannot_start(&error))
}

/// Starts the protocols that share the node's ports.
fn attach(
    fronts: &mut [Front],
    server: &Server,
    http: &HttpServer,
    clients: &[TcpListener],
    #[allow(unused_variables, reason = "the etcd API is a feature")] overrides: &Overrides,
) {
    let addresses = clients.iter().flat_map(TcpListener::local_addr).map(|address| address.ip());
    let attachment = Attachment {
        server,
        http,
        client_addresses: &Vec::from_iter(addresses),
        #[cfg(feature = "etcd")]
        etcd: overrides.etcd.clone(),
    };
    for attach in fronts.iter_mut().filter_map(|front| front.attach.take()) {
        attach(&attachment);
    }
}

/// Starts the tasks that accept clients and HTTP.
fn serve_ports(
    node: &AnyNode,
    config: &Node,
    (server, clients): (&Server, Vec<TcpListener>),
    (http_server, http): (&HttpServer, Vec<TcpListener>),
) -> Vec<JoinHandle<()>> {
    if clients.is_empty() {
        let server = server.clone();
        let clients = node.runtime().spawn(async move { server.serve_passed_clients().await });
        return vec![clients, tokio::spawn(http_server.serve_passed())];
    }

    let clients = clients.into_iter().map(|listener| {
        let server = server.clone();
        node.runtime().spawn(async move { server.serve_clients(listener).await })
    });
    let shares_client_port = http.is_empty() && config.me().http.is_some();
    let passed = shares_client_port.then(|| tokio::spawn(http_server.serve_passed()));
    let http = http.into_iter().map(|listener| {
        let http = http_server.clone();
        tokio::spawn(async move { http.serve(listener).await })
    });
    clients.chain(http).chain(passed).collect()
}

/// The reason for a graceful stop.
enum StopCause {
    Signal(&'static str),
    Removed,
    Remounted,
}

async fn stop_cause(
    config: &Node,
    signal: impl Future<Output = Result<&'static str>>,
    removed: Option<Arc<Notify>>,
) -> Result<StopCause> {
    // Without a removal to wait for, the default never fires.
    let removed = removed.unwrap_or_default();
    tokio::select! {
        signal = signal => signal.map(StopCause::Signal),
        () = removed.notified() => Ok(StopCause::Removed),
        () = volumes::until_remounted(config) => Ok(StopCause::Remounted),
    }
}

/// The part of a graceful stop during which the node still serves.
async fn begin_stop(config: &Node, http: &HttpServer, cause: StopCause) -> Ending {
    let ending = match cause {
        StopCause::Signal(signal) => {
            notify::stopping();
            tracing::info!(node = config.id, signal, "stopping");
            Ending::Stopped
        }
        // A removed node has nothing to hand over, and will not be back.
        StopCause::Removed => {
            notify::stopping();
            return Ending::Stopped;
        }
        // The process stays, and systemd would kill one that has announced its end.
        StopCause::Remounted => Ending::Restart,
    };
    http.prepare_stop().await;
    announce_restart(config, http).await;
    hand_over_services(http).await;
    ending
}

/// Runs the node's periodic work. Never returns.
async fn background_tasks(server: Server, http_server: HttpServer, own: PeerVersion) {
    let purge = async {
        // mimalloc returns free memory only during later allocations, which a quiet node does not make.
        loop {
            tokio::time::sleep(PURGE_INTERVAL).await;
            mimalloc::collect(false);
        }
    };
    tokio::join!(server.maintain_cluster(own), http_server.run_lifecycles(), purge);
}

/// Waits until the node stops by itself.
async fn stopped(config: &Node, node: &AnyNode) -> Result<Ending> {
    match node.stopped().await {
        StopReason::Damaged(what) if node.has_lost_folder() => Ok(Ending::LostFolder(what)),
        reason => exit(config, reason),
    }
}

fn after_shutdown(config: &Node, reason: StopReason, planned: Ending) -> Result<Ending> {
    match (reason, planned) {
        // Further volumes may change during the stop. The next start would find real damage again.
        (StopReason::Damaged(what), Ending::Restart) => Ok(Ending::LostFolder(what)),
        (reason, planned) => exit(config, reason).map(|_| planned),
    }
}

fn exit(config: &Node, reason: StopReason) -> Result<Ending> {
    match reason {
        StopReason::Shutdown => {
            tracing::info!(node = config.id, "stopped");
            Ok(Ending::Stopped)
        }
        StopReason::Damaged(what) => damage::after_stop(config, &what),
        StopReason::Fatal(what) => {
            let what = format!("{what}; the node stopped; nothing that was acknowledged is lost");
            Err(Failure::new(Exit::Fatal, what))
        }
    }
}

/// Reports readiness, then keeps starting services that are new to the cluster.
async fn found_services(node: &AnyNode, config: &Node, services: &[Service]) -> Infallible {
    notify::ready();
    let others = services.iter().filter(|service| service.name != STORE);
    let others: Vec<_> = others.map(|service| (service.name, service.group)).collect();
    begin_services(node, config, &others).await;
    std::future::pending().await
}

/// The configured addresses of a node.
fn located(Member { id, client, peer, http }: &Member) -> (NodeId, NodeAddresses) {
    let (client, peer) = (Some(client.clone()), Some(peer.clone()));
    (NodeId(*id), NodeAddresses { client, peer, http: http.clone() })
}

fn start(
    config: &Node,
    peers: Vec<Reserved>,
    services: &[Service],
    store: Watched,
) -> std::result::Result<(AnyNode, Fronts, DiskReserve), StartError> {
    let (node, endpoints) = config.hosted(peers);
    let endpoints = endpoints.connector(Connector::current());
    let (started, fronts) =
        synod_host::start_from_file(config, (&node, endpoints), (services, store))?;
    founding::follow(&started);
    Ok((started, fronts, DiskReserve::of(&node)))
}
