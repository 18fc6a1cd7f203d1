//! The HTTP server of a node: one for all services that it hosts.
//!
//! A connection is at rest while none of its requests to a [`Service`](crate::Service) is under way, and then gives
//! way to whoever comes. So neither connections that idle nor requests that wait keep a health check out: the
//! latter may have three of four places at most.
//!
//! Next: `pages`, what every node answers; [`Visit`], what a service's requests are given.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::middleware::{from_fn, from_fn_with_state};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_engine::{ClusterId, NodeId};
use synod_runtime::NodeStatus;
use synod_tls::{Refused, Tls, farewell};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::accept::{Protocol, accept};
use crate::admission::{Line, admit};
use crate::download::Downloads;
use crate::health::Environment;
use crate::health_metrics::HealthMetrics;
use crate::places::{Place, PlaceLimits, Places};
use crate::readiness::{Hosted, PATIENCE};
use crate::security::{Origin, Security};
use crate::visit::{Visit, in_time, within};
use crate::{machine, pages};

/// What one connection keeps of what it reads and writes, in bytes; also the longest head of a request.
const MAX_BUFFER_BYTES: usize = 64 << 10;

/// How long a connection has to say what it wants before it may have to give way, in milliseconds.
const MIN_REST_MS: u64 = 20;
/// Silence after which a client's host counts as gone.
pub(crate) const SILENCE_MS: u64 = if cfg!(test) { 1_000 } else { 15_000 };
/// How long one that must give way may take for an answer that every node has.
const PARTING: Duration = Duration::from_secs(1);

/// Bounds on who asks over HTTP, with what happens beyond them.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// Connections at a time; one more takes the place of the one that has been at rest for the longest time. Three
    /// of four may wait for a service; one more request is told to come again.
    pub max_connections: u32,
    /// How long a client may take until it has said what it wants, at first and after each answer, in milliseconds;
    /// then its connection is closed.
    pub idle_timeout_ms: u64,
    /// Longest body of a request; a route that takes more says so by a `DefaultBodyLimit` of its own.
    pub max_request_bytes: usize,
    /// How long a service may take to answer, in milliseconds. Then the client is told that nobody knows.
    pub request_timeout_ms: u64,
    /// How long a request that only a leader can answer waits until there is one that can be reached, in milliseconds:
    /// longer than elections take.
    pub leader_timeout_ms: u64,
    /// How long requests under way are waited for when the server stops, in milliseconds.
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

/// Where a node is found, `host:port`, as far as this one was told.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Located {
    /// By clients of its services.
    pub client: Option<String>,
    /// By other nodes.
    pub peer: Option<String>,
    /// Over HTTP.
    pub http: Option<String>,
}

/// What a node shows over HTTP. Clones are the same server.
#[derive(Clone)]
pub struct HttpServer {
    pub(crate) common: Arc<Common>,
    /// One at least; what `/status` says of a log is said of the first.
    pub(crate) services: Arc<Vec<Hosted>>,
    pub(crate) nodes: Arc<BTreeMap<NodeId, Located>>,
    /// The routes that are for operators.
    operated: Router,
}

pub(crate) struct Common {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) limits: HttpLimits,
    pub(crate) registry: Mutex<Registry>,
    pub(crate) ready: Gauge,
    pub(crate) health_metrics: HealthMetrics,
    pub(crate) environment: OnceLock<Environment>,
    pub(crate) started: Instant,
    pub(crate) places: Arc<Places>,
    /// Requests to services that may be under way.
    pub(crate) requests: Arc<Semaphore>,
    security: Arc<Security>,
    /// The thread that serves clients, once it does.
    serving: OnceLock<runtime::Handle>,
    stopping: watch::Sender<bool>,
}

