//! Delivers a request to the leader, over pooled connections or within the process.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_engine::{FoundingId, SmallMap};
use synod_io::sync::lock;
use synod_net::hello::{Hello, Version};
use synod_net::{Error, Failover, Outcome, Retry};
use synod_tls::Connector;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::messages::MAX_RESULT_BYTES;
use super::replica::Replica;
use super::wire::{
    Connection, Declined, Facts, Group, HELLO, Introduction, OTHER_NAME, Reply, Request, Response,
    Welcome, decode, encode_request, receive, receive_response, release_0_1_6,
};
use crate::{Cluster, NodeId};

/// Pause after all nodes have been tried, for example during an election.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Timeout for a connection and its hello.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const OTHER_GROUP: &str = "the node belongs to another group than the one that has served this \
    client, and may lack its writes; after an intended recovery, restore or founding, create a new client";

/// Opens connections to the nodes of one group.
#[derive(Clone)]
pub(super) struct Dialler {
    pub(super) name: String,
    pub(super) connector: Connector,
}

/// A connection after its hello.
pub(super) struct Link {
    connection: Connection,
    version: Version,
    pub(super) welcome: Welcome,
    pub(super) group: Group,
    /// As they were at the hello.
    pub(super) facts: Facts,
}

impl Dialler {
    pub(super) async fn open(&self, address: &str, deadline: Instant) -> Result<Link, Error> {
        if self.connector.credential().is_some() {
            let reason =
                "a replicated service takes a client certificate, and no password or token";
            return Err(Error::new(Outcome::Refused, "", reason));
        }
        let link = within(CONNECT_TIMEOUT, deadline, self.shake_hands(address)).await;
        let link = link.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => Error::new(Outcome::Denied, address, error),
            _ => Error::new(Outcome::NotSent, address, error),
        })?;
        link.map_err(|declined| declined_by(address, declined))
    }

    async fn shake_hands(&self, address: &str) -> io::Result<Result<Link, Declined>> {
        let mut connection = Connection::new(self.connector.connect(address).await?);
        connection.send(&release_0_1_6::greeting(&self.name)).await?;
        let first = receive(&mut connection, MAX_RESULT_BYTES).await?;
        let hello = Hello::from_frame(&first);
        let version = match HELLO.agree(hello) {
            Ok(version) => version,
            Err(mismatch) => return Ok(Err(Declined::Refused(mismatch.to_string()))),
        };
        let introduction = match hello {
            Some(_) => decode(&receive(&mut connection, MAX_RESULT_BYTES).await?)?,
            None => release_0_1_6::introduction(&mut connection, &self.name, &first).await?,
        };
        Ok(introduction.and_then(|Introduction { name, welcome, group, facts }| {
            if name != self.name {
                return Err(Declined::Refused(OTHER_NAME.into()));
            }
            Ok(Link { connection, version, welcome, group, facts })
        }))
    }

    /// Connects to all nodes but `own` at once. Returns the links of those that answer in time.
    pub(super) async fn open_others(
        &self,
        nodes: &SmallMap<NodeId, String>,
        own: NodeId,
    ) -> Vec<Link> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mut opening = JoinSet::new();
        for (_, address) in nodes.iter().filter(|(node, _)| **node != own) {
            let (dialler, address) = (self.clone(), address.clone());
            opening.spawn(async move { dialler.open(&address, deadline).await });
        }
        opening.join_all().await.into_iter().flatten().collect()
    }

    /// Like [`open_others`](Self::open_others), before the node has a runtime. The links take no requests.
    pub(super) fn open_others_blocking(
        &self,
        nodes: &SmallMap<NodeId, String>,
        own: NodeId,
    ) -> io::Result<Vec<Link>> {
        let runtime = synod_io::task::runtime()?;
        let links = synod_io::task::block_on(&runtime, self.open_others(nodes, own));
        runtime.shutdown_background();
        Ok(links)
    }
}

impl Link {
    fn origin(&self) -> Origin {
        Origin { cluster: self.group.cluster, founding: self.facts.founding }
    }

    pub(super) fn if_idle(mut self) -> Option<Self> {
        self.connection.is_idle().then_some(self)
    }

    /// Sends a request, and waits for its reply while the node is never silent for `silence`.
    pub(super) async fn call(
        &mut self,
        request: &Request,
        silence: Duration,
        deadline: Instant,
    ) -> io::Result<Response> {
        let connection = &mut self.connection;
        let version = self.version;
        let first = async {
            connection.send(&encode_request(version, request)).await?;
            receive_response(connection, version).await
        };
        let mut reply = within(silence, deadline, first).await?;
        while let Ok(Reply::Working) = reply {
            reply = within(silence, deadline, receive_response(connection, version)).await?;
        }
        Ok(reply)
    }
}

/// Distinguishes the groups of one name.
#[derive(Clone, Copy)]
struct Origin {
    /// Changes with a recovery or a restore.
    cluster: u64,
    /// Changes when emptied nodes found a group again. Unknown until a group from before release 0.1.6 has drawn one.
    founding: Option<FoundingId>,
}

impl Origin {
    fn differs_from(self, other: Self) -> bool {
        let foundings = self.founding.zip(other.founding);
        self.cluster != other.cluster || foundings.is_some_and(|(own, other)| own != other)
    }
}

pub(super) struct Connections {
    /// The group that has served this client first. Any other may lack its acknowledged writes.
    origin: Mutex<Option<Origin>>,
    dialler: Dialler,
    nodes: Failover,
    /// The node in this process, which needs no connection.
    own: Option<Arc<Replica>>,
    /// Timeout for one node's reply. It leaves time to try others after a silent leader.
    pub(super) reply_timeout: Duration,
    /// Unused connections with their addresses, at most one for each concurrent call.
    idle: Mutex<Vec<(String, Link)>>,
}

