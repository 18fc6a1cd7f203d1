//! Connections to the nodes of one cluster, and the requests that choose among them.
//!
//! Next: `server/src/connection.rs`, at the other end of each connection.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use synod_engine::{FoundingId, NodeId, SmallMap};
use synod_fs_core::Sizes;
use synod_fs_core::client::holders::{HolderRead, Input, Step};
use synod_fs_core::client::master::{Failure, MasterCall, Masters};
use synod_fs_core::client::{Peers, host_of};
use synod_fs_namespace::chunks::{Chunk, Fault};
use synod_fs_namespace::disks::is_disk;
use synod_fs_namespace::inode::SessionId;
use synod_fs_namespace::{Answer, Path, Query, Server};
use synod_io::sync::lock;
use synod_net::http::{self, Timeouts};
use synod_tls::{Connector, Denial};
use tokio::time::{Instant, sleep};

use crate::local::{self, ServerId};
use crate::threads::Threads;
use crate::wire::{Connection, Declined, IDLE, OTHER_FOUNDING, Request, TIMEOUT, fault, within};
use crate::{Error, Refusal};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for one node's answer to a master request, before another node is tried.
const MASTER_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of connections that may break under one request before it counts as the cause. All but the
/// first are to a node that has just answered a query.
const MAX_HANG_UPS: u32 = 3;
const MAX_IDLE_CONNECTIONS: usize = 64;

/// The threads that read the replicas of this process's own server.
static LOCAL_READS: LazyLock<Threads> = LazyLock::new(Threads::default);

/// The reply to a stale query: the answer and its age.
type StaleReply = Result<(Result<Answer, Refusal>, Option<Duration>), Declined>;

/// A future that is compiled in this crate only. Each crate that awaits an `async fn` compiles its
/// body again, and the decoder of an [`Answer`] is large.
pub(crate) type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The connections of a client or a chunk server.
pub struct Links {
    /// Whether connections use TLS, so that nodes check permissions.
    pub(crate) is_secure: bool,
    http: http::Client,
    connector: Connector,
    /// The node that this client is a part of.
    own_server: Option<ServerId>,
    /// The origin of the time that the state machines see.
    created_at: Instant,
    masters: Mutex<Masters<String>>,
    peers: Mutex<Peers>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    cluster: Option<u64>,
    /// The first founding that a node has named.
    founding: Option<FoundingId>,
    /// The node that has answered at each address.
    greeted: BTreeMap<String, NodeId>,
    servers: SmallMap<NodeId, Server>,
    idle: SmallMap<NodeId, Vec<(Connection, Instant)>>,
}

impl Links {
    pub(crate) fn new(masters: Vec<String>, cluster: Option<u64>, near: Option<NodeId>) -> Self {
        let connector = Connector::current();
        Self {
            is_secure: connector.tls().is_some(),
            // Each caller of `dial` has its own timeout.
            http: http::Client::new(connector.clone(), Timeouts::new(Duration::MAX, Duration::MAX)),
            connector,
            own_server: cluster.zip(near),
            created_at: Instant::now(),
            masters: Mutex::new(Masters::new(masters)),
            peers: Mutex::new(Peers::new(near)),
            known: Mutex::new(Known { cluster, ..Known::default() }),
        }
    }