impl HttpServer {
    /// A server of this node that shows what it hosts, beginning with `first`, and publishes what is in `registry`.
    #[must_use]
    pub fn new(
        (cluster, node): (ClusterId, NodeId),
        limits: HttpLimits,
        first: Hosted,
        mut registry: Registry,
    ) -> Self {
        let max = limits.max_connections;
        let places = Places::new(PlaceLimits {
            max,
            min_rest_ms: MIN_REST_MS,
            patience_ms: 3 * PARTING.as_millis() as u64,
            silence_ms: SILENCE_MS,
        });
        let ready = Gauge::default();
        let help = "1 if the node was ready when it was asked last, and is as far as it knows";
        registry.register("synod_ready", help, ready.clone());
        let help = "Connections and requests over HTTP that were turned away at their bounds";
        registry.register("synod_http_refused", help, places.refused.clone());
        let health_metrics = HealthMetrics::default();
        registry.register_collector(Box::new(health_metrics.clone()));
        let common = Common {
            cluster,
            node,
            limits,
            registry: Mutex::new(registry),
            ready,
            health_metrics,
            environment: OnceLock::new(),
            started: Instant::now(),
            places,
            requests: Arc::new(Semaphore::new((max - max / 4) as usize)),
            security: Arc::default(),
            serving: OnceLock::new(),
            stopping: watch::Sender::new(false),
        };
        let services = Arc::new(vec![first]);
        Self {
            common: Arc::new(common),
            services,
            nodes: Arc::default(),
            operated: machine::routes(),
        }
    }

    /// The same server, which shows one service more, of another name than those before.
    #[must_use]
    pub fn with(mut self, service: Hosted) -> Self {
        if let Some(gate) = service.service.gate() {
            self.common.security.gate.get_or_init(|| gate);
        }
        Arc::make_mut(&mut self.services).push(service);
        self
    }

    /// The same server, with more routes for operators, such as that of [backups](crate::backup). They have no limit on
    /// time.
    #[must_use]
    pub fn operated(self, routes: Router) -> Self {
        Self { operated: self.operated.merge(routes), ..self }
    }

    /// Has all protocols of the node speak TLS and check rights. Say it before any of them serves.
    ///
    /// # Errors
    /// If the system starts no thread to follow the files.
    pub fn secure(&self, tls: Tls) -> io::Result<()> {
        let mut registry = self.common.registry.lock().unwrap_or_else(PoisonError::into_inner);
        self.common.security.begin(tls, &mut registry)
    }

    /// Who is let in, by any protocol of the node.
    #[must_use]
    pub fn security(&self) -> &Arc<Security> {
        &self.common.security
    }

    /// What it shows: the names of services, and how each is here.
    pub fn services(&self) -> impl Iterator<Item = (&str, NodeStatus)> {
        self.services.iter().map(|hosted| (hosted.service.name(), hosted.service.status()))
    }

    /// What is asked whether the node is ready: not what waits to be taken in by a group that the cluster may not have.
    pub(crate) fn present(&self) -> impl Iterator<Item = &Hosted> {
        let first = self.services.first();
        let others = self.services.iter().skip(1);
        first.into_iter().chain(others.filter(|it| !it.service.status().log.members.is_empty()))
    }

    /// The same server, which knows where nodes are found: requests that only a leader can answer are handed on to
    /// it.
    #[must_use]
    pub fn located(self, nodes: BTreeMap<NodeId, Located>) -> Self {
        Self { nodes: Arc::new(nodes), ..self }
    }

    /// The node is healthy only while this thread answers: it serves clients.
    pub fn depends_on(&self, thread: runtime::Handle) {
        self.common.serving.get_or_init(|| thread);
    }

    /// Serves who connects until the server is stopped.
    pub async fn serve(&self, listener: TcpListener) {
        let http = Http { server: self.clone(), routes: TowerToHyperService::new(self.routes()) };
        tokio::select! {
            () = accept(listener, &self.common.places, http) => {}
            () = self.stopping() => {}
        }
    }

    /// Stops serving. Requests that wait are told at once, others are waited for within bounds.
    pub async fn stop(&self) {
        self.common.stopping.send_replace(true);
        let patience = Duration::from_millis(2 * self.common.limits.drain_ms);
        // Whoever has not gone by then is cut off with the process.
        timeout(patience, self.common.places.all_free()).await.ok();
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
        // Before it serves there is nothing to ask.
        let Some(thread) = self.common.serving.get() else { return true };
        timeout(PATIENCE, thread.spawn(async {})).await.is_ok_and(|answer| answer.is_ok())
    }

