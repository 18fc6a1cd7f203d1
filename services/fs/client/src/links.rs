//! Connections to the nodes of one cluster. Tracks the leader, the chunk servers' addresses, and
//! recent failures.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use synod_chunks::{BLOCK_BYTES, Chunk, Fault};
use synod_engine::NodeId;
use synod_namespace::{Answer, Path, Query, Server};
use synod_tls::{Connector, DENIED};
use tokio::time::Instant;

use crate::retry::Retry;
use crate::wire::{Connection, Declined, IDLE, PATIENCE, Request, fault, within};
use crate::{Error, Refusal};

const CONNECT_PATIENCE: Duration = Duration::from_secs(2);
/// Timeout for one node's answer to a master request, before another node is tried.
const MASTER_PATIENCE: Duration = Duration::from_secs(3);
/// Time for which a failed server is avoided. By then the master knows if it is down.
const SUSPICION: Duration = Duration::from_secs(10);
const MAX_IDLE_CONNECTIONS: usize = 64;

/// The connections of a client or a chunk server.
pub struct Links {
    pub(crate) near: Option<NodeId>,
    pub(crate) connector: Connector,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    cluster: Option<u64>,
    /// Candidate addresses of the master, most likely first.
    masters: Vec<String>,
    /// The node that has answered at each address.
    greeted: BTreeMap<String, NodeId>,
    servers: BTreeMap<NodeId, Server>,
    suspects: BTreeMap<NodeId, Instant>,
    idle: BTreeMap<NodeId, Vec<(Connection, Instant)>>,
}

