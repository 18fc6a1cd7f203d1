//! The links to other hosts that no client is using, and the other end of a link.
//!
//! Links arrive at the peer port, so they do not count against a host's limit on clients.

use std::collections::HashMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use synod_engine::{NodeId, SmallMap};
use synod_http::Origin;
use synod_io::sync::lock;
use synod_net::{Port, PortProtocol};
use synod_redis_client::{Connection, reply};
use synod_redis_keyspace::Protocol;
use synod_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::link::{Link, Settings};
use super::split::borrow;
use crate::client::Client;
use crate::connection::{self, PortKind};
use crate::host::Host;
use crate::peer_port::serve_nodes;
use crate::sharded::Sharded;

/// The first bytes of a link. The ids of the caller and of the host that it expects follow, as little-endian `u64`.
const MARK: &str = "SYNPROXY";
const PORT: Port =
    Port::Claimed(&PortProtocol { ports: &[Port::Peer], starts: &[MARK], except: &[] });

/// Timeout for connecting to a host and preparing the connection.
const SETUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of idle links from one thread to one host.
const MAX_IDLE: usize = 256;
/// Time for which a failure to connect is reported.
const FAILURE_DURATION: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Pool {
    /// A socket stays with the runtime that has opened it.
    idle: Mutex<HashMap<(ThreadId, NodeId), Vec<Link>>>,
    last_serial: AtomicU64,
    /// The reason why the last attempt to reach a host has failed.
    failures: Mutex<SmallMap<NodeId, (Instant, String)>>,
}

impl Pool {
    /// The hosts that could not be reached lately, each with the reason.
    pub(crate) fn failures(&self) -> Vec<(NodeId, String)> {
        let mut failures = lock(&self.failures);
        failures.retain(|_, (at, _)| at.elapsed() < FAILURE_DURATION);
        failures.iter().map(|(node, (_, why))| (*node, why.clone())).collect()
    }
}

impl Link {
    /// An idle link, or else a new one.
    pub(crate) async fn take(host: &Host, node: NodeId, settings: &Settings) -> Option<Self> {
        let pool = &host.pool;
        if let Some(idle) = lock(&pool.idle).get_mut(&(thread::current().id(), node)) {
            while let Some(position) = idle.iter().rposition(|link| link.settings == *settings) {
                let mut link = idle.remove(position);
                if !link.connection.is_closed() {
                    return Some(link);
                }
            }
        }

        let opened = timeout(SETUP_TIMEOUT, open(host, node, settings)).await;
        match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(connection) => {
                lock(&pool.failures).remove(&node);
                let serial = pool.last_serial.fetch_add(1, Ordering::Relaxed);
                Some(Self { connection, serial, settings: settings.clone() })
            }
            Err(error) => {
                if lock(&pool.failures).insert(node, (Instant::now(), error.to_string())).is_none()
                {
                    tracing::warn!(%node, "cache: cannot forward commands: {error}");
                }
                None
            }
        }
    }

    /// Lets other clients use the link. It must have no watches and no unread replies.
    pub(crate) fn give_back(self, host: &Host, node: NodeId) {
        let mut all = lock(&host.pool.idle);
        let idle = all.entry((thread::current().id(), node)).or_default();
        if idle.len() == MAX_IDLE {
            idle.remove(0);
        }
        idle.push(self);
    }
}

async fn open(host: &Host, node: NodeId, settings: &Settings) -> io::Result<Connection> {
    let addresses = host.picture().map.hosts.get(&node).cloned();
    let addresses = addresses.ok_or_else(|| io::Error::other("the node is not in the map"))?;
    let mut stream = host.connector.connect(&addresses.peer).await?;
    let me = host.picture().me;
    stream
        .write_all(&[MARK.as_bytes(), &me.0.to_le_bytes(), &node.0.to_le_bytes()].concat())
        .await?;
    let mut connection = Connection::from(stream);

    let mut commands = vec![vec![&b"CLIENT"[..], b"FORWARD"]];
    commands.extend(settings.restriction.as_deref().map(borrow));
    if settings.protocol == Protocol::Resp3 {
        commands.push(vec![b"HELLO", b"3"]);
    }
    // No command is sent before these succeed: it would run with the node's permissions.
    for args in commands {
        if let Some(error) = reply::error(&connection.call(&args).await?) {
            return Err(io::Error::other(String::from_utf8_lossy(error).into_owned()));
        }
    }
    Ok(connection)
}

/// Serves the links of other hosts, until the data threads end.
pub(crate) fn serve_links(host: &Arc<Host>) {
    let (arrivals, owner) =
        (host.security.ports().register(PORT, Ipv4Addr::UNSPECIFIED.into()), host.clone());
    host.spawn(serve_nodes(host.http.clone(), arrivals, move |stream| {
        owner.threads.serve(serve(owner.clone(), stream));
    }));
}

async fn serve(host: Arc<Host>, mut stream: Stream) -> io::Result<()> {
    stream.move_to_current_runtime()?;
    stream.socket().set_nodelay(true)?;
    let mut preamble = [0; MARK.len() + 16];
    timeout(SETUP_TIMEOUT, stream.read_exact(&mut preamble)).await??;
    let caller = host.security.identify(&Origin::of(&stream), None).await.ok();
    if preamble.ends_with(&host.picture().me.0.to_le_bytes()) && caller.is_some() {
        let origin = host.security.origin("redis", &stream);
        let mut client =
            Client::new(&host.front, PortKind::Cluster, stream.socket(), origin, caller);
        client.stop_counting();
        connection::serve(Sharded::new(&host, client), stream).await;
    }
    Ok(())
}
