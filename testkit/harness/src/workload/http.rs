//! A client for services that nodes serve as JSON over HTTP at `/NAME/…`. It tries the nodes in
//! turn.
//!
//! Connections are reused, one per call in flight. Retries work as in any client of such a service
//! (`docs/reference/monitoring.md`). A refused request goes to the next node. An unanswered request is
//! retried only if the service deduplicates it.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use synod_net::http::{self, Request, Timeouts};
use synod_net::{Error, Failover, Retry};
use synod_tls::Connector;

use crate::workload::{Live, Outcome, Server, Workload};

/// The retries of one call, across all nodes.
const RETRY: Retry = Retry::within(Duration::from_secs(10), Duration::from_millis(50));
/// Timeout of one attempt at one node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUTS: Timeouts = Timeouts::new(ATTEMPT_TIMEOUT, ATTEMPT_TIMEOUT);
/// Maximum idle time of a connection that is reused.
const MAX_IDLE: Duration = Duration::from_secs(10);

const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// A service served as JSON over HTTP. Each call serializes as an enum: the variant name is the
/// route, and the contents are the body.
pub trait Posted: Workload<Call: Serialize, Answer: DeserializeOwned> {
    /// The name that nodes host the service under.
    const SERVICE: &'static str;
}

/// A client of such a service, for any number of calls at a time.
pub struct Client {
    nodes: Failover,
    http: http::Client,
}

/// The status of a service, as reported by a node.
#[derive(Clone, PartialEq, Debug)]
pub struct Health {
    /// Whether the node is ready for traffic.
    pub is_ready: bool,
    /// The epoch of the service's log.
    pub epoch: u64,
    /// The last log index that the node has applied.
    pub applied: u64,
    /// The service-specific status fields.
    pub state: Map<String, Value>,
}

impl Client {
    /// Creates a client that tries `servers` in order.
    /// Fails if no server has an HTTP address.
    pub fn new(servers: &[Server]) -> Result<Self, String> {
        let nodes: Vec<String> = servers.iter().filter_map(|server| server.http.clone()).collect();
        if nodes.is_empty() {
            return Err("the nodes' HTTP addresses are unknown: name their cluster.toml".into());
        }
        let http = http::Client::new(Connector::current(), TIMEOUTS.keep_idle(MAX_IDLE));
        Ok(Self { nodes: Failover::new(nodes), http })
    }

    /// Sends a request, retrying at other nodes until one answers or the call times out.
    async fn post(&self, request: &Request, may_repeat: bool) -> Outcome<Bytes> {
        let attempt = |address: String| async move { fetch(&self.http, &address, request).await };
        match self.nodes.run(RETRY.repeatable(may_repeat), attempt).await {
            Ok(body) => Outcome::Done(body),
            Err(error) if error.outcome == synod_net::Outcome::Unknown => {
                Outcome::Unknown(error.to_string())
            }
            Err(error) => Outcome::NotDone(error.to_string()),
        }
    }
}

/// Sends a request to one node, and reads the body of a successful response.
async fn fetch(client: &http::Client, address: &str, request: &Request) -> Result<Bytes, Error> {
    client.send(address, request).await?.success().await?.bytes(MAX_RESPONSE_BYTES).await
}

/// Fetches the status of `service` from the HTTP `address`. Returns `None` on any error or timeout.
pub async fn health(address: &str, service: &str) -> Option<Health> {
    let client = http::Client::new(Connector::current(), TIMEOUTS);
    let status = fetch(&client, address, &Request::get("/status")).await.ok()?;
    let mut status: Value = serde_json::from_slice(&status).ok()?;
    let Value::Object(mut state) = status["services"][service].take() else { return None };
    let is_ready = state.get("ready")?.as_bool()?;
    let [epoch, applied] = ["term", "applied"].map(|name| state.get(name)?.as_u64());
    let (epoch, applied) = (epoch?, applied?);
    state.retain(|name, _| !LOG.contains(&name.as_str()));
    Some(Health { is_ready, epoch, applied, state })
}

/// The status fields that describe the replicated log, not the service.
const LOG: [&str; 10] = [
    "role", "leader", "term", "last", "commit", "applied", "snapshot", "voters", "ready", "reason",
];

impl<W: Posted> Live for W {
    type Connection = Client;

    async fn connect(&self, servers: &[Server], _: u64) -> Result<Client, String> {
        Client::new(servers)
    }

    async fn call(&self, client: &Client, call: &W::Call) -> Outcome<W::Answer> {
        let (route, body) = match serde_json::to_value(call) {
            Ok(Value::String(route)) => (route, Value::Null),
            Ok(Value::Object(call)) if call.len() == 1 => {
                call.into_iter().next().expect("it has one field")
            }
            call => unreachable!("{call:?} is no variant of an enum"),
        };
        let request = Request::post_json(format!("/{}/{route}", W::SERVICE), body.to_string());
        match client.post(&request, self.may_repeat(call)).await {
            Outcome::Done(answer) => match serde_json::from_slice(&answer) {
                Ok(answer) => Outcome::Done(answer),
                Err(error) => Outcome::Unknown(format!("{answer:?} is no answer: {error}")),
            },
            Outcome::Unknown(why) if !self.is_read(call) => Outcome::Unknown(why),
            Outcome::NotDone(why) | Outcome::Unknown(why) => Outcome::NotDone(why),
        }
    }
}
