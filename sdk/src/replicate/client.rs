//! The client of a replicated service, and its sessions.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_consensus::{Change, Index};
use synod_io::sync::lock;
use synod_net::Outcome;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::connections::{Connections, RETRY_PAUSE};
use super::encoding::{self, Stored, Unknown};
use super::machine::Entry;
use super::messages::{MAX_REQUEST_BYTES, Messages};
use super::replica::Replica;
use super::sessions::Applied;
use super::wire::{Reply, Request, Welcome};
use crate::{Bytes, Cluster, Error, ErrorKind, NodeId};

/// Maximum number of concurrent calls. Each has its own connection.
const MAX_CALLS: usize = 64;
/// Time for which a new member may still be starting.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// A client of the service `S`. Clones share their connections, and run up to 64 calls at a time.
/// Further calls wait. Concurrent writes take effect in any order.
pub struct Client<S> {
    shared: Arc<Shared>,
    service: PhantomData<fn() -> S>,
}

struct Shared {
    connections: Connections,
    timeout: Duration,
    calls: Semaphore,
    /// Sessions without a write in flight. A write that fails or is cancelled abandons its session,
    /// so a number is never used for two commands.
    sessions: Mutex<Vec<Session>>,
}

struct Session {
    id: Index,
    next_number: u64,
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), service: PhantomData }
    }
}

impl<S: Messages> Client<S> {
    /// A client of the group `name`, which connects on first use. It tries another node if one is
    /// silent for a quarter of the cluster's timeout, but waits for a slow query. It does not discover
    /// members, so at least one of the cluster's addresses must remain that of a running member.
    ///
    /// The client stays with the group that serves it first. After a recovery, a restore or a new
    /// founding, its calls are refused, and you need a new client.
    #[must_use]
    pub fn new(name: &str, cluster: &Cluster) -> Self {
        Self::with(name, cluster, None)
    }

    pub(super) fn with(name: &str, cluster: &Cluster, own: Option<Arc<Replica>>) -> Self {
        let shared = Shared {
            connections: Connections::new(name, cluster, own),
            timeout: cluster.timeout,
            calls: Semaphore::new(MAX_CALLS),
            sessions: Mutex::default(),
        };
        Self { shared: Arc::new(shared), service: PhantomData }
    }

    /// Applies a command exactly once. If the future is dropped, it is applied at most once.
    ///
    /// # Errors
    /// The [kind](ErrorKind) says whether the command was applied.
    pub async fn write(&self, command: S::Command) -> Result<S::Response, Error> {
        let command = encode_request(&command, S::command_version())?;
        decode_result(self.shared.write(command).await?)
    }

    /// Answers a query from a state that includes every write that completed before this call.
    pub async fn read(&self, query: S::Query) -> Result<S::Answer, Error> {
        let query = encode_request(&query, 0)?;
        decode_result(self.shared.read(query, false).await?)
    }

    /// Answers a query from one node's state as it is, without a majority. It may lack completed writes.
    /// The client of a [`Node`](super::Node::client) asks that node, and any other the first that answers.
    pub async fn read_local(&self, query: S::Query) -> Result<S::Answer, Error> {
        let query = encode_request(&query, 0)?;
        decode_result(self.shared.read(query, true).await?)
    }

    /// Adds the running node at `address`, which [joins](super::Config::joins), and makes it a
    /// voter once it has caught up. This also promotes a learner.
    ///
    /// # Errors
    /// The node may remain a member without a vote. The call is safe to repeat.
    pub async fn add_member(&self, address: &str) -> Result<(), Error> {
        let deadline = self.shared.deadline();
        let node = self.shared.add(address, deadline).await?;
        self.shared.change(Change::Promote(node), deadline).await
    }

    /// Like [`add_member`](Self::add_member), for a node that gets the state and serves reads, but has no vote.
    /// A voter stays one.
    pub async fn add_learner(&self, address: &str) -> Result<(), Error> {
        self.shared.add(address, self.shared.deadline()).await.map(drop)
    }

    /// Makes this voter the leader.
    pub async fn transfer_leadership(&self, id: u64) -> Result<(), Error> {
        self.shared.operate(&Request::Transfer { to: NodeId(id) }, self.shared.deadline()).await
    }

    /// Removes a node, if it is a member. One that has lost its directory must be removed, and then
    /// added anew.
    pub async fn remove_member(&self, id: u64) -> Result<(), Error> {
        self.shared.change(Change::Remove(NodeId(id)), self.shared.deadline()).await
    }
}