    pub(crate) fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.created_at.elapsed()
    }

    pub(crate) fn peers(&self) -> MutexGuard<'_, Peers> {
        lock(&self.peers)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }

    /// The founding that this client stays with: that of its node, or else the first that it has met.
    pub fn founding(&self) -> Option<FoundingId> {
        self.connector.founding().map(FoundingId).or_else(|| self.known().founding)
    }

    /// Refuses a node of another founding, where the same inodes and handles name other data.
    fn check_founding(&self, other: FoundingId) -> io::Result<()> {
        let is_of_disk = self.own_server.is_some_and(|(_, id)| is_disk(id));
        let is_same = match self.connector.founding() {
            Some(own) => own == other.0,
            // The disk has joined a cluster without an id, which a new founding cannot be.
            None if is_of_disk && !other.is_upgraded() => false,
            None => *self.known().founding.get_or_insert(other) == other,
        };
        if is_same { Ok(()) } else { Err(io::Error::other(OTHER_FOUNDING)) }
    }

    /// The address that the next request to the master goes to.
    pub fn master_address(&self) -> Option<String> {
        lock(&self.masters).first().ok()
    }

    /// Sends a request to the master, wherever that is, until it is answered or `time` is up.
    pub async fn master<T: DeserializeOwned>(
        &self,
        request: &Request,
        time: Duration,
    ) -> Result<T, Error> {
        self.master_in(None, request, time).await
    }

    /// Like `master`, for a command of this `session`.
    pub(crate) async fn master_in<T: DeserializeOwned>(
        &self,
        session: Option<SessionId>,
        request: &Request,
        time: Duration,
    ) -> Result<T, Error> {
        let deadline = self.now() + time;
        let mut call = MasterCall::new(matches!(request, Request::Command(_)), deadline);
        let mut hang_ups = 0;
        loop {
            let address = lock(&self.masters).first()?;

            // The request may have ended a node. Only a majority can answer the probe, so the last
            // nodes are spared. In a crash of the cluster the probes fail, and those do not count.
            let probed = if hang_ups > 0 { self.probe(&address, deadline).await } else { Ok(()) };
            let attempt = async {
                probed?;
                self.ask::<T>(&address, session, request, deadline, &mut hang_ups).await
            };
            let failure = match attempt.await {
                Ok(answer) => return Ok(answer),
                Err(Declined::NotLeader(leader)) => Failure::NotLeader(leader),
                Err(Declined::Denied(why)) => Failure::Denied(why),
                Err(Declined::Refused(why)) => Failure::Refused(why),
                Err(Declined::Unknown) => Failure::Unknown,
            };

            // Repeating is safe: the master recognizes a command that it has applied. The time of a
            // request that keeps ending nodes is up.
            let now = if hang_ups < MAX_HANG_UPS { self.now() } else { deadline };
            let pause = call.failed(&address, failure, now, &mut lock(&self.masters))?;
            sleep(pause).await;
        }
    }

    /// Checks with a harmless query that the master answers at `address`.
    fn probe<'a>(
        &'a self,
        address: &'a str,
        deadline: synod_engine::Instant,
    ) -> Pending<'a, Result<(), Declined>> {
        Box::pin(async move {
            let request = Request::Query(Query::Servers);
            let mut hang_ups = 0;
            let reply: Result<Result<Answer, Refusal>, Declined> =
                self.ask(address, None, &request, deadline, &mut hang_ups).await;
            match reply {
                // A denial is an answer too. The user may have the permission for the request.
                Err(Declined::Denied(_)) => Ok(()),
                other => other.map(drop),
            }
        })
    }

    /// Like [`master`](Self::master), for a linearizable query.
    pub fn query(&self, query: Query, time: Duration) -> Pending<'_, Result<Answer, Error>> {
        Box::pin(async move {
            let request = Request::Query(query);
            let answer: Result<Answer, Refusal> = self.master(&request, time).await?;
            answer.map_err(Error::Refused)
        })
    }

    /// Makes one attempt. A node that closes the connection instead of answering counts in `hang_ups`.
    async fn ask<T: DeserializeOwned>(
        &self,
        address: &str,
        session: Option<SessionId>,
        request: &Request,
        deadline: synod_engine::Instant,
        hang_ups: &mut u32,
    ) -> Result<T, Declined> {
        let capped = |timeout: Duration| timeout.min(deadline - self.now());
        let dialled = within(capped(CONNECT_TIMEOUT), self.dial(address)).await;
        let (node, mut connection) = dialled.map_err(|error| without_effect(&error))?;

        // After any error of the connection except a denial, the request may have taken effect.
        let reply = within(capped(MASTER_TIMEOUT), connection.call_master(session, request)).await;
        let reply = reply.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => without_effect(&error),
            io::ErrorKind::TimedOut => Declined::Unknown,
            _ => {
                *hang_ups += 1;
                Declined::Unknown
            }
        })?;
        self.release(node, connection);
        reply
    }

    async fn dial(&self, address: &str) -> io::Result<(NodeId, Connection)> {
        if let Some(idle) = self.known().take_idle(address) {
            return Ok(idle);
        }
        self.open(address).await
    }

    /// Opens a new connection, and learns about the cluster from the node's welcome.
    fn open<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<(NodeId, Connection)>> {
        Box::pin(async move {
            let (mut connection, welcome, founding) = Connection::open(&self.http, address).await?;
            if *self.known().cluster.get_or_insert(welcome.cluster) != welcome.cluster {
                return Err(io::Error::other("it belongs to another cluster"));
            }
            founding.map_or(Ok(()), |other| self.check_founding(other))?;
            let (own_ip, is_same_machine) = connection.local_ip()?;
            self.peers().add_own_host(&own_ip.to_string());
            if is_same_machine {
                self.peers().add_own_host(host_of(address));
            }
            // With the other nodes' addresses, the client outlives the one that it was given. A
            // disk has no list of servers.
            if !is_disk(welcome.node) {
                let reply: StaleReply =
                    connection.call(&Request::StaleQuery(Query::Servers)).await?;
                if let Ok((Ok(Answer::Servers(servers)), _)) = reply {
                    self.learn(servers);
                }
            }
            self.peers().set_up(welcome.node, true);
            lock(&self.masters).connected(&address.into(), welcome.leader);
            self.known().greeted.insert(address.into(), welcome.node);
            Ok((welcome.node, connection))
        })
    }

    /// A connection to a chunk server. [Release](Self::release) it after a complete exchange.
    pub async fn connect(&self, server: NodeId) -> io::Result<Connection> {
        let address = || self.known().servers.get(&server).map(|known| known.address.clone());
        if address().is_none() || self.peers().suspects(self.now()).contains(&server) {
            // The server may be new or have moved. Without a master, use the known address.
            if let Ok(Answer::Servers(servers)) = self.query(Query::Servers, CONNECT_TIMEOUT).await
            {
                self.learn(servers);
            }
        }
        let address = address().ok_or_else(|| io::Error::other("its address is unknown"))?;
        let (node, connection) = within(CONNECT_TIMEOUT, self.dial(&address))
            .await
            .inspect_err(|_| self.suspect(server))?;
        if node != server {
            self.suspect(server);
            return Err(io::Error::other(format!("node {} answers at {address}", node.0)));
        }
        Ok(connection)
    }

    /// Keeps a connection for the next request.
    pub fn release(&self, server: NodeId, connection: Connection) {
        let mut known = self.known();
        let idle = known.idle.entry(server).or_default();
        idle.retain(|(_, since)| since.elapsed() < IDLE / 2);
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push((connection, Instant::now()));
        }
    }

    /// Sends a request to a chunk server, once.
    pub async fn call<T: DeserializeOwned>(
        &self,
        server: NodeId,
        request: &Request,
        timeout: Duration,
    ) -> Result<T, Fault> {
        let exchange = async {
            let mut connection = self.connect(server).await?;
            let reply = connection.call(request).await?;
            self.release(server, connection);
            Ok(reply)
        };
        within(timeout, exchange).await.map_err(fault)
    }

    /// Reads from whichever holders have the bytes intact.
    /// Errors: a fault that [needs a copy](Fault::needs_copy) only if every holder has answered with one.
    pub async fn read(&self, chunk: &Chunk, range: Range<u32>) -> Result<Bytes, Fault> {
        self.read_within(None, chunk, range).await
    }

    /// Like `read`, but names the file's `path`, if given, for the permission check.
    pub(crate) async fn read_within(
        &self,
        path: Option<&Path>,
        chunk: &Chunk,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        let mut machine = HolderRead::new(&chunk.holders, range, Sizes::REAL);
        let mut input = Input::Start;
        loop {
            let step = machine.step(input, self.now(), &mut self.peers());
            input = match step {
                Step::Read(server, part) => {
                    Input::Read(server, self.read_part(server, path, chunk, part).await)
                }
                Step::Done(result) => return result,
            };
        }
    }

    pub(crate) async fn read_part(
        &self,
        server: NodeId,
        path: Option<&Path>,
        chunk: &Chunk,
        part: Range<u32>,
    ) -> Result<Bytes, Fault> {
        let Chunk { handle, stamp, .. } = *chunk;
        // The bytes of a logged or composite chunk are not simply in the server's directory.
        let own = self.own_server.filter(|(_, own)| *own == server && !stamp.is_logged());
        if let Some(replicas) = own.and_then(local::find) {
            let read = async {
                LOCAL_READS
                    .run(move || replicas.read(handle, stamp, part))
                    .await
                    .map_err(io::Error::other)
            };
            return within(TIMEOUT, read).await.map_err(fault)?;
        }
        let length = part.len();
        self.read_from(server, &Request::Read(handle, stamp, part).within(path), length).await
    }

    /// Sends a read request to one server, once.
    pub(crate) async fn read_from(
        &self,
        server: NodeId,
        request: &Request,
        length: usize,
    ) -> Result<Bytes, Fault> {
        let exchange = async {
            let mut connection = self.connect(server).await?;
            let read = match connection.call(request).await? {
                Ok(checksum) => Ok(connection
                    .receive_bytes(Vec::with_capacity(length), length, checksum)
                    .await?),
                Err(fault) => Err(fault),
            };
            self.release(server, connection);
            Ok(read)
        };
        within(TIMEOUT, exchange).await.map_err(fault)?.map(Bytes::from)
    }

    /// Records that `server` cannot be reached.
    fn suspect(&self, server: NodeId) {
        let mut peers = self.peers();
        peers.suspect(server, self.now());
        peers.set_up(server, false);
    }

    fn learn(&self, servers: SmallMap<NodeId, Server>) {
        for (_, member) in servers.iter().filter(|(id, _)| !is_disk(**id)) {
            lock(&self.masters).add(&member.address);
        }
        self.peers().locate(&servers);
        self.known().servers.extend(servers);
    }
}

