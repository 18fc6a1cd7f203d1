//! The HTTP server of a node, shared by all its services.
//!
//! A connection is idle while it has no request to a [`Service`](crate::Service) in flight, and may
//! then be evicted by a new one. Service requests may use at most seven eighths of the slots.
//! Neither idle connections nor waiting requests can thus keep a health check out.
//!
//! Next: `pages`, the routes of every node; [`RequestContext`], the context of a service's requests.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::middleware::{from_fn, from_fn_with_state};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_engine::{ClusterId, NodeId};
use synod_io::sync::lock;
use synod_net::http::Client;
use synod_runtime::NodeStatus;
use synod_tls::Tls;
use tokio::net::TcpListener;
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::accept::{accept_passed, accept_shared};
use crate::admission::admit;
use crate::bodies::reads_in_turn;
use crate::buffers::{BufferPool, OPERATORS};
use crate::descriptors::{DescriptorPool, PER_HTTP_CONNECTION};
use crate::health::Environment;
use crate::health_metrics::HealthMetrics;
use crate::memory::MemoryMetrics;
use crate::readiness::{Hosted, PROBE_TIMEOUT};
use crate::request::{apply_timeout, limit_requests};
use crate::security::Security;
use crate::serving::Http;
use crate::sessions::Sessions;
use crate::slots::{ConnectionSlots, SlotLimits};
use crate::{AnnouncedPort, Page, SharedRoutes, browser, certificates, founding, machine, pages};

/// Time that a new connection has to send a request before it can be evicted, in milliseconds.
pub(crate) const MIN_IDLE_MS: u64 = 20;
/// Silence after which a client's host counts as gone.
pub(crate) const SILENCE_MS: u64 = if cfg!(test) { 1_000 } else { 15_000 };
/// Time that an evicted connection has to finish a response from the node's own routes.
pub(crate) const EVICTION_GRACE: Duration = Duration::from_secs(1);

/// The limits of the HTTP server, and the behaviour beyond them.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// Maximum number of connections. A further one evicts the longest idle one. Three quarters may
    /// wait for a service; further requests get status 503.
    pub max_connections: u32,
    /// Time that a client has to send a request, at first and after each response, in milliseconds.
    /// The connection is then closed.
    pub idle_timeout_ms: u64,
    /// Longest body of a request; a route can raise it with its own `DefaultBodyLimit`.
    pub max_request_bytes: usize,
    /// Time that a service has to answer, in milliseconds. The outcome is then reported as unknown.
    pub request_timeout_ms: u64,
    /// Time that a request waits for a reachable leader, in milliseconds. Should exceed an
    /// election.
    pub leader_timeout_ms: u64,
    /// Time to wait for requests in flight when the server stops, in milliseconds.
    pub drain_ms: u64,
}

impl Default for HttpLimits {
    fn default() -> Self {
        Self {
            max_connections: 1_024,
            idle_timeout_ms: 30_000,
            max_request_bytes: 1 << 20,
            request_timeout_ms: 70_000,
            leader_timeout_ms: 5_000,
            drain_ms: 500,
        }
    }
}

/// The known addresses of a node, as `host:port`.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct NodeAddresses {
    /// The address for clients.
    pub client: Option<String>,
    /// The address for other nodes.
    pub peer: Option<String>,
    /// The HTTP address.
    pub http: Option<String>,
}

/// The routes of the web console.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct ConsoleRoutes {
    /// Routes that need no login: the console's files, and the login itself.
    pub public: Router,
    /// Routes below `/console/` for any user. They get the [`Caller`](crate::Caller).
    pub for_users: Router,
    /// Host names under which browsers may reach the node without TLS, besides the nodes' own.
    pub hosts: Vec<String>,
}

/// A node's HTTP server. Clones refer to the same server.
#[derive(Clone)]
pub struct HttpServer {
    pub(crate) common: Arc<Common>,
    /// Never empty. The top-level log fields of `/status` describe the first.
    pub(crate) services: Arc<Vec<Hosted>>,
    pub(crate) nodes: Arc<BTreeMap<NodeId, NodeAddresses>>,
    /// The routes that are for operators.
    operated: Router,
    pub(crate) console: Arc<ConsoleRoutes>,
}

