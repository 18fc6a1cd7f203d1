//! A small client of the cache, for `synod redis`, `synod cache`, the benchmark and the torture test. Programs
//! should use a Redis library.
//!
//! [`Client`] finds the plain or durable ports through the nodes' HTTP ports. [`Connection`] and [`reply`] are
//! also the plain port's way to other hosts.

mod connection;
pub mod reply;

use std::sync::Mutex;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_io::sync::lock;
use synod_net::http::{self, Request, StatusCode, Timeouts};
use synod_tls::{Connector, Credential};
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub use connection::{Connection, Receiver, encode};
pub use synod_net::{Error, Outcome};
pub use synod_redis_core::Status;

/// Timeout of one attempt to reach a node. Another node is tried then.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause after a pass in which no node could be used.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const MAX_STATUS_BYTES: usize = 16 << 20;

/// The variable that holds the password of a cluster without TLS. `redis-cli` reads it too.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// The durable mode on one node, as `/redis/status` reports it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DurableNode {
    pub id: u64,
    /// The address for clients, once the port is open.
    pub address: Option<String>,
    pub leader: Option<u64>,
    /// Whether the port is open, and a majority has just confirmed that the node has caught up.
    pub ready: bool,
    /// The number of keys in all databases.
    pub keys: u64,
    /// The memory of the keys.
    pub used_bytes: u64,
    /// The memory at which writes are refused.
    pub max_memory_bytes: u64,
    pub connections: u64,
}

/// A client of a cluster's cache. Concurrent calls use separate connections.
#[derive(Debug)]
pub struct Client {
    /// The HTTP addresses of nodes, in order of preference.
    nodes: Vec<String>,
    connector: Connector,
    timeout: Duration,
    /// The position of the preferred plain port among those that are up.
    preference: usize,
    is_durable: bool,
    /// Idle connections, with their addresses.
    idle: Mutex<Vec<(String, Connection)>>,
}

impl Client {
    /// Creates a client with the [current](Connector::current) connector. `nodes` are HTTP
    /// addresses, and `timeout` limits each call.
    pub fn new(nodes: Vec<String>, timeout: Duration) -> Self {
        let (connector, idle) = (Connector::current(), Mutex::default());
        Self { nodes, connector, timeout, preference: 0, is_durable: false, idle }
    }

    /// Spreads clients with consecutive numbers over the plain ports.
    pub fn numbered(self, number: u64) -> Self {
        Self { preference: number as usize, ..self }
    }

    /// Makes calls go to the durable mode.
    pub fn durable(self) -> Self {
        Self { is_durable: true, ..self }
    }

    pub fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// Asks each node for the state of the durable mode.
    pub async fn durable_nodes(&self) -> Vec<Result<DurableNode, Error>> {
        let asked =
            self.nodes.iter().map(|node| self.status_of(node, "/redis/status", ATTEMPT_TIMEOUT));
        futures_util::future::join_all(asked).await
    }

    /// Fetches the state of the cache from the first node that answers.
    ///
    /// # Errors
    /// The most telling failure, if no node answers.
    pub async fn status(&self) -> Result<Status, Error> {
        self.first_status("/cache/status", ATTEMPT_TIMEOUT.min(self.timeout)).await
    }

    /// Like [`status`](Self::status), but only from reports that the hosts send after this call.
    /// The node collects them for 600 ms.
    ///
    /// # Errors
    /// As [`status`](Self::status).
    pub async fn fresh_status(&self) -> Result<Status, Error> {
        self.first_status("/cache/status?fresh", ATTEMPT_TIMEOUT).await
    }

