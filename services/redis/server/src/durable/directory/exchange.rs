//! The requests of the directory to the leader, over the peer port.
//!
//! The caller sends [`MARK`] and its id as a little-endian `u64`. Each request and each response is a
//! little-endian `u32` length and JSON. A node that does not lead closes the connection.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_error::ErrorMessage;
use synod_io::sync::lock;
use synod_net::{Port, PortProtocol};
use synod_runtime::{Call, Operation};
use synod_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Card;
use crate::durable::node::Node;
use crate::durable::replica::Waiter;
use crate::peer_port::serve_nodes;

const MARK: &str = "SYNSENTI";
const PORT: Port =
    Port::Claimed(&PortProtocol { ports: &[Port::Peer], starts: &[MARK], except: &[] });

/// Interval between exchanges while nobody asks for a view.
const INTERVAL: Duration = Duration::from_millis(500);
/// The least interval, which bounds the work that many `WAIT`s cause together.
const MIN_INTERVAL: Duration = Duration::from_millis(1);
/// First pause after a failed exchange. It doubles up to the interval.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the leader closes the connection of a silent node.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_MESSAGE_BYTES: u32 = 1 << 20;

const UNCONFIRMED: &str = "ERR the failover was not confirmed; ask for the master's address";

#[derive(Serialize, Deserialize)]
struct Request {
    cluster: u64,
    card: Card,
    /// Whether the response is the result of a handover instead of a view.
    wants_handover: bool,
}

/// Serves the other nodes, and keeps this node's view current. Runs until its thread ends.
pub(in crate::durable) async fn run(node: Arc<Node>) {
    let front = &node.announcement().sentinel;
    let arrivals = front.security.ports().register(PORT, Ipv4Addr::UNSPECIFIED.into());
    let server = node.clone();
    front.spawn(serve_nodes(front.http.clone(), arrivals, move |stream| {
        let node = server.clone();
        // The other node notices a failed connection, and opens the next.
        synod_io::task::spawn(async move { drop(serve(&node, stream).await) });
    }));

    let mut changes = node.log().leader_changes();
    loop {
        let leader = changes.borrow_and_update().leader;
        *lock(&node.directory.elected_at) = Some(Instant::now());
        node.directory.publish(None);
        tokio::select! {
            () = follow(&node, leader.unwrap_or(node.id)), if leader.is_some() => {}
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

/// Publishes the views of one leader. Never returns.
async fn follow(node: &Arc<Node>, leader: NodeId) {
    let mut link = None;
    let mut pause = RETRY_PAUSE;
    loop {
        let view = if leader == node.id {
            node.own_view()
        } else {
            ask(node, leader, &mut link, false, EXCHANGE_TIMEOUT).await
        };
        // A new leader is often fit a moment later.
        let is_usable = view.as_ref().is_some_and(|view| view.leader.is_fit);
        node.directory.publish(view);
        if is_usable {
            pause = RETRY_PAUSE;
            sleep(MIN_INTERVAL).await;
            timeout(INTERVAL, node.directory.wants_view.notified()).await.ok();
        } else {
            sleep(pause).await;
            pause = INTERVAL.min(2 * pause);
        }
    }
}

/// Makes the leader hand over, and waits for that. An error is the reply for the client.
pub(in crate::durable) async fn fail_over(
    node: &Arc<Node>,
    leader: NodeId,
) -> Result<(), ErrorMessage> {
    if leader == node.id {
        return Ok(hand_over(node).await?);
    }
    let response = ask(node, leader, &mut None, true, HANDOVER_TIMEOUT + EXCHANGE_TIMEOUT).await;
    response.unwrap_or(Err(String::from(UNCONFIRMED))).map_err(ErrorMessage::from)
}

async fn hand_over(node: &Arc<Node>) -> Result<(), &'static str> {
    let _only_one =
        node.directory.handover.try_lock().or(Err("INPROG Failover already in progress"))?;
    let followers = node.own_view().ok_or(UNCONFIRMED)?.followers;
    let candidates = followers.iter().filter(|follower| follower.may_lead && follower.is_up());
    let successor = candidates.max_by_key(|follower| follower.offset);
    let successor = successor.ok_or("NOGOODSLAVE No suitable replica to promote")?.node;

    let (sender, receiver) = oneshot::channel();
    let operation = Operation::Transfer(Some(successor));
    node.log().call(Call::Operate { operation, reply: Waiter::Task(sender) });
    let has_succeeded = timeout(HANDOVER_TIMEOUT, receiver).await == Ok(Ok(true));
    has_succeeded.then_some(()).ok_or(UNCONFIRMED)
}

/// Sends one request over `link`, which is opened if need be and dropped after a failure.
async fn ask<T: DeserializeOwned>(
    node: &Node,
    leader: NodeId,
    link: &mut Option<Stream>,
    wants_handover: bool,
    limit: Duration,
) -> Option<T> {
    let exchange = async {
        let mut stream = match link.take() {
            Some(stream) => stream,
            None => connect(node, leader).await?,
        };
        let request = Request { cluster: node.cluster, card: node.card(), wants_handover };
        write(&mut stream, &request).await?;
        let response = read(&mut stream).await?;
        *link = Some(stream);
        io::Result::Ok(response)
    };
    // The log's own links report a leader that cannot be reached.
    timeout(limit, exchange).await.ok()?.ok()
}

async fn connect(node: &Node, leader: NodeId) -> io::Result<Stream> {
    // An attempt to reach a leader that the log cannot reach would only run into its timeout.
    let peers = node.log().status().peers;
    if !peers.iter().any(|peer| peer.node == leader && peer.version.is_some()) {
        return Err(io::ErrorKind::NotConnected.into());
    }
    let address = node.log().peer_address(leader).ok_or(io::ErrorKind::NotFound)?;
    let mut stream = node.serving().connector.connect(&address).await?;
    stream.socket().set_nodelay(true)?;
    stream.write_all(&[MARK.as_bytes(), &node.id.0.to_le_bytes()].concat()).await?;
    Ok(stream)
}

async fn serve(node: &Arc<Node>, mut stream: Stream) -> io::Result<()> {
    stream.move_to_current_runtime()?;
    stream.socket().set_nodelay(true)?;
    // The id is for proxies between the nodes, such as that of the tests. Each card repeats it.
    timeout(IDLE_TIMEOUT, stream.read_exact(&mut [0; MARK.len() + 8])).await??;
    loop {
        let Request { cluster, card, wants_handover } =
            timeout(IDLE_TIMEOUT, read(&mut stream)).await??;
        if cluster != node.cluster || !node.log().status().log.members.contains(card.node) {
            return Ok(());
        }
        lock(&node.directory.cards).insert(card.node, card);
        if wants_handover {
            return write(&mut stream, &hand_over(node).await).await;
        }
        let Some(view) = node.own_view() else { return Ok(()) };
        timeout(IDLE_TIMEOUT, write(&mut stream, &view)).await??;
    }
}

async fn write(stream: &mut Stream, message: &impl Serialize) -> io::Result<()> {
    let body = serde_json::to_vec(message)?;
    stream.write_all(&[&(body.len() as u32).to_le_bytes()[..], &body].concat()).await?;
    stream.flush().await
}

async fn read<T: DeserializeOwned>(stream: &mut Stream) -> io::Result<T> {
    let length = stream.read_u32_le().await?;
    if length > MAX_MESSAGE_BYTES {
        return Err(io::Error::other("a message is too long"));
    }
    let mut body = vec![0; length as usize];
    stream.read_exact(&mut body).await?;
    Ok(serde_json::from_slice(&body)?)
}