pub(crate) struct Common {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) limits: HttpLimits,
    pub(crate) registry: Mutex<Registry>,
    pub(crate) ready: Gauge,
    pub(crate) backups: OnceLock<crate::backup::Configured>,
    pub(crate) disk_size: Gauge,
    pub(crate) health_metrics: HealthMetrics,
    pub(crate) environment: OnceLock<Environment>,
    pub(crate) started: Instant,
    pub(crate) slots: Arc<ConnectionSlots>,
    pub(crate) buffers: Arc<BufferPool>,
    pub(crate) descriptors: DescriptorPool,
    /// The requests in flight. Each has a clone of its service's entry.
    pub(crate) requests: Mutex<Vec<Arc<str>>>,
    /// The routes of other protocols. They are weak, because they refer to this server.
    pub(crate) shared_routes: Mutex<Vec<Weak<dyn SharedRoutes>>>,
    /// The ports of this server's own listeners.
    pub(crate) http_ports: Mutex<Vec<u16>>,
    /// The ports of front ends that show no service of their own.
    pub(crate) announced: Mutex<Vec<AnnouncedPort>>,
    /// The work that front ends have begun at the start. It has ended when its text is dropped.
    pub(crate) starting: Mutex<Vec<Weak<str>>>,
    /// The last rejoin of the node.
    pub(crate) rejoin: Mutex<Option<crate::rejoin::Progress>>,
    security: Arc<Security>,
    pub(crate) sessions: Sessions,
    /// The client that forwards requests to leaders. Each request names its own caller.
    pub(crate) forwarder: OnceLock<Client>,
    /// The thread that serves clients, once it does.
    serving: OnceLock<runtime::Handle>,
    stopping: watch::Sender<bool>,
}

impl HttpServer {
    /// Creates the server of a node, with `first` as its first service and the metrics of `registry`.
    #[must_use]
    pub fn new(
        (cluster, node): (ClusterId, NodeId),
        limits: HttpLimits,
        first: Hosted,
        mut registry: Registry,
    ) -> Self {
        let max = limits.max_connections;
        let slots = ConnectionSlots::new(SlotLimits {
            max,
            min_rest_ms: MIN_IDLE_MS,
            patience_ms: 3 * EVICTION_GRACE.as_millis() as u64,
            silence_ms: SILENCE_MS,
        });
        let ready = Gauge::default();
        let help = "1 if the node passed its last readiness probe and knows of no problem since";
        registry.register("synod_ready", help, ready.clone());
        let help = "Connections and requests over HTTP that were refused because of a limit";
        registry.register("synod_http_refused", help, slots.refused.clone());
        let disk_size = Gauge::default();
        let help = "Size of the file system that holds the node's directory";
        registry.register("synod_disk_size_bytes", help, disk_size.clone());
        registry.register_collector(Box::new(MemoryMetrics(first.service.memory())));
        let health_metrics = HealthMetrics::default();
        registry.register_collector(Box::new(health_metrics.clone()));
        let quota_bytes = first.service.memory().map_or(usize::MAX, |quota| quota.limit_bytes());
        let budget = first.service.memory().map(|quota| quota.account().budget().clone());
        let budget = budget.unwrap_or_default();
        let buffers = BufferPool::new(budget.clone(), quota_bytes, &mut registry);
        let descriptors = DescriptorPool::new(budget);
        descriptors.add_port(OPERATORS, &slots, PER_HTTP_CONNECTION);
        let common = Common {
            cluster,
            node,
            limits,
            registry: Mutex::new(registry),
            ready,
            backups: OnceLock::new(),
            disk_size,
            health_metrics,
            environment: OnceLock::new(),
            started: Instant::now(),
            slots,
            buffers,
            descriptors,
            requests: Mutex::default(),
            shared_routes: Mutex::default(),
            http_ports: Mutex::default(),
            announced: Mutex::default(),
            starting: Mutex::default(),
            rejoin: Mutex::default(),
            security: Arc::default(),
            sessions: Sessions::new(cluster, node),
            forwarder: OnceLock::new(),
            serving: OnceLock::new(),
            stopping: watch::Sender::new(false),
        };
        common.security.add_service(&*first.service);
        let services = Arc::new(vec![first]);
        Self {
            common: Arc::new(common),
            services,
            nodes: Arc::default(),
            operated: machine::routes().merge(certificates::routes()),
            console: Arc::default(),
        }
    }