    async fn first_status(&self, path: &'static str, limit: Duration) -> Result<Status, Error> {
        let mut failure = Error::new(Outcome::NotSent, "", "no HTTP address of a node is known");
        for node in &self.nodes {
            match self.status_of(node, path, limit).await {
                Ok(status) => return Ok(status),
                Err(error) if failure.outcome == Outcome::NotSent => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    async fn status_of<T: DeserializeOwned>(
        &self,
        node: &str,
        path: &'static str,
        limit: Duration,
    ) -> Result<T, Error> {
        let http = http::Client::new(self.connector.clone(), Timeouts::new(limit, limit));
        // A read changes nothing, so a missing response is as harmless as a missing connection.
        let harmless = |error: Error| match error.outcome {
            Outcome::Unknown => Error::new(Outcome::NotSent, node, error.reason),
            _ => error,
        };
        let response = http.send(node, &Request::get(path)).await.map_err(harmless)?;
        if response.status() == StatusCode::NOT_FOUND {
            let why = match self.is_durable {
                true => "the node does not run the durable mode, as `synod up redis` would",
                false => "the node does not run the cache, as `synod up cache` would",
            };
            return Err(Error::new(Outcome::Refused, node, why));
        }
        let response = response.success().await.map_err(harmless)?;
        let body = response.bytes(MAX_STATUS_BYTES).await.map_err(harmless)?;
        serde_json::from_slice(&body).map_err(|why| Error::new(Outcome::Refused, node, why))
    }

    /// Runs one command on a plain port, and returns its encoded reply. Never repeats the command.
    ///
    /// # Errors
    /// If no port can be reached in time, or the reply is missing or an error.
    pub async fn call(&self, args: &[&[u8]]) -> Result<Vec<u8>, Error> {
        self.pipeline(&[args.to_vec()]).await?.remove(0)
    }

    /// Runs commands on one connection, and returns the result of each. Never repeats a command.
    ///
    /// # Errors
    /// If no port can be reached in time, or a reply is missing.
    pub async fn pipeline(
        &self,
        commands: &[Vec<impl AsRef<[u8]>>],
    ) -> Result<Vec<Result<Vec<u8>, Error>>, Error> {
        let deadline = Instant::now() + self.timeout;
        let (address, mut connection) = self.connection(deadline).await?;
        let exchanged = timeout_at(deadline, connection.pipeline(commands)).await;
        let exchanged =
            exchanged.map_err(|_| Error::new(Outcome::Unknown, &address, "no answer in time"))?;
        let replies = exchanged.map_err(|why| Error::new(Outcome::Unknown, &address, why))?;
        let results = replies.into_iter().map(|reply| check(&address, reply)).collect();
        lock(&self.idle).push((address, connection));
        Ok(results)
    }

    /// The address of a port that takes commands.
    ///
    /// # Errors
    /// If no port can be reached in time.
    pub async fn address(&self) -> Result<String, Error> {
        Ok(self.connection(Instant::now() + self.timeout).await?.0)
    }

    /// Returns an idle connection, or opens one.
    async fn connection(&self, deadline: Instant) -> Result<(String, Connection), Error> {
        while let Some((address, mut connection)) = lock(&self.idle).pop() {
            if !connection.is_closed() {
                return Ok((address, connection));
            }
        }
        let mut failure = Error::new(Outcome::NotSent, "", "no node answered in time");
        while let Ok(opened) = timeout_at(deadline, self.open_any()).await {
            failure = match opened {
                Ok(opened) => return Ok(opened),
                Err(error) => error,
            };
            let is_final = matches!(failure.outcome, Outcome::Denied | Outcome::Refused);
            if is_final || Instant::now() + RETRY_PAUSE >= deadline {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(failure)
    }

    async fn open_any(&self) -> Result<(String, Connection), Error> {
        if self.is_durable {
            return self.open_durable().await;
        }
        let status = self.status().await?;
        let mut ports: Vec<_> = status.hosts.into_iter().filter(|host| host.up).collect();
        let first = self.preference % ports.len().max(1);
        ports.rotate_left(first);
        let mut failure = Error::new(Outcome::Unavailable, "", "the cache has not started");
        for address in ports.into_iter().map(|host| host.plain) {
            failure = match timeout(ATTEMPT_TIMEOUT, self.open(&address)).await {
                Ok(Ok(connection)) => return Ok((address, connection)),
                Ok(Err(error)) if error.outcome != Outcome::NotSent => return Err(error),
                Ok(Err(error)) => error,
                Err(_) => Error::new(Outcome::NotSent, &address, "no answer in time"),
            };
        }
        Err(failure)
    }

    /// Each node knows only its own port.
    async fn open_durable(&self) -> Result<(String, Connection), Error> {
        let mut failure = Error::new(Outcome::NotSent, "", "no HTTP address of a node is known");
        let count = self.nodes.len();
        for node in self.nodes.iter().cycle().skip(self.preference % count.max(1)).take(count) {
            let attempt = async {
                let status: DurableNode =
                    self.status_of(node, "/redis/status", ATTEMPT_TIMEOUT).await?;
                let address = status.address.filter(|_| status.ready);
                let address = address.ok_or_else(|| {
                    Error::new(Outcome::Unavailable, node, "the node has reached no leader")
                })?;
                Ok((address.clone(), self.open(&address).await?))
            };
            match timeout(ATTEMPT_TIMEOUT, attempt)
                .await
                .unwrap_or_else(|_| Err(Error::new(Outcome::NotSent, node, "no answer in time")))
            {
                Ok(opened) => return Ok(opened),
                Err(error) if failure.outcome == Outcome::NotSent => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    /// Connects to a port of the cache, and logs in if there is a credential. There is no timeout.
    ///
    /// # Errors
    /// If the port cannot be reached, or refuses the login.
    pub async fn open(&self, address: &str) -> Result<Connection, Error> {
        let not_sent = |why| Error::new(Outcome::NotSent, address, why);
        let mut connection = Connection::open(&self.connector, address).await.map_err(not_sent)?;
        let greeting: &[&[u8]] = match self.connector.credential() {
            Some(Credential::Password(user, password)) => {
                &[b"AUTH", user.as_bytes(), password.as_bytes()]
            }
            Some(Credential::Token(token)) => &[b"AUTH", token.as_bytes()],
            None => &[b"PING"],
        };
        let mut greeted = connection.call(greeting).await.map_err(not_sent)?;
        if greeted.starts_with(b"-NOAUTH") && self.connector.tls().is_none() {
            let missing = || {
                Error::new(
                    Outcome::Denied,
                    address,
                    format!("the port needs a password: set {PASSWORD_VARIABLE}"),
                )
            };
            let password = std::env::var_os(PASSWORD_VARIABLE).ok_or_else(missing)?;
            greeted =
                connection.call(&[b"AUTH", password.as_encoded_bytes()]).await.map_err(not_sent)?;
        }
        check(address, greeted)?;
        Ok(connection)
    }
}

/// Turns an error reply into an error, by its code.
fn check(address: &str, reply: Vec<u8>) -> Result<Vec<u8>, Error> {
    let Some(message) = reply::error(&reply).map(String::from_utf8_lossy) else { return Ok(reply) };
    let outcome = match message.split(' ').next() {
        Some("UNKNOWN") => Outcome::Unknown,
        Some("CLUSTERDOWN" | "TRYAGAIN" | "OOM" | "LOADING" | "MISCONF") => Outcome::Unavailable,
        Some("NOAUTH" | "NOPERM" | "WRONGPASS") => Outcome::Denied,
        _ => Outcome::Refused,
    };
    Err(Error::new(outcome, address, message))
}

/// Whether all hosts are up, every shard has a primary and replicas in sync, and no slots move.
pub fn is_settled(status: &Status) -> bool {
    let are_shards_whole = status.shards.iter().all(|shard| {
        let mut replicas = shard.copies.iter().filter(|copy| Some(copy.host) != shard.primary);
        shard.slots > 0 && shard.primary.is_some() && replicas.all(|copy| copy.up && copy.in_sync)
    });
    let are_hosts_up = status.hosts.iter().all(|host| host.up);
    !status.shards.is_empty() && are_shards_whole && are_hosts_up && status.moves.is_empty()
}
