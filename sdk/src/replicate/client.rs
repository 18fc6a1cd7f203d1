//! The client of a replicated service, and its sessions.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use synod_consensus::{Change, Index};
use synod_io::sync::lock;
use synod_net::Outcome;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::connections::Connections;
use super::machine::{Applied, Entry};
use super::service::{Service, encode};
use super::wire::{MAX_REQUEST_BYTES, Reply, Request, Welcome};
use crate::{Bytes, Cluster, Error, ErrorKind, NodeId};

/// Maximum number of concurrent calls. Each has its own connection.
const MAX_CALLS: usize = 64;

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

impl<S: Service> Client<S> {
    /// A client of the group `name`, which connects on first use. It tries another node if one is
    /// silent for a quarter of the cluster's timeout. It does not discover members, so at least one
    /// of the cluster's addresses must remain that of a running member.
    #[must_use]
    pub fn new(name: &str, cluster: &Cluster) -> Self {
        let shared = Shared {
            connections: Connections::new(name, cluster),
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
        let command = encode(&command);
        decode_result(self.shared.write(command).await?.as_deref())
    }

    /// Answers a query from a state that includes every write that completed before this call.
    pub async fn read(&self, query: S::Query) -> Result<S::Answer, Error> {
        let query = encode(&query);
        decode_result(self.shared.read(query).await?.as_deref())
    }

    /// Adds the running node at `address`, which [joins](super::Config::joins), and makes it a
    /// voter once it has caught up.
    ///
    /// # Errors
    /// The node may remain a member without a vote. The call is safe to repeat.
    pub async fn add_member(&self, address: &str) -> Result<(), Error> {
        let deadline = self.shared.deadline();
        let opened = self.shared.connections.open(address, deadline).await;
        let (_, Welcome { node, contact }) = opened.map_err(Error::of_request)?;
        self.shared.change(Change::Add { node, contact }, deadline).await?;
        self.shared.change(Change::Promote(node), deadline).await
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
        let _permit = self.admit(&command, deadline).await?;
        let mut unused = lock(&self.sessions).pop();
        loop {
            let Session { id, next_number: number } = match unused.take() {
                Some(session) => session,
                None => self.open_session(deadline).await?,
            };
            let entry = Entry::Write { session: id, number, command: command.clone() };
            let delivered = self.connections.deliver(&Request::Propose(entry), deadline).await;
            let delivered = delivered.map_err(Error::of_request)?;

            match delivered.reply {
                Reply::Applied(Applied::Done { response, .. }) => {
                    lock(&self.sessions).push(Session { id, next_number: number + 1 });
                    return Ok(response);
                }
                // An earlier copy may have been applied before the session was dropped. A new
                // session could apply the command again.
                Reply::Applied(Applied::Forgotten) if delivered.is_repeated => {
                    let reason = "the response was lost, and the session has been dropped since";
                    return Err(Error::new(ErrorKind::Unknown, reason));
                }
                // Every copy is known to have had no effect, so a new session is safe.
                Reply::Applied(Applied::Forgotten) => {}
                _ => return Err(unexpected(ErrorKind::Unknown)),
            }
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

    async fn read(&self, query: Bytes) -> Result<Option<Bytes>, Error> {
        let deadline = self.deadline();
        let _permit = self.admit(&query, deadline).await?;
        match self.ask(&Request::Read(query), deadline).await? {
            Reply::Answer(answer) => Ok(answer),
            _ => Err(unexpected(ErrorKind::Refused)),
        }
    }

    async fn change(&self, change: Change, deadline: Instant) -> Result<(), Error> {
        let _permit = self.admit(&[], deadline).await?;
        let delivered = self.connections.deliver(&Request::Change(change), deadline).await;
        delivered.map(drop).map_err(Error::of_request)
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

    /// Checks the size of a request, and waits until it may be sent.
    async fn admit(&self, request: &[u8], deadline: Instant) -> Result<SemaphorePermit<'_>, Error> {
        if request.len() > MAX_REQUEST_BYTES {
            let reason = format!("the request has {} bytes, and the limit is 1 MiB", request.len());
            return Err(Error::new(ErrorKind::Refused, reason));
        }
        match timeout_at(deadline, self.calls.acquire()).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_) => Err(Error::new(ErrorKind::Unavailable, "earlier calls took too long")),
        }
    }
}

fn decode_result<T: DeserializeOwned>(result: Option<&[u8]>) -> Result<T, Error> {
    let failed = |flaw: &str| {
        Error::new(ErrorKind::Failed, format!("the request was executed, but its result {flaw}"))
    };
    let result = result.ok_or_else(|| failed("exceeds 8 MiB"))?;
    synod_codec::decode(result).map_err(|error| failed(&format!("is of another type: {error}")))
}

fn unexpected(kind: ErrorKind) -> Error {
    Error::new(kind, "the node's reply does not match the request")
}