    /// Adds a service. Its name must be new.
    #[must_use]
    pub fn with(mut self, service: Hosted) -> Self {
        if let Some(gate) = service.service.gate() {
            self.common.security.gate.get_or_init(|| gate);
        }
        self.common.security.add_service(&*service.service);
        Arc::make_mut(&mut self.services).push(service);
        self
    }

    /// Lists a port in this node's status.
    pub fn announce(&self, port: AnnouncedPort) {
        lock(&self.common.announced).push(port);
    }

    /// Makes `synod up` wait until the result is dropped, and shows `work` in the node's health. Probes
    /// do not wait: the work may depend on an upgrade that waits for them.
    #[must_use]
    pub fn starting(&self, work: &str) -> Arc<str> {
        let work = Arc::from(work);
        lock(&self.common.starting).push(Arc::downgrade(&work));
        work
    }

    /// Adds routes for operators, such as that of [backups](crate::backup). They have no timeout.
    #[must_use]
    pub fn operated(self, routes: Router) -> Self {
        Self { operated: self.operated.merge(routes), ..self }
    }

    /// Adds the web console.
    #[must_use]
    pub fn with_console(self, console: ConsoleRoutes) -> Self {
        Self { console: Arc::new(console), ..self }
    }

    /// The ids of the cluster and of this node.
    #[must_use]
    pub fn ids(&self) -> (ClusterId, NodeId) {
        (self.common.cluster, self.common.node)
    }

    /// The HTTP address of each member, where it is known.
    #[must_use]
    pub fn http_addresses(&self) -> BTreeMap<NodeId, String> {
        let members = pages::list_members(self).into_iter();
        members.filter_map(|member| Some((NodeId(member.node), member.http?))).collect()
    }

    /// Enables TLS and permission checks for all protocols of the node. Call it before any of them
    /// serves.
    ///
    /// # Errors
    /// If the thread that reloads the files cannot be started.
    pub fn secure(&self, tls: Tls) -> io::Result<()> {
        let mut registry = lock(&self.common.registry);
        self.common.security.begin(tls, &mut registry)
    }

    /// The authentication state shared by all protocols of the node.
    #[must_use]
    pub fn security(&self) -> &Arc<Security> {
        &self.common.security
    }

    /// The name and local status of each service.
    pub fn services(&self) -> impl Iterator<Item = (&str, NodeStatus)> {
        self.services.iter().map(|hosted| (hosted.service.name(), hosted.service.status()))
    }

    /// The name and console page of each service that the cluster has.
    pub fn pages(&self) -> impl Iterator<Item = (&str, Page)> {
        self.present().filter_map(|hosted| Some((hosted.service.name(), hosted.page?)))
    }

    /// The services that count for readiness. Those without members are left out, since the cluster
    /// may not have them.
    pub(crate) fn present(&self) -> impl Iterator<Item = &Hosted> {
        let first = self.services.first();
        let others = self.services.iter().skip(1);
        first
            .into_iter()
            .chain(others.filter(|hosted| !hosted.service.status().log.members.is_empty()))
    }

    /// Sets the addresses of the nodes, for forwarding requests to the leader.
    #[must_use]
    pub fn located(self, nodes: BTreeMap<NodeId, NodeAddresses>) -> Self {
        Self { nodes: Arc::new(nodes), ..self }
    }

