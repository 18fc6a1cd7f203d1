//! The server of one node. The node's ports pass on the connections that start with HTTP/2 or with
//! one of etcd's HTTP routes. Under the `etcd` command line it has `listeners` instead.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use prometheus_client::registry::Registry;
use synod_http::backup::Sources;
use synod_http::{
    ConnectionSlot, ConnectionSlots, HttpConnections, HttpServer, Protocol, SharedProtocol,
    SharedRoutes, accept_passed,
};
use synod_kv_server::{Hub, StoreHandle};
use synod_net::{Arrival, Port};
use synod_tls::{Refused, Stream, send_and_close};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::auth::Tokens;
use crate::call::Api;
use crate::capacity;
use crate::connection::{self, DRAIN_TIMEOUT};
use crate::gateway::routing::{Ports, Routes};
use crate::listeners::{self, Offer};
use crate::maintenance::housekeeping;
use crate::maintenance::snapshot::Backups;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::removal::{self, Removal};
use crate::retained::Uncounted;

/// The start of the HTTP/2 preface.
const PREFACE: &[u8] = b"PRI ";
/// Time after which an HTTP/1 connection without a request is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Maximum number of connections. A further one evicts the longest idle one, or may make only
    /// short calls.
    pub max_connections: u32,
    /// Interval between the notifications of an idle watch that has `progress_notify`.
    pub progress_interval: Duration,
}

/// Serves the etcd API. Clones refer to the same server.
#[derive(Clone)]
pub struct Server {
    config: Config,
    slots: Arc<ConnectionSlots>,
    metrics: Metrics,
}

impl Server {
    pub fn new(config: Config, registry: &mut Registry) -> Self {
        let slots = capacity::client_slots(config.max_connections);
        let metrics = Metrics::register(registry, slots.refused.clone(), config.max_connections);
        Self { config, slots, metrics }
    }

    /// Takes connections that reach the node at one of `addresses`, from this call on. The future
    /// serves them until `http` stops.
    pub fn serve(
        &self,
        http: HttpServer,
        store: StoreHandle,
        addresses: &[IpAddr],
        options: Options,
        backups: Sources,
    ) -> impl Future<Output = ()> + Send + use<> {
        http.share_descriptors("etcd", &self.slots);
        let api = Arc::new(Api {
            config: self.config,
            metrics: self.metrics.clone(),
            hub: Hub::new(store.feed().clone(), self.metrics.watches.clone()),
            has_caught_up: false.into(),
            uncounted: Uncounted::default(),
            removal: Removal::default(),
            tokens: Tokens::default(),
            backups: Backups::new(backups),
            adoption: crate::adoption::Adoption::of(&http),
            options,
            http,
            store,
        });
        let routes = Routes { api: api.clone(), ports: Ports::Shared(addresses.to_vec()) };
        let routes: Arc<dyn SharedRoutes> = Arc::new(routes);
        api.http.share_routes(&routes);
        let etcd = Etcd { api: api.clone(), http1: HttpConnections::new(&api.http), routes };

        let ports = api.http.security().ports();
        let passed = |ip: &IpAddr| accept_passed(ports, *ip, &self.slots, etcd.clone());
        let own = |listener| listeners::accept(etcd.clone(), listener, self.slots.clone());
        let passed = join_all(addresses.iter().map(passed));
        let own = join_all(api.options.listeners.iter().cloned().map(own));
        async move {
            tokio::select! {
                _ = async { tokio::join!(passed, own) } => {}
                () = removal::follow(&api) => {}
                () = api.metrics.member.follow(&api) => {}
                () = api.hub.run() => {}
                () = api.uncounted.run(api.store.feed()) => {}
                () = housekeeping::run(&api) => {}
                () = api.http.stopping() => {}
            }
        }
    }

    /// Waits a bounded time for the connections of a stopping node to end.
    pub async fn drained(self) {
        timeout(2 * DRAIN_TIMEOUT, self.slots.all_free()).await.ok();
    }
}

/// Serves the connections of one server.
#[derive(Clone)]
pub(crate) struct Etcd {
    pub(crate) api: Arc<Api>,
    http1: HttpConnections,
    /// The routes at the node's ports.
    routes: Arc<dyn SharedRoutes>,
}

impl Etcd {
    /// Serves a connection. `offer` is that of its listener, unless it came from the node's ports.
    pub(crate) async fn serve_stream(
        &self,
        mut stream: Stream,
        slot: ConnectionSlot,
        offer: Option<Offer>,
    ) {
        let Self { api, http1, routes } = self;
        if slot.is_reserved() {
            api.metrics.reserved.inc();
            self.warn_of_limit("may make only short calls, and no watches");
        }
        let serving: BoxFuture<'static, ()> = match (is_http2(&mut stream).await, offer) {
            (true, _) => Box::pin(connection::serve(api.clone(), stream, slot, offer)),
            (false, None) => http1.serve(stream, slot, routes.clone(), IDLE_TIMEOUT),
            (false, Some(offer)) => {
                let routes = Routes { api: api.clone(), ports: Ports::Own(offer) };
                http1.serve(stream, slot, Arc::new(routes), IDLE_TIMEOUT)
            }
        };

        api.metrics.connections.inc();
        tokio::select! {
            () = serving => {}
            // Open watches would stay silent for ever. Their clients reconnect to another member.
            () = api.removal.noticed() => {}
        }
        api.metrics.connections.dec();
    }

    /// Logs that a connection gets no slot, and returns the message for its client.
    pub(crate) fn refuse_connection(&self) -> Vec<u8> {
        self.warn_of_limit("are refused");
        refusal("503 Service Unavailable", "all connections are taken (max_connections)")
    }

    /// The text never varies, so the log folds its repeats.
    fn warn_of_limit(&self, consequence: &str) {
        let max = self.api.config.max_connections;
        tracing::warn!(
            "all {max} connections of the etcd API are taken, so new clients {consequence}; raise the \
             limit on open files, the memory, or max_connections"
        );
    }
}

/// Whether a connection starts with HTTP/2. Consumes no bytes.
pub(crate) async fn is_http2(stream: &mut Stream) -> bool {
    stream.peek(PREFACE.len()).await.is_ok_and(|first| first.starts_with(PREFACE))
}

impl Protocol for Etcd {
    async fn serve(self, _: TcpStream, _: ConnectionSlot) {
        unreachable!("the node's ports accept these connections")
    }

    async fn turn_away(self, _: TcpStream) {
        unreachable!("the node's ports accept these connections")
    }
}

impl SharedProtocol for Etcd {
    const PORT: Port = Port::Claimed(&crate::service::CLAIM);

    async fn serve_arrival(self, arrival: Arrival, slot: ConnectionSlot) {
        self.api.http.security().count(&arrival);
        match arrival {
            Arrival::Accepted(stream) => self.serve_stream(stream, slot, None).await,
            Arrival::LacksTls(mut stream) => {
                send_and_close(&mut stream, &refusal("400 Bad Request", Refused::PLAIN)).await;
            }
        }
    }

    fn refusal(&self) -> Vec<u8> {
        self.refuse_connection()
    }
}

/// An HTTP/1 response. A gRPC client treats it as a failed connection, and tries another node.
pub(crate) fn refusal(status: &str, why: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{{\"error\":\"{why}\"}}\n").into()
}
