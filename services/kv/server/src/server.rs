//! The server of one node, and the state that its connections share.

use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_consensus::Contact;
use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_http::{
    Buffers, ConnectionSlot, ConnectionSlots, Hosted, HttpLimits, HttpServer, NodeAddresses, Page,
    Protocol, SharedProtocol, SlotLimits, accept_passed, accept_shared,
};
use synod_kv_core::wire::{Goodbye, Leader, NodeReport, ServiceReport};
use synod_net::{Arrival, Port};
use synod_runtime::Handle;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Limits;
use crate::addresses::Addresses;
use crate::connection;
use crate::feed::Feed;
use crate::handle::StoreHandle;
use crate::http::Gateway;
use crate::hub::Hub;
use crate::leases::LeaderLink;
use crate::metrics::Metrics;
use crate::outbox::{Outbox, ReplyTo};
use crate::pace::next_check;
use crate::shown::Shown;
use crate::unread::Unread;
use crate::watched::Watched;

const PAGE: Page = Page::new("Keys", include_str!("page.js"))
    .with_modules(&[("kv-leases.js", include_str!("kv-leases.js"))]);

/// Idle time after which a connection may be evicted, in milliseconds.
const MIN_REST_MS: u64 = 10_000;
/// Time after which an unresponsive host counts as dead, in milliseconds.
const SILENCE_MS: u64 = 15_000;

#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster; clients of another are turned away.
    pub cluster: ClusterId,
    pub node: NodeId,
    pub contact: Contact,
    /// Fallback client addresses (`host:port`) of nodes that have none in the membership. Used to
    /// direct clients to the leader.
    pub clients: SmallMap<NodeId, String>,
    pub limits: Limits,
}

/// The client and HTTP server of one node. Clones share the same server.
#[derive(Clone)]
pub struct Server {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    contact: Contact,
    pub(crate) limits: Limits,
    pub(crate) handle: Handle<Watched, ReplyTo>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) hub: Hub,
    pub(crate) metrics: Metrics,
    addresses: Arc<Addresses>,
    leader_link: Arc<LeaderLink>,
    /// The members' client addresses, as last published to connections.
    members: watch::Sender<Arc<[String]>>,
    /// The store as a hosted service of the node.
    hosted: Hosted,
    pub(crate) http: HttpServer,
    /// The HTTP server with all services of the node.
    shown: OnceLock<HttpServer>,
    started: Instant,
    places: Arc<ConnectionSlots>,
}

