//! The HTTP server of a node, shared by all its services.
//!
//! A connection is idle while it has no request to a [`Service`](crate::Service) in flight, and may
//! then be evicted by a new one. Service requests may use at most seven eighths of the slots.
//! Neither idle connections nor waiting requests can thus keep a health check out.
//!
//! The server only composes parts, none of which refers to it: `Services`, and the fields of `Common`.
//! `interface` has the calls that pass to one part, and `health` those that ask all of them.
//!
//! Next: `pages`, the routes of every node; [`RequestContext`], the context of a service's requests.

use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::middleware::{from_fn, from_fn_with_state};
use prometheus_client::registry::Registry;
use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_net::http::Client;
use synod_runtime::{MemoryQuota, NodeStatus};
use synod_tls::Tls;
use tokio::net::TcpListener;
use tokio::runtime;
use tokio::time::timeout;

use crate::accept::{accept_passed, accept_shared};
use crate::admission::admit;
use crate::bodies::reads_in_turn;
use crate::buffers::{BufferPool, OPERATORS};
use crate::descriptors::{DescriptorPool, PER_HTTP_CONNECTION};
use crate::environment::Environment;
use crate::front_ends::FrontEnds;
use crate::metrics::Metrics;
use crate::readiness::Hosted;
use crate::rejoin::Rejoin;
use crate::request::{apply_timeout, limit_requests};
use crate::request_limit::RequestLimit;
use crate::run_state::RunState;
use crate::security::Security;
use crate::services::Services;
use crate::serving::Http;
use crate::sessions::Sessions;
use crate::slots::{ConnectionSlots, SlotLimits};
use crate::usage::Usage;
use crate::{Page, backup, browser, certificates, founding, machine, pages};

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
    pub client: Option<String>,
    pub peer: Option<String>,
    /// The HTTP address.
    pub http: Option<String>,
}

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
    pub(crate) services: Services,
    pub(crate) nodes: Arc<SmallMap<NodeId, NodeAddresses>>,
    /// The routes that are for operators.
    operated: Router,
    pub(crate) console: Arc<ConsoleRoutes>,
}

/// The parts that all clones of a server share.
pub(crate) struct Common {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) limits: HttpLimits,
    pub(crate) started: Instant,
    pub(crate) run_state: RunState,
    pub(crate) environment: Environment,
    pub(crate) front_ends: FrontEnds,
    pub(crate) slots: Arc<ConnectionSlots>,
    pub(crate) requests: RequestLimit,
    pub(crate) buffers: Arc<BufferPool>,
    pub(crate) descriptors: DescriptorPool,
    pub(crate) usage: Usage,
    pub(crate) metrics: Metrics,
    pub(crate) backups: backup::Configured,
    pub(crate) rejoin: Rejoin,
    security: Arc<Security>,
    pub(crate) sessions: Sessions,
    /// The client that forwards requests to leaders. Each request names its own caller.
    pub(crate) forwarder: OnceLock<Client>,
}

impl HttpServer {
    /// Creates the server of a node, with `first` as its first service and the metrics of `registry`.
    pub fn new(
        (cluster, node): (ClusterId, NodeId),
        limits: HttpLimits,
        first: Hosted,
        registry: Registry,
    ) -> Self {
        let max = limits.max_connections;
        let slots = ConnectionSlots::new(SlotLimits {
            max,
            min_rest_ms: MIN_IDLE_MS,
            patience_ms: 3 * EVICTION_GRACE.as_millis() as u64,
            silence_ms: SILENCE_MS,
        });
        let quota = first.service.memory();
        let quota_bytes = quota.as_ref().map_or(usize::MAX, MemoryQuota::limit_bytes);
        let budget = quota.as_ref().map(|quota| quota.account().budget().clone());
        let metrics = Metrics::new(registry, slots.refused.clone(), quota);
        let usage = Usage::new(node, budget.clone());
        let budget = budget.unwrap_or_default();
        let buffers =
            metrics.register(|registry| BufferPool::new(budget.clone(), quota_bytes, registry));
        let descriptors = DescriptorPool::new(budget);
        descriptors.add_port(OPERATORS, &slots, PER_HTTP_CONNECTION);
        let common = Common {
            cluster,
            node,
            limits,
            started: Instant::now(),
            run_state: RunState::default(),
            environment: Environment::default(),
            front_ends: FrontEnds::default(),
            requests: RequestLimit::new(slots.clone()),
            slots,
            buffers,
            descriptors,
            usage,
            metrics,
            backups: backup::Configured::default(),
            rejoin: Rejoin::default(),
            security: Arc::default(),
            sessions: Sessions::new(cluster, node),
            forwarder: OnceLock::new(),
        };
        common.security.add_service(&*first.service);
        Self {
            common: Arc::new(common),
            services: Services::new(first),
            nodes: Arc::default(),
            operated: machine::routes().merge(certificates::routes()),
            console: Arc::default(),
        }
    }