    fn routes(&self) -> Router {
        let mut routes = pages::routes(self);
        routes = routes.merge(self.operated.clone().route_layer(from_fn(within)));
        routes = routes.route_layer(from_fn_with_state(None, admit));
        for hosted in &*self.services {
            let admission = from_fn_with_state(Some(hosted.service.clone()), admit);
            let own = hosted.service.routes();
            if own.has_routes() {
                let body = DefaultBodyLimit::max(self.common.limits.max_request_bytes);
                let own = own.layer(body).layer(from_fn(in_time)).layer(from_fn(within));
                routes = routes
                    .nest(&format!("/{}", hosted.service.name()), own.layer(admission.clone()));
            }
            let streams = hosted.service.streams();
            if streams.has_routes() {
                routes = routes.merge(streams.route_layer(from_fn(within)).route_layer(admission));
            }
        }
        routes
    }
}

/// The protocol, for [`accept`].
#[derive(Clone)]
struct Http {
    server: HttpServer,
    routes: TowerToHyperService<Router>,
}

impl Http {
    /// Answers the requests of one connection until it ends or is upgraded.
    async fn answer(
        self,
        socket: TcpStream,
        place: &Arc<Place>,
        downloads: Option<Arc<Downloads>>,
    ) -> Ended {
        let Self { server, routes } = self;
        let idle = Duration::from_millis(server.common.limits.idle_timeout_ms);
        let mut stopping = pin!(server.stopping());
        let accepted = tokio::select! {
            accepted = timeout(idle, server.security().accept(socket)) => accepted,
            () = place.wanted() => return Ended::ByServer,
            () = &mut stopping => return Ended::ByServer,
        };
        let stream = match accepted {
            Ok(Ok(stream)) => stream,
            Ok(Err(Refused::Plain(mut socket))) => {
                let what = serde_json::json!({ "error": Refused::PLAIN }).to_string() + "\n";
                farewell(&mut socket, &last_words(StatusCode::BAD_REQUEST, "", &what)).await;
                return Ended::ByServer;
            }
            Ok(Err(Refused::Gone | Refused::Handshake(_))) | Err(_) => return Ended::ByServer,
        };
        let answer = {
            let (place, line) = (place.clone(), Arc::new(Line::new(Origin::of(&stream))));
            service_fn(move |mut request| {
                let visit = Visit::new(&server, (&place, &line), &request);
                request.extensions_mut().insert(visit);
                let (method, downloads) = (request.method().clone(), downloads.clone());
                let response = routes.call(request);
                async move {
                    let response = response.await;
                    if let (Some(downloads), Ok(response)) = (downloads, &response) {
                        downloads.prepare(&method, response);
                    }
                    response
                }
            })
        };
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(idle).max_buf_size(MAX_BUFFER_BYTES);
        let mut connection =
            pin!(http.serve_connection(TokioIo::new(stream), answer).with_upgrades());
        tokio::select! {
            // Who left in the middle of something knows it.
            _ = connection.as_mut() => return Ended::ByProtocol,
            () = place.wanted() => {}
            () = stopping => {}
        }
        connection.as_mut().graceful_shutdown();
        while timeout(PARTING, connection.as_mut()).await.is_err() && !place.is_at_rest() {}
        Ended::ByServer
    }
}

/// Why a connection is no longer served.
#[derive(PartialEq)]
enum Ended {
    /// The last response was written, the client left, or it was idle for too long.
    ByProtocol,
    /// The server refused the client, needs the place, or stops.
    ByServer,
}

impl Protocol for Http {
    async fn serve(self, socket: TcpStream, place: Place) {
        place.rests(true);
        let (place, stopping) = (Arc::new(place), self.server.stopping());
        // Without a free file descriptor the client is still served, with the short timeout.
        let downloads =
            Downloads::new(&socket, Duration::from_millis(SILENCE_MS)).ok().map(Arc::new);
        let ended = self.answer(socket, &place, downloads.clone()).await;
        if let Some(downloads) = downloads.filter(|_| ended == Ended::ByProtocol) {
            tokio::select! {
                _ = downloads.linger() => {}
                () = place.wanted() => {}
                () = stopping => {}
            }
        }
    }

    async fn turn_away(self, socket: TcpStream) {
        let words = last_words(
            StatusCode::SERVICE_UNAVAILABLE,
            "retry-after: 1\r\n",
            "all connections are taken\n",
        );
        self.server.security().turn_away(socket, &words).await;
    }
}

/// An answer to whatever is asked.
fn last_words(code: StatusCode, headers: &str, what: &str) -> Vec<u8> {
    let length = what.len();
    format!(
        "HTTP/1.1 {code}\r\ncontent-length: {length}\r\n{headers}connection: close\r\n\r\n{what}"
    )
    .into()
}