/// Converts the error of a connection whose request has changed nothing.
fn without_effect(error: &io::Error) -> Declined {
    match error.get_ref() {
        Some(cause) if cause.is::<Denial>() => Declined::Denied(error.to_string()),
        _ => Declined::Refused(error.to_string()),
    }
}

impl Known {
    fn take_idle(&mut self, address: &str) -> Option<(NodeId, Connection)> {
        let node = *self.greeted.get(address)?;
        loop {
            let (mut connection, since) = self.idle.get_mut(&node)?.pop()?;
            if since.elapsed() < IDLE / 2 && connection.is_usable() {
                return Some((node, connection));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use tokio::net::TcpListener;

    use super::*;
    use crate::tests::{reply, serve};

    /// Makes one call to a node that hangs up if `is_fatal` holds for a query and the number of earlier
    /// hang-ups. Returns whether the call has succeeded, and the number of hang-ups.
    async fn call(is_fatal: fn(&Query, u32) -> bool) -> (bool, u32) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let links = Links::new(vec![listener.local_addr().unwrap().to_string()], None, None);
        let hang_ups = Arc::new(AtomicU32::new(0));
        let counter = hang_ups.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let earlier = counter.load(Relaxed);
                let answer = move |request: Request| match request {
                    Request::Query(query) if is_fatal(&query, earlier) => None,
                    Request::Query(_) => Some(reply(Answer::Servers(SmallMap::new()))),
                    _ => Some(Connection::frame(&Err::<(), _>(Declined::Unknown))),
                };
                if serve(stream, answer).await.is_ok() {
                    counter.fetch_add(1, Relaxed);
                }
            }
        });
        let answer = links.query(Query::Health, Duration::from_secs(20)).await;
        (answer.is_ok(), hang_ups.load(Relaxed))
    }

    #[tokio::test]
    async fn a_call_outlasts_many_crashes_unless_it_causes_them() {
        assert_eq!(call(|_, earlier| earlier < 6).await, (true, 6));
        assert_eq!(call(|query, _| matches!(query, Query::Health)).await, (false, MAX_HANG_UPS));
    }
}
