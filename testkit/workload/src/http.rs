//! A client for services that nodes serve as JSON over HTTP at `/NAME/…`. It tries the nodes in
//! turn.
//!
//! Connections are reused, one per call in flight. Retries work as in any client of such a service
//! (`docs/reference/node.md`). A refused request goes to the next node. An unanswered request is
//! retried only if the service deduplicates it.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use synod_tls::{Connector, Credential};
use tokio::time::{Instant, sleep, timeout};

use crate::{Live, Outcome, Server, Workload};

/// The process's credential. All clients of a workload act as one user.
static CREDENTIAL: LazyLock<Option<String>> =
    LazyLock::new(|| Connector::current().credential().map(Credential::to_header));

/// Timeout of a call, across all nodes.
const PATIENCE: Duration = Duration::from_secs(10);
/// Timeout of one attempt at one node. `PAUSE` is the delay between attempts.
const ATTEMPT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);

/// The longest answer that is read.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// A service served as JSON over HTTP. Each call serializes as an enum: the variant name is the
/// route, and the contents are the body.
pub trait Posted: Workload<Call: Serialize, Answer: DeserializeOwned> {
    /// The name that nodes host the service under.
    const SERVICE: &'static str;
}

/// A client of such a service, for any number of calls at a time.
pub struct Client {
    nodes: Vec<String>,
    /// Number of switches to the next node. Selects the current node.
    turn: AtomicUsize,
    /// Idle connections, each with the index of its node.
    idle: Mutex<Vec<(usize, Connection)>>,
}

type Connection = SendRequest<Full<Bytes>>;

/// The result of a request to one node.
enum Attempt {
    Answered(Bytes),
    /// The request is invalid. It had no effect, and no other node would accept it.
    Senseless(String),
    /// The request had no effect.
    Refused(String),
    /// The request may take effect.
    Lost(String),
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
    ///
    /// # Errors
    /// If no server has an HTTP address.
    pub fn new(servers: &[Server]) -> Result<Self, String> {
        let nodes: Vec<String> = servers.iter().filter_map(|server| server.http.clone()).collect();
        match nodes.is_empty() {
            true => {
                Err("it is not known where these nodes speak HTTP: name their cluster.toml".into())
            }
            false => Ok(Self { nodes, turn: AtomicUsize::new(0), idle: Mutex::default() }),
        }
    }