    /// Registers the thread that serves clients. The node is healthy only while that thread responds.
    pub fn depends_on(&self, thread: runtime::Handle) {
        self.common.serving.get_or_init(|| thread);
    }

    /// Serves connections until the server is stopped.
    pub async fn serve(&self, listener: TcpListener) {
        tokio::select! {
            () = self.accept_all(listener) => {}
            () = self.stopping() => {}
        }
    }

    /// The accept loop. It is boxed so that hyper's server is compiled and optimised in this crate,
    /// and not in each that awaits [`serve`](Self::serve).
    fn accept_all(&self, listener: TcpListener) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        lock(&self.common.http_ports).extend(listener.local_addr().map(|address| address.port()));
        let http = Http::new(self);
        Box::pin(accept_shared(listener, self.security().ports(), &self.common.slots, http))
    }

    /// Like [`serve`](Self::serve) without a listener: serves the connections that the node's other
    /// ports pass on, from this call on.
    pub fn serve_passed(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let (ports, any) = (self.security().ports(), Ipv4Addr::UNSPECIFIED.into());
        let accepting = accept_passed(ports, any, &self.common.slots, Http::new(self));
        let stopping = self.stopping();
        Box::pin(async {
            tokio::select! {
                () = accepting => {}
                () = stopping => {}
            }
        })
    }

    /// Stops serving. Waiting requests are answered at once. Others get a limited time to finish.
    pub async fn stop(&self) {
        self.common.stopping.send_replace(true);
        let limit = Duration::from_millis(2 * self.common.limits.drain_ms);
        // Remaining connections are closed when the process exits.
        timeout(limit, self.common.slots.all_free()).await.ok();
    }

    /// Waits until the server is being stopped.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.common.stopping.subscribe();
        async move {
            // Without a sender there is no server, which is as good as stopped.
            stopping.wait_for(|stopping| *stopping).await.ok();
        }
    }

    /// Whether the thread that serves clients answers.
    pub(crate) async fn serves(&self) -> bool {
        // No thread is registered while the node starts.
        let Some(thread) = self.common.serving.get() else { return true };
        timeout(PROBE_TIMEOUT, thread.spawn(async {})).await.is_ok_and(|answer| answer.is_ok())
    }

    pub(crate) fn routes(&self) -> Router {
        let mut routes = pages::routes(self);
        let limited = self.operated.clone().merge(self.console.for_users.clone());
        routes = routes.merge(limited.route_layer(from_fn(limit_requests)));
        routes = routes.route_layer(from_fn_with_state(None, admit));
        routes = routes.merge(self.console.public.clone().layer(from_fn(apply_timeout)));
        for hosted in &*self.services {
            let admission = from_fn_with_state(Some(hosted.service.clone()), admit);
            let admission = (from_fn_with_state(self.founding(), founding::guard), admission);
            let own = hosted.service.routes();
            if own.has_routes() {
                let body = DefaultBodyLimit::max(self.common.limits.max_request_bytes);
                let own = own.layer(body).layer(from_fn(reads_in_turn));
                let own = own.layer(from_fn(apply_timeout)).layer(from_fn(limit_requests));
                routes = routes
                    .nest(&format!("/{}", hosted.service.name()), own.layer(admission.clone()));
            }
            let streams = hosted.service.streams();
            if streams.has_routes() {
                routes = routes
                    .merge(streams.route_layer(from_fn(limit_requests)).route_layer(admission));
            }
        }
        let cluster = from_fn_with_state(self.common.cluster, founding::guard_cluster);
        routes.layer((from_fn(browser::guard), cluster))
    }
}

/// A complete HTTP response that closes the connection, whatever the request.
pub(crate) fn final_response(code: StatusCode, headers: &str, what: &str) -> Vec<u8> {
    let length = what.len();
    format!(
        "HTTP/1.1 {code}\r\ncontent-length: {length}\r\n{headers}connection: close\r\n\r\n{what}"
    )
    .into()
}