    /// Adds a service. Its name must be new.
    pub fn with(mut self, service: Hosted) -> Self {
        if let Some(gate) = service.service.gate() {
            self.common.security.gate.get_or_init(|| gate);
        }
        self.common.security.add_service(&*service.service);
        self.services.add(service);
        self
    }

    /// Adds routes for operators, such as that of [backups](crate::backup). They have no timeout.
    pub fn operated(self, routes: Router) -> Self {
        Self { operated: self.operated.merge(routes), ..self }
    }

    pub fn with_console(self, console: ConsoleRoutes) -> Self {
        Self { console: Arc::new(console), ..self }
    }

    pub fn ids(&self) -> (ClusterId, NodeId) {
        (self.common.cluster, self.common.node)
    }

    pub fn http_addresses(&self) -> SmallMap<NodeId, String> {
        let members = pages::list_members(self).into_iter();
        members.filter_map(|member| Some((NodeId(member.node), member.http?))).collect()
    }

    /// Enables TLS and permission checks for all protocols of the node. Call it before any of them
    /// serves.
    /// Fails if the thread that reloads the files cannot be started.
    pub fn secure(&self, tls: Tls) -> io::Result<()> {
        self.common.metrics.register(|registry| self.common.security.begin(tls, registry))
    }

    /// The authentication state shared by all protocols of the node.
    pub fn security(&self) -> &Arc<Security> {
        &self.common.security
    }

    /// The name and local status of each service.
    pub fn services(&self) -> impl Iterator<Item = (&str, NodeStatus)> {
        self.services.iter().map(|hosted| (hosted.service.name(), hosted.service.status()))
    }

    /// The name and console page of each service that the cluster has.
    pub fn pages(&self) -> impl Iterator<Item = (&str, Page)> {
        self.services.present().filter_map(|hosted| Some((hosted.service.name(), hosted.page?)))
    }

    /// Sets the addresses of the nodes, for forwarding requests to the leader.
    pub fn located(self, nodes: SmallMap<NodeId, NodeAddresses>) -> Self {
        Self { nodes: Arc::new(nodes), ..self }
    }

    /// Registers the thread that serves clients. The node is healthy only while that thread responds.
    pub fn depends_on(&self, thread: runtime::Handle) {
        self.common.run_state.depend_on(thread);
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
        if let Ok(address) = listener.local_addr() {
            self.common.run_state.add_port(address.port());
        }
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
        self.common.run_state.stop();
        let limit = Duration::from_millis(2 * self.common.limits.drain_ms);
        // Remaining connections are closed when the process exits.
        timeout(limit, self.common.slots.all_free()).await.ok();
    }

    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.common.run_state.stopping()
    }

    pub(crate) fn routes(&self) -> Router {
        let mut routes = pages::routes(self);
        let limited = self.operated.clone().merge(self.console.for_users.clone());
        routes = routes.merge(limited.route_layer(from_fn(limit_requests)));
        routes = routes.route_layer(from_fn_with_state(None, admit));
        routes = routes.merge(self.console.public.clone().layer(from_fn(apply_timeout)));
        for hosted in self.services.iter() {
            let admission = from_fn_with_state(Some(hosted.service.clone()), admit);
            let admission =
                (from_fn_with_state(self.services.founding(), founding::guard), admission);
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
