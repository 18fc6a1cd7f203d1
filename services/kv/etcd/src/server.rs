//! The server of one node. It has no listener: the node's ports pass on the connections that
//! start with HTTP/2 or with one of etcd's HTTP routes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use prometheus_client::registry::Registry;
use synod_http::backup::Sources;
use synod_http::{
    ConnectionSlot, ConnectionSlots, HttpServer, Protocol, SharedProtocol, SlotLimits,
    accept_passed,
};
use synod_kv_server::StoreHandle;
use synod_net::{Arrival, Port};
use synod_tls::{Refused, send_and_close};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::auth::Tokens;
use crate::call::Api;
use crate::connection::{self, DRAIN_TIMEOUT};
use crate::maintenance::housekeeping;
use crate::maintenance::snapshot::Backups;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::retained::Uncounted;
use crate::watch::Hub;

/// Idle time after which a connection may be evicted, in milliseconds.
const MIN_IDLE_MS: u64 = 10_000;
/// Time that a new connection waits for an eviction, in milliseconds.
const EVICTION_TIMEOUT_MS: u64 = 1_500;
/// Time after which a host that accepts no data counts as dead, in milliseconds.
const SILENCE_MS: u64 = 60_000;

/// The settings of a server.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Maximum number of connections. A further one evicts the longest idle one, or is refused.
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
    /// Creates a server, and adds its metrics to `registry`.
    #[must_use]
    pub fn new(config: Config, registry: &mut Registry) -> Self {
        let slots = ConnectionSlots::new(SlotLimits {
            max: config.max_connections,
            min_rest_ms: MIN_IDLE_MS,
            patience_ms: EVICTION_TIMEOUT_MS,
            silence_ms: SILENCE_MS,
        });
        Self { config, metrics: Metrics::register(registry, slots.refused.clone()), slots }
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
        let api = Arc::new(Api {
            config: self.config,
            metrics: self.metrics.clone(),
            hub: Hub::new(store.feed().clone(), self.metrics.watches.clone()),
            has_caught_up: false.into(),
            uncounted: Uncounted::default(),
            tokens: Tokens::default(),
            backups: Backups::new(backups),
            options,
            http,
            store,
        });
        let ports = api.http.security().ports();
        let accept = |ip: &IpAddr| accept_passed(ports, *ip, &self.slots, Etcd(api.clone()));
        let accepting = join_all(addresses.iter().map(accept));
        async move {
            tokio::select! {
                _ = accepting => {}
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

#[derive(Clone)]
struct Etcd(Arc<Api>);

impl Protocol for Etcd {
    async fn serve(self, _: TcpStream, _: ConnectionSlot) {
        unreachable!("the API has no listener")
    }

    async fn turn_away(self, _: TcpStream) {
        unreachable!("the API has no listener")
    }
}

impl SharedProtocol for Etcd {
    const PORT: Port = Port::Claimed(&crate::service::CLAIM);

    async fn serve_arrival(self, arrival: Arrival, slot: ConnectionSlot) {
        let Self(api) = self;
        api.http.security().count(&arrival);
        match arrival {
            Arrival::Accepted(stream) => {
                api.metrics.connections.inc();
                connection::serve(api.clone(), stream, slot).await;
                api.metrics.connections.dec();
            }
            Arrival::LacksTls(mut stream) => {
                send_and_close(&mut stream, &refusal("400 Bad Request", Refused::PLAIN)).await;
            }
        }
    }

    fn refusal(&self) -> Vec<u8> {
        refusal("503 Service Unavailable", "all connections are taken (max_connections)")
    }
}

/// An HTTP/1 response. A gRPC client treats it as a failed connection, and tries another node.
fn refusal(status: &str, why: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{{\"error\":\"{why}\"}}\n").into()
}