impl Links {
    pub(crate) fn new(masters: Vec<String>, cluster: Option<u64>, near: Option<NodeId>) -> Self {
        let known = Mutex::new(Known { cluster, masters, ..Known::default() });
        Self { near, connector: Connector::current(), known }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request to the master, wherever that is, until it is answered or `time` is up.
    pub async fn master<T: DeserializeOwned>(
        &self,
        request: &Request,
        time: Duration,
    ) -> Result<T, Error> {
        let (mut retry, mut is_in_doubt) = (Retry::within(time), false);
        let mut untried = self.known().masters.len();
        loop {
            let first = self.known().masters.first().cloned();
            let address = first.ok_or_else(|| Error::Unavailable("no address was given".into()))?;
            let reply = self.ask(&address, request, &retry).await;
            let (why, leader) = match reply {
                Ok(answer) => return Ok(answer),
                Err(Declined::NotLeader(leader)) => ("no node leads".into(), leader),
                Err(Declined::Refused(why)) if why.starts_with(DENIED) && !is_in_doubt => {
                    return Err(Error::Denied(why));
                }
                Err(Declined::Refused(why)) => (format!("{address}: {why}"), None),
                Err(Declined::Unknown) => {
                    is_in_doubt = matches!(request, Request::Command(_));
                    (format!("{address} gave no answer"), None)
                }
            };
            self.known().turn_from(&address, leader);
            // If no address has ever answered, the addresses are wrong, and waiting will not help.
            untried = untried.saturating_sub(1);
            let is_hopeless = untried == 0 && self.known().greeted.is_empty();
            if is_hopeless || !retry.again().await {
                return Err(Error::out_of_time(is_in_doubt, why));
            }
        }
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        address: &str,
        request: &Request,
        retry: &Retry,
    ) -> Result<T, Declined> {
        let dialled = within(retry.left(CONNECT_PATIENCE), self.dial(address)).await;
        let (node, mut connection) =
            dialled.map_err(|error| Declined::Refused(error.to_string()))?;
        let reply = within(retry.left(MASTER_PATIENCE), connection.call(request)).await;
        let reply = reply.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => Declined::Refused(error.to_string()),
            _ => Declined::Unknown,
        })?;
        self.release(node, connection);
        reply
    }

    async fn dial(&self, address: &str) -> io::Result<(NodeId, Connection)> {
        if let Some(idle) = self.known().take_idle(address) {
            return Ok(idle);
        }
        let (mut connection, hello) = Connection::open(&self.connector, address).await?;
        if *self.known().cluster.get_or_insert(hello.cluster) != hello.cluster {
            return Err(io::Error::other("it belongs to another cluster"));
        }
        // With the other nodes' addresses, the client outlives the one that it was given.
        let reply: Result<(Result<Answer, Refusal>, Option<Duration>), Declined> =
            connection.call(&Request::StaleQuery(Query::Servers)).await?;
        let mut known = self.known();
        if let Ok((Ok(Answer::Servers(servers)), _)) = reply {
            known.learn(servers);
        }
        // A follower would pass requests on, but going to the leader saves a hop.
        if known.greeted.is_empty() && hello.leader.is_some() {
            known.turn_from(address, hello.leader);
        }
        known.greeted.insert(address.into(), hello.node);
        Ok((hello.node, connection))
    }

    /// A connection to a chunk server. [Release](Self::release) it after a complete exchange.
    pub async fn connect(&self, server: NodeId) -> io::Result<Connection> {
        let address = || self.known().servers.get(&server).map(|it| it.address.clone());
        if address().is_none() || self.suspects().contains(&server) {
            // The server may be new or have moved. Without a master, use the known address.
            let answer = self
                .master::<Result<Answer, Refusal>>(
                    &Request::Query(Query::Servers),
                    CONNECT_PATIENCE,
                )
                .await;
            if let Ok(Ok(Answer::Servers(servers))) = answer {
                self.known().learn(servers);
            }
        }
        let address = address().ok_or_else(|| io::Error::other("its address is unknown"))?;
        let (node, connection) = within(CONNECT_PATIENCE, self.dial(&address))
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
        patience: Duration,
    ) -> Result<T, Fault> {
        let exchange = async {
            let mut connection = self.connect(server).await?;
            let reply = connection.call(request).await?;
            self.release(server, connection);
            Ok(reply)
        };
        within(patience, exchange).await.map_err(fault)
    }

    /// Reads from whichever holders have the bytes intact.
    ///
    /// # Errors
    /// A fault that [needs a copy](Fault::needs_copy) only if every holder has answered with one.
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
        match self.read_from_one(path, chunk, range.clone()).await {
            Err(fault) if fault.needs_copy() => {}
            read => return read,
        }
        // Each copy may be damaged in another block.
        let (mut bytes, mut start) = (Vec::new(), range.start);
        while start < range.end {
            let end = (start + 1).next_multiple_of(BLOCK_BYTES).min(range.end);
            bytes.extend_from_slice(&self.read_from_one(path, chunk, start..end).await?);
            start = end;
        }
        Ok(bytes.into())
    }

    async fn read_from_one(
        &self,
        path: Option<&Path>,
        chunk: &Chunk,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        let (mut holders, suspects) = (chunk.holders.clone(), self.suspects());
        holders.sort_by_key(|server| (suspects.contains(server), Some(*server) != self.near));
        let (length, request) =
            (range.len(), Request::Read(chunk.handle, chunk.stamp, range).within(path));
        let mut failure = Fault::Damaged;
        for server in holders {
            let exchange = async {
                let mut connection = self.connect(server).await?;
                let read = match connection.call(&request).await? {
                    Ok(checksum) => Ok(connection
                        .receive_bytes(Vec::with_capacity(length), length, checksum)
                        .await?),
                    Err(fault) => Err(fault),
                };
                self.release(server, connection);
                Ok(read)
            };
            match within(PATIENCE, exchange).await.map_err(fault).flatten() {
                Ok(bytes) => return Ok(bytes.into()),
                Err(fault) if fault.needs_copy() => {}
                Err(fault) => {
                    self.suspect(server);
                    failure = Fault::Io(format!("chunk server {}: {fault}", server.0));
                }
            }
        }
        Err(failure)
    }

    pub(crate) fn suspect(&self, server: NodeId) {
        self.known().suspects.insert(server, Instant::now());
    }

    /// The servers that have failed lately, the latest first.
    pub(crate) fn suspects(&self) -> Vec<NodeId> {
        let mut known = self.known();
        known.suspects.retain(|_, since| since.elapsed() < SUSPICION);
        let mut suspects: Vec<NodeId> = known.suspects.keys().copied().collect();
        suspects.sort_by_key(|server| std::cmp::Reverse(known.suspects[server]));
        suspects
    }
}

impl Known {
    fn learn(&mut self, servers: BTreeMap<NodeId, Server>) {
        for (id, server) in servers {
            if !self.masters.contains(&server.address) {
                self.masters.push(server.address.clone());
            }
            self.servers.insert(id, server);
        }
    }

    fn turn_from(&mut self, address: &str, leader: Option<String>) {
        if self.masters[0] == address {
            self.masters.rotate_left(1);
        }
        if let Some(leader) = leader {
            self.masters.retain(|known| *known != leader);
            self.masters.insert(0, leader);
        }
    }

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