impl Shared {
    fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    async fn write(&self, command: Bytes) -> Result<Option<Bytes>, Error> {
        let deadline = self.deadline();
        let _permit = self.admit(deadline).await?;
        let mut unused = lock(&self.sessions).pop();
        loop {
            let Session { id, next_number: number } = match unused.take() {
                Some(session) => session,
                None => self.open_session(deadline).await?,
            };
            let entry = Entry::WriteNamed { session: id, number, command: command.clone() };
            let delivered = self.connections.deliver(&Request::Propose(entry), deadline).await;
            let delivered = delivered.map_err(Error::of_request)?;

            let response = match delivered.reply {
                Reply::Applied(Applied::DoneNamed { response, .. }) => response,
                // An earlier copy may have been applied before the session was dropped. A new
                // session could apply the command again.
                Reply::Applied(Applied::Forgotten) if delivered.is_repeated => {
                    let reason = "the response was lost, and the nodes have dropped it since";
                    return Err(Error::new(ErrorKind::Unknown, reason));
                }
                // Every copy is known to have had no effect, so a new session is safe.
                Reply::Applied(Applied::Forgotten) => continue,
                _ => return Err(unexpected(ErrorKind::Unknown)),
            };
            lock(&self.sessions).push(Session { id, next_number: number + 1 });
            return Ok(response);
        }
    }

    async fn open_session(&self, deadline: Instant) -> Result<Session, Error> {
        match self.ask(&Request::Propose(Entry::Open), deadline).await? {
            Reply::Applied(Applied::Opened(id)) => {
                // A group that starts over, empty or from copied directories, issues this id again.
                // With equal numbers, one client's command would pass for a repetition of another's.
                // With distant ones, the client with the lower number just opens a new session.
                Ok(Session { id, next_number: synod_io::random::u64() / 2 + 1 })
            }
            _ => Err(unexpected(ErrorKind::Refused)),
        }
    }

    async fn read(&self, query: Bytes, is_local: bool) -> Result<Option<Bytes>, Error> {
        let deadline = self.deadline();
        let _permit = self.admit(deadline).await?;
        let notice_ms = self.connections.reply_timeout.as_millis() as u64 / 3;
        match self.ask(&Request::Read { query, is_local, notice_ms }, deadline).await? {
            Reply::Answer(answer) => Ok(answer),
            _ => Err(unexpected(ErrorKind::Refused)),
        }
    }

    async fn add(&self, address: &str, deadline: Instant) -> Result<NodeId, Error> {
        // The node's process may have been started a moment ago.
        let end = deadline.min(Instant::now() + START_TIMEOUT);
        let link = loop {
            match self.connections.open(address, deadline).await {
                Err(error) if error.outcome == Outcome::NotSent && Instant::now() < end => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                opened => break opened.map_err(Error::of_request)?,
            }
        };
        let Welcome { node, contact } = link.welcome;
        self.change(Change::Add { node, contact }, deadline).await.map(|()| node)
    }

    async fn change(&self, change: Change, deadline: Instant) -> Result<(), Error> {
        self.operate(&Request::Change { change }, deadline).await
    }

    async fn operate(&self, request: &Request, deadline: Instant) -> Result<(), Error> {
        let _permit = self.admit(deadline).await?;
        self.connections.deliver(request, deadline).await.map(drop).map_err(Error::of_request)
    }

    /// Delivers a request that cannot change the service's state, so no failure leaves doubt.
    async fn ask(&self, request: &Request, deadline: Instant) -> Result<Reply, Error> {
        match self.connections.deliver(request, deadline).await {
            Ok(delivered) => Ok(delivered.reply),
            Err(error) if error.outcome == Outcome::Unknown => {
                Err(Error::new(ErrorKind::Unavailable, error))
            }
            Err(error) => Err(Error::of_request(error)),
        }
    }

    /// Waits until a request may be sent.
    async fn admit(&self, deadline: Instant) -> Result<SemaphorePermit<'_>, Error> {
        match timeout_at(deadline, self.calls.acquire()).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_) => Err(Error::new(ErrorKind::Unavailable, "earlier calls took too long")),
        }
    }
}

fn encode_request<T: Serialize + DeserializeOwned>(
    value: &T,
    version: u32,
) -> Result<Bytes, Error> {
    encoding::encode(value, version, MAX_REQUEST_BYTES).map_err(|why| {
        Error::new(ErrorKind::Refused, format!("the request cannot be encoded: {why}"))
    })
}

fn decode_result<T: DeserializeOwned>(result: Option<Bytes>) -> Result<T, Error> {
    let failed = |flaw: &str| {
        Error::new(ErrorKind::Failed, format!("the request was executed, but its result {flaw}"))
    };
    let result = result.ok_or_else(|| failed("exceeds 8 MiB, or its type cannot be encoded"))?;
    Stored::parse(&result)
        .and_then(|stored| stored.read(Unknown::Skip))
        .map_err(|error| failed(&format!("is of another type: {error}")))
}

fn unexpected(kind: ErrorKind) -> Error {
    Error::new(kind, "the node's reply does not match the request")
}