impl Server {
    /// Creates a server for the node behind `handle`, whose store publishes events to `feed`. The
    /// server exports the metrics in `registry`.
    pub fn new(
        config: Config,
        handle: Handle<Watched, ReplyTo>,
        feed: Arc<Feed>,
        mut registry: Registry,
    ) -> Self {
        let Config { cluster, node, contact, clients, limits } = config;
        let members = {
            let handle = handle.clone();
            move || handle.status().log.members
        };
        let advertised = {
            let handle = handle.clone();
            move |node| handle.client_address(node)
        };
        let places = ConnectionSlots::new(SlotLimits {
            max: limits.max_connections,
            min_rest_ms: MIN_REST_MS,
            patience_ms: limits.hello_timeout_ms / 2,
            // The kernel also treats a client that does not read as dead. That must not happen
            // before the stall timeout.
            silence_ms: SILENCE_MS.max(limits.stall_timeout_ms + SILENCE_MS / 3),
        });
        let metrics = Metrics::register(&mut registry, &places, &feed);
        let addresses = Arc::new(Addresses::new(clients.clone(), members, advertised));
        let hub = Hub::new(feed.clone(), Gauge::default());
        let hosted = Hosted::new(Shown {
            gateway: Gateway::new(cluster, handle.clone(), hub.clone(), addresses.clone(), limits),
            handle: handle.clone(),
            places: places.clone(),
            connections: metrics.connections.clone(),
            max_connections: limits.max_connections,
        });
        let hosted = hosted.with_page(PAGE);
        let http_limits = HttpLimits {
            max_connections: limits.max_http_connections as u32,
            idle_timeout_ms: limits.http_timeout_ms,
            drain_ms: limits.drain_ms,
            ..HttpLimits::default()
        };
        let located = clients.iter().map(|(node, client)| {
            (*node, NodeAddresses { client: Some(client.clone()), ..NodeAddresses::default() })
        });
        let http = HttpServer::new((cluster, node), http_limits, hosted.clone(), registry);
        let http = http.located(located.collect());
        http.share_descriptors("kv", &places);
        let shared = Shared {
            cluster,
            node,
            limits,
            handle,
            feed,
            hub,
            metrics,
            contact,
            members: watch::Sender::default(),
            leader_link: Arc::new(LeaderLink::new(cluster, node, addresses.clone())),
            addresses,
            hosted,
            http,
            shown: OnceLock::new(),
            started: Instant::now(),
            places,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Serves clients until the server is stopped. Each connection is a task.
    pub async fn serve_clients(&self, listener: TcpListener) {
        let Shared { http, places, .. } = &*self.shared;
        let clients = Clients(self.shared.clone());
        self.serve_with(accept_shared(listener, http.security().ports(), places, clients)).await;
    }

    /// Like [`serve_clients`](Self::serve_clients) without a listener: serves the clients that the
    /// node's other ports pass on.
    pub async fn serve_passed_clients(&self) {
        let Shared { http, places, .. } = &*self.shared;
        let (any, clients) = (Ipv4Addr::UNSPECIFIED.into(), Clients(self.shared.clone()));
        self.serve_with(accept_passed(http.security().ports(), any, places, clients)).await;
    }

    async fn serve_with(&self, accepting: impl Future<Output = ()>) {
        let http = &self.shared.http;
        http.depends_on(runtime::Handle::current());
        tokio::select! {
            () = accepting => {}
            () = self.watch_members() => {}
            () = self.shared.hub.run() => {}
            () = crate::memory::enforce(self.store()) => {}
            () = http.stopping() => {}
        }
    }

    /// The node's HTTP server, which has the store. Other services can be
    /// [added](HttpServer::with).
    pub fn http(&self) -> HttpServer {
        self.shared.http.clone()
    }

    /// The in-process handle of the store, for other front ends.
    pub fn store(&self) -> StoreHandle {
        self.shared.store()
    }

    /// Reports the services of `shown` to operators. Until this is called, only the store is
    /// reported.
    pub fn report_services_of(&self, shown: HttpServer) {
        self.shared.shown.get_or_init(|| shown);
    }

    /// Maintains the cluster's state while this node leads: raises the feature level, and ends
    /// restarts that take too long. Also shares the logins that the members demand.
    /// `own` is the newest peer version that this node speaks. Never returns.
    pub async fn maintain_cluster(&self, own: synod_runtime::PeerVersion) {
        let Shared { handle, http, .. } = &*self.shared;
        let store = self.store();
        tokio::join!(
            crate::cluster::maintain(handle, http, own),
            crate::logins::share(&store, http)
        );
    }

    /// Stops serving, including HTTP. Waits a bounded time for in-flight requests, then sends
    /// clients a goodbye.
    pub async fn stop(&self) {
        let Shared { http, places, limits, .. } = &*self.shared;
        let limit = Duration::from_millis(2 * limits.drain_ms);
        // Connections that remain after the timeout end with the process.
        let (_, _) = tokio::join!(http.stop(), timeout(limit, places.all_free()));
    }

    /// Notifies connections of membership changes, and does other periodic work. Never returns.
    async fn watch_members(&self) {
        let mut status = self.shared.handle.changes();
        loop {
            self.shared.update_members();
            self.shared.feed.release();
            self.shared.metrics.sessions.set(self.shared.feed.sessions() as i64);
            self.shared.hosted.ask_again();
            next_check(&mut status).await;
        }
    }
}

/// The client's protocol, for [`accept_shared`].
#[derive(Clone)]
struct Clients(Arc<Shared>);

impl Protocol for Clients {
    async fn serve(self, stream: TcpStream, place: ConnectionSlot) {
        self.0.metrics.connections.inc();
        if let Some(arrival) = connection::accept(&self.0, stream).await {
            connection::run(&self.0, arrival, &place).await;
        }
        self.0.metrics.connections.dec();
    }

    async fn turn_away(self, stream: TcpStream) {
        self.0.http.security().turn_away(stream, &self.refusal()).await;
    }
}

impl SharedProtocol for Clients {
    const PORT: Port = Port::Client;

    async fn serve_arrival(self, arrival: Arrival, place: ConnectionSlot) {
        self.0.metrics.connections.inc();
        connection::run(&self.0, arrival, &place).await;
        self.0.metrics.connections.dec();
    }

    fn refusal(&self) -> Vec<u8> {
        let max = self.0.limits.max_connections;
        tracing::warn!(
            "all {max} connections are taken (max_connections): clients are turned away"
        );
        let mut goodbye = Vec::new();
        Goodbye::TooManyConnections { max }.write(&mut goodbye);
        goodbye
    }
}

impl Shared {
    pub(crate) fn store(&self) -> StoreHandle {
        StoreHandle::new(self.handle.clone(), self.feed.clone(), self.leader_link.clone())
    }

    pub(crate) fn outbox(&self, buffers: Buffers) -> Outbox {
        let Limits { max_unread_bytes, max_output_bytes, .. } = self.limits;
        let unread = Unread::new(self.metrics.unread_bytes.clone(), buffers);
        Outbox::new(max_unread_bytes, max_output_bytes, self.addresses.clone(), unread)
    }

    /// Waits until the server is being stopped.
    pub(crate) fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.http.stopping()
    }

    pub(crate) fn members(&self) -> watch::Receiver<Arc<[String]>> {
        self.update_members();
        self.members.subscribe()
    }

    fn update_members(&self) {
        let found = self.addresses.all();
        self.members.send_if_modified(|known| {
            let has_changed = **known != *found;
            if has_changed {
                *known = found.into();
            }
            has_changed
        });
    }

    pub(crate) fn leader(&self) -> Option<Leader> {
        let node = self.handle.status().log.leader?;
        Some(Leader { node, address: self.addresses.of(node) })
    }

    /// The HTTP server with all services of the node.
    pub(crate) fn all_services(&self) -> &HttpServer {
        self.shown.get().unwrap_or(&self.http)
    }

    pub(crate) fn services(&self) -> Vec<ServiceReport> {
        let services = self.all_services().services();
        services
            .map(|(name, status)| ServiceReport { name: name.to_owned(), log: status.log })
            .collect()
    }

    pub(crate) fn report(&self) -> NodeReport {
        NodeReport {
            is_ready: self.hosted.is_ready() && self.http.unfinished_rejoin().is_none(),
            log: self.handle.status().log,
            contact: self.contact.clone(),
            pid: std::process::id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: self.started.elapsed().as_millis() as u64,
        }
    }
}