pub(super) struct Delivered {
    pub(super) reply: Reply,
    /// Whether an earlier attempt ended with an unknown outcome.
    pub(super) is_repeated: bool,
}

impl Connections {
    pub(super) fn new(name: &str, cluster: &Cluster, own: Option<Arc<Replica>>) -> Self {
        Self {
            origin: Mutex::new(
                own.as_ref()
                    .map(|own| Origin { cluster: own.cluster.0, founding: own.founding.id() }),
            ),
            dialler: Dialler { name: name.into(), connector: cluster.connector.clone() },
            nodes: Failover::new(cluster.addresses.clone()),
            own,
            reply_timeout: cluster.timeout / 4,
            idle: Mutex::default(),
        }
    }

    /// Repeats a request until a node serves it. If any attempt had an unknown outcome, so has the
    /// error.
    pub(super) async fn deliver(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Delivered, Error> {
        let is_repeated = &AtomicBool::new(false);

        // Any member serves a read, so it stays in the process after writes have found another leader.
        // A node on standby redirects it.
        let is_read = matches!(request, Request::Read { .. });
        let own = self.own.as_ref().filter(|_| is_read);
        let own = own.map(|own| Failover::new(vec![own.welcome.contact.address.clone()]));

        // No attempt starts in the last tenth of the time. If the deadline interrupted it, a series
        // of clear refusals, such as those of a full disk, would end as an unknown outcome.
        let retry =
            Retry::within((deadline - Instant::now()) * 9 / 10, RETRY_PAUSE).repeatable(true);
        let attempts = own.as_ref().unwrap_or(&self.nodes).run(retry, |address| async move {
            self.attempt(&address, request, deadline).await.inspect_err(|error| {
                is_repeated.fetch_or(error.outcome == Outcome::Unknown, Ordering::Relaxed);
            })
        });
        let reply = attempts.await?;
        Ok(Delivered { reply, is_repeated: is_repeated.load(Ordering::Relaxed) })
    }

    async fn attempt(
        &self,
        address: &str,
        request: &Request,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let reply = match self.own.as_ref().filter(|own| own.welcome.contact.address == address) {
            Some(own) => {
                timeout_at(deadline, own.execute(request.clone())).await.map_err(Into::into)
            }
            None => self.send(address, request, deadline).await?,
        };
        let reply = reply.map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => Error::new(Outcome::Unknown, address, error).without_crash(),
            _ => Error::new(Outcome::Unknown, address, error),
        })?;
        reply.map_err(|declined| declined_by(address, declined))
    }

    /// The outer error means that nothing was sent.
    async fn send(
        &self,
        address: &str,
        request: &Request,
        deadline: Instant,
    ) -> Result<io::Result<Response>, Error> {
        let mut link = match self.take_idle(address) {
            Some(link) => link,
            None => self.open(address, deadline).await?,
        };
        self.check_origin(address, &link)?;

        let mut reply = link.call(request, self.reply_timeout, deadline).await;
        if matches!(reply, Ok(Ok(_))) && !self.keep_origin(link.origin()) {
            // Two first calls have run at once, and reached different groups.
            reply = Err(io::Error::other(OTHER_GROUP));
        }
        if reply.is_ok() {
            lock(&self.idle).push((address.into(), link));
        }
        Ok(reply)
    }

    fn check_origin(&self, address: &str, link: &Link) -> Result<(), Error> {
        // The connection is not kept, because it would not show which group the node enters.
        if link.facts.is_pending {
            let reason = "the node waits for the founding of its group";
            return Err(Error::new(Outcome::Unavailable, address, reason));
        }
        if !lock(&self.origin).is_some_and(|origin| origin.differs_from(link.origin())) {
            return Ok(());
        }

        // A survivor of a lost group has no leader, and must not end a call that waits for an election.
        let outcome =
            if link.group.leader.is_some() { Outcome::Refused } else { Outcome::Unavailable };
        Err(Error::new(outcome, address, OTHER_GROUP))
    }

    /// Binds the client to a group that has served it. Returns `false` if it is bound to another.
    fn keep_origin(&self, served: Origin) -> bool {
        let mut origin = lock(&self.origin);
        let origin = origin.get_or_insert(served);
        let is_same = !origin.differs_from(served);
        if is_same {
            origin.founding = origin.founding.or(served.founding);
        }
        is_same
    }

    /// Takes an open connection to `address`. Failing that, it closes another one, which keeps the
    /// pool bounded.
    fn take_idle(&self, address: &str) -> Option<Link> {
        let mut idle = lock(&self.idle);
        let position = idle.iter().rposition(|(other, _)| other == address);
        let Some(position) = position else {
            idle.pop();
            return None;
        };
        idle.swap_remove(position).1.if_idle()
    }

    pub(super) async fn open(&self, address: &str, deadline: Instant) -> Result<Link, Error> {
        self.dialler.open(address, deadline.min(Instant::now() + self.reply_timeout)).await
    }
}

async fn within<T>(
    timeout: Duration,
    deadline: Instant,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout_at(deadline.min(Instant::now() + timeout), work).await?
}

fn declined_by(address: &str, declined: Declined) -> Error {
    match declined {
        Declined::NotLeader(None) => Error::new(
            Outcome::Unavailable,
            address,
            "the node knows no leader; a majority may be down",
        ),
        Declined::NotLeader(leader) => Error::not_leader(address, leader),
        Declined::Unavailable(reason) => Error::new(Outcome::Unavailable, address, reason),
        Declined::Refused(reason) => Error::new(Outcome::Refused, address, reason),
        Declined::Unknown => {
            Error::new(Outcome::Unknown, address, "the node stopped leading").without_crash()
        }
    }
}