    /// Sends a request, retrying at other nodes until one answers or the call times out.
    async fn post(&self, path: &str, body: Bytes, may_repeat: bool) -> Outcome<Bytes> {
        let deadline = Instant::now() + PATIENCE;
        let mut lost = false;
        loop {
            let turn = self.turn.load(Ordering::Relaxed);
            let node = turn % self.nodes.len();
            let why = match timeout(ATTEMPT, self.attempt(node, path, &body)).await {
                Ok(Attempt::Answered(answer)) => return Outcome::Done(answer),
                Ok(Attempt::Senseless(why)) if !lost => return Outcome::NotDone(why),
                Ok(Attempt::Senseless(why) | Attempt::Refused(why)) => why,
                Ok(Attempt::Lost(why)) => {
                    lost = true;
                    why
                }
                Err(_) => {
                    lost = true;
                    format!("{} is silent", self.nodes[node])
                }
            };
            // A concurrent call may already have switched nodes.
            let next = turn.wrapping_add(1);
            self.turn.compare_exchange(turn, next, Ordering::Relaxed, Ordering::Relaxed).ok();
            if lost && !may_repeat || Instant::now() + PAUSE > deadline {
                return if lost { Outcome::Unknown(why) } else { Outcome::NotDone(why) };
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks this node.
    async fn attempt(&self, node: usize, path: &str, body: &Bytes) -> Attempt {
        let address = &self.nodes[node];
        let mut connection = match self.kept(node).await {
            Some(connection) => connection,
            None => match connect(address).await {
                Ok(connection) => connection,
                Err(why) => return Attempt::Refused(why),
            },
        };
        let (status, answer) =
            match exchange(&mut connection, address, Method::POST, path, body.clone()).await {
                Ok(answered) => answered,
                Err(attempt) => return attempt,
            };
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push((node, connection));
        let why = || format!("{address}: {status}: {}", String::from_utf8_lossy(&answer));
        match status {
            StatusCode::OK => Attempt::Answered(answer),
            StatusCode::SERVICE_UNAVAILABLE => Attempt::Refused(why()),
            status if status.is_client_error() => Attempt::Senseless(why()),
            _ => Attempt::Lost(why()),
        }
    }

    /// Takes an idle, open connection to this node, if there is one.
    async fn kept(&self, node: usize) -> Option<Connection> {
        loop {
            let (_, mut connection) = {
                let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
                idle.retain(|(to, _)| *to == node);
                idle.pop()?
            };
            if connection.ready().await.is_ok() {
                return Some(connection);
            }
        }
    }
}

async fn connect(address: &str) -> Result<Connection, String> {
    let connected = async {
        let stream = Connector::current().connect(address).await?;
        handshake(TokioIo::new(stream)).await.map_err(std::io::Error::other)
    };
    let connected = connected.await;
    let (sender, connection) =
        connected.map_err(|error| format!("{address} cannot be reached: {error}"))?;
    // The connection task ends when the sender is dropped.
    tokio::spawn(connection);
    Ok(sender)
}

/// Sends a request and reads the response.
async fn exchange(
    connection: &mut Connection,
    address: &str,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<(StatusCode, Bytes), Attempt> {
    let mut request = Request::builder();
    if let Some(credential) = CREDENTIAL.as_ref() {
        request = request.header(header::AUTHORIZATION, credential);
    }
    let request = request
        .method(method)
        .uri(path)
        .header(header::HOST, address)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(body))
        .map_err(|error| Attempt::Senseless(error.to_string()))?;
    let answer = connection.send_request(request).await.map_err(|error| {
        let why = format!("{address}: {error}");
        if error.is_canceled() { Attempt::Refused(why) } else { Attempt::Lost(why) }
    })?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await;
    let body = body.map_err(|error| Attempt::Lost(format!("{address}: {error}")))?;
    Ok((status, body.to_bytes()))
}

/// Fetches the status of `service` from the HTTP `address`. Returns `None` on any error or timeout.
pub async fn health(address: &str, service: &str) -> Option<Health> {
    let asking = async {
        let mut connection = connect(address).await.ok()?;
        let asked = exchange(&mut connection, address, Method::GET, "/status", Bytes::new());
        let (_, answer) = asked.await.ok()?;
        let mut answer: Value = serde_json::from_slice(&answer).ok()?;
        let Value::Object(mut state) = answer["services"][service].take() else { return None };
        let is_ready = state.get("ready")?.as_bool()?;
        let [epoch, applied] = ["term", "applied"].map(|name| state.get(name)?.as_u64());
        let (epoch, applied) = (epoch?, applied?);
        state.retain(|name, _| !LOG.contains(&name.as_str()));
        Some(Health { is_ready, epoch, applied, state })
    };
    timeout(ATTEMPT, asking).await.ok().flatten()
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
        let path = format!("/{}/{route}", W::SERVICE);
        let outcome = client.post(&path, body.to_string().into(), self.may_repeat(call)).await;
        match outcome {
            Outcome::Done(answer) => match serde_json::from_slice(&answer) {
                Ok(answer) => Outcome::Done(answer),
                Err(error) => Outcome::Unknown(format!("{answer:?} is no answer: {error}")),
            },
            Outcome::Unknown(why) if !self.is_read(call) => Outcome::Unknown(why),
            Outcome::NotDone(why) | Outcome::Unknown(why) => Outcome::NotDone(why),
        }
    }
}
