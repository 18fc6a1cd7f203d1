//! A TCP proxy network for nodes on one machine. Links can be slowed down, or cut in three ways, in
//! one direction or both.
//!
//! Peers reach each node through a listener of this network, which forwards to the node's real
//! address. The dialing node is identified from its hello. Each direction between two nodes
//! therefore has its own `LinkState` and `LinkSpeed`, whichever node dialed. The network runs on its own
//! thread, so callers may block.
//!
//! ```no_run
//! use synod_network::{LinkState, Network};
//!
//! # fn main() -> std::io::Result<()> {
//! let network = Network::start()?;
//! // Node 2 listens on 7202; the others are configured to reach it at `peer`.
//! let peer = network.forward_to(2, "127.0.0.1:7202".parse().expect("an address"))?;
//! network.isolate(2, &[1, 2, 3], LinkState::Vanishes);
//! // … the others elect without it …
//! network.heal();
//! # Ok(())
//! # }
//! ```
//!
//! Only connections between nodes of `synod_runtime` and between their caches are forwarded. Any
//! other connection is closed. Datagrams are not supported.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::BytesMut;
use synod_codec::frame;
use synod_engine::{ClusterId, NodeId};
use synod_net::Framed;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// The treatment of bytes sent from one node to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkState {
    /// Bytes are delivered.
    Passes,
    /// Bytes are held until the network heals. TCP connections survive this cut.
    Hangs,
    /// Bytes are dropped silently. The connection is unusable afterwards and is closed.
    Vanishes,
    /// The connection is reset, and so is every new one.
    Breaks,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkSpeed {
    /// Delay before each chunk is forwarded.
    pub delay: Duration,
    pub bytes_per_second: u64,
}

/// A slow link. All its connections share the bandwidth.
#[derive(Debug)]
struct SlowLink {
    speed: LinkSpeed,
    /// The time at which all accepted bytes are sent.
    free_at: Instant,
    /// The total time of sending.
    busy: Duration,
}

impl SlowLink {
    /// Queues a chunk of `bytes` bytes, and returns the time of its arrival.
    fn send(&mut self, bytes: usize) -> Instant {
        let time =
            Duration::from_secs_f64(bytes as f64 / self.speed.bytes_per_second.max(1) as f64);
        self.busy += time;
        self.free_at = self.free_at.max(Instant::now()) + time;
        self.free_at + self.speed.delay
    }
}

/// A directed link: source node and destination node.
pub type DirectedLink = (usize, usize);

/// Size of the read buffer of each direction.
const PIECE_BYTES: usize = 64 << 10;

/// The network between the nodes. Dropping it closes all connections.
#[derive(Debug)]
pub struct Network {
    shared: Arc<Shared>,
    handle: Handle,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

#[derive(Debug)]
struct Shared {
    admits: fn(&TcpStream) -> bool,
    /// Links without an entry deliver normally.
    states: watch::Sender<BTreeMap<DirectedLink, LinkState>>,
    /// Links without an entry run at full speed.
    speeds: watch::Sender<BTreeMap<DirectedLink, SlowLink>>,
}

impl Network {
    /// Starts a network with no faults and no nodes.
    /// Fails if the thread or its event loop cannot be created.
    pub fn start() -> io::Result<Self> {
        Self::start_admitting(|_| true)
    }

    /// Like [`start`](Self::start), but closes the connections that `admits` refuses. A node takes
    /// each forwarded caller for the user of this process.
    pub fn start_admitting(admits: fn(&TcpStream) -> bool) -> io::Result<Self> {
        let (states, speeds) =
            (watch::channel(BTreeMap::new()).0, watch::channel(BTreeMap::new()).0);
        let shared = Arc::new(Shared { admits, states, speeds });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let run = move || drop(runtime.block_on(stopped));
        let thread = std::thread::Builder::new().name("network".into()).spawn(run)?;
        Ok(Self { shared, handle, thread: Some((stop, thread)) })
    }

    /// Forwards a free local port to `node`, which listens at `to`. Returns the address for its
    /// peers.
    /// Fails if no port is free.
    pub fn forward_to(&self, node: usize, to: SocketAddr) -> io::Result<SocketAddr> {
        self.forward(node, SocketAddr::from(([127, 0, 0, 1], 0)), to)
    }

    /// Forwards `at` to `node`, which listens at `to`. Returns the address for its peers.
    /// Fails if `at` cannot be bound.
    pub fn forward(&self, node: usize, at: SocketAddr, to: SocketAddr) -> io::Result<SocketAddr> {
        let _here = self.handle.enter();
        let socket = socket_for(at)?;
        socket.set_reuseaddr(true)?;
        socket.bind(at)?;
        let listener = socket.listen(1_024)?;
        let address = listener.local_addr()?;
        let shared = self.shared.clone();
        self.handle.spawn(synod_net::serve(listener, usize::MAX, move |stream| {
            let shared = shared.clone();
            // Errors are ignored, because a disconnected peer dials again.
            async move { shared.relay(stream, node, to).await }
        }));
        Ok(address)
    }

    /// Applies `state` to these links from now on.
    pub fn cut(&self, links: impl IntoIterator<Item = DirectedLink>, state: LinkState) {
        self.shared.states.send_modify(|states| {
            states.extend(links.into_iter().map(|link| (link, state)));
        });
    }

    /// Cuts `node` off from `others`, both ways.
    pub fn isolate(&self, node: usize, others: &[usize], state: LinkState) {
        let others = others.iter().filter(|other| **other != node);
        self.cut(others.flat_map(|other| [(node, *other), (*other, node)]), state);
    }

    /// Cuts all links among `nodes` except `links`, which stay open in both directions.
    pub fn shape(&self, nodes: &[usize], links: &[DirectedLink], state: LinkState) {
        let is_linked = |a, b| links.contains(&(a, b)) || links.contains(&(b, a));
        let all = nodes.iter().flat_map(|a| nodes.iter().map(|b| (*a, *b)));
        self.cut(all.filter(|(a, b)| a != b && !is_linked(*a, *b)), state);
    }

    /// Slows these links down.
    pub fn slow(&self, links: impl IntoIterator<Item = DirectedLink>, speed: LinkSpeed) {
        self.shared.speeds.send_modify(|speeds| {
            let idle = || SlowLink { speed, free_at: Instant::now(), busy: Duration::ZERO };
            speeds.extend(links.into_iter().map(|link| (link, idle())));
        });
    }

    /// The time that the busiest slow link has spent on sending since it was slowed down.
    pub fn longest_busy_time(&self) -> Duration {
        self.shared.speeds.borrow().values().map(|slow| slow.busy).max().unwrap_or_default()
    }

    /// Removes all cuts. Slow links stay slow.
    pub fn heal(&self) {
        self.shared.states.send_modify(BTreeMap::clear);
    }

    /// Restores full speed on all links.
    pub fn restore_speed(&self) {
        self.shared.speeds.send_modify(BTreeMap::clear);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

impl Shared {
    /// Relays a connection to the node `to`, which listens at `at`.
    async fn relay(&self, mut stream: TcpStream, to: usize, at: SocketAddr) -> io::Result<()> {
        if !(self.admits)(&stream) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let (from, hello) = read_hello(&mut stream).await?;
        // A handshake needs both directions.
        self.passes((from, to)).await?;
        self.passes((to, from)).await?;
        let onward = socket_for(at)?.connect(at).await?;
        stream.set_nodelay(true)?;
        onward.set_nodelay(true)?;
        let ((here, back), (there, forth)) = (stream.into_split(), onward.into_split());
        let nothing = BytesMut::new();
        tokio::try_join!(
            self.pump((from, to), hello, here, forth),
            self.pump((to, from), nothing, there, back)
        )?;
        Ok(())
    }

    /// Waits until the link delivers. Fails if it resets connections.
    async fn passes(&self, link: DirectedLink) -> io::Result<()> {
        match self
            .wait_for_state(link, |state| matches!(state, LinkState::Passes | LinkState::Breaks))
            .await
        {
            LinkState::Breaks => Err(io::ErrorKind::ConnectionReset.into()),
            LinkState::Passes | LinkState::Hangs | LinkState::Vanishes => Ok(()),
        }
    }

    /// Waits until the link's state satisfies `is_awaited`.
    async fn wait_for_state(
        &self,
        link: DirectedLink,
        is_awaited: impl Fn(LinkState) -> bool,
    ) -> LinkState {
        let state = |states: &BTreeMap<DirectedLink, LinkState>| {
            states.get(&link).copied().unwrap_or(LinkState::Passes)
        };
        let mut states = self.states.subscribe();
        let states = states.wait_for(|states| is_awaited(state(states))).await;
        state(&states.expect("the network outlasts this task"))
    }

    /// Forwards one direction of a connection until it closes or fails. `chunk` holds bytes already
    /// read.
    async fn pump(
        &self,
        link: DirectedLink,
        mut chunk: BytesMut,
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
    ) -> io::Result<()> {
        let moving = async {
            let mut has_lost_bytes = false;
            loop {
                if chunk.is_empty() {
                    chunk.reserve(PIECE_BYTES);
                    self.wait_for_state(link, |state| state != LinkState::Hangs).await;
                    from.read_buf(&mut chunk).await?;
                }
                let count = chunk.len();
                let mut arrival = None;
                self.speeds.send_modify(|speeds| {
                    arrival = speeds.get_mut(&link).map(|slow| slow.send(count));
                });
                if let Some(arrival) = arrival {
                    tokio::time::sleep_until(arrival).await;
                }
                match self.wait_for_state(link, |state| state != LinkState::Hangs).await {
                    LinkState::Vanishes => {
                        has_lost_bytes = true;
                        self.wait_for_state(link, |state| {
                            count > 0 || state != LinkState::Vanishes
                        })
                        .await;
                    }
                    _ if has_lost_bytes => return Err(io::ErrorKind::ConnectionReset.into()),
                    _ if count == 0 => return to.shutdown().await,
                    LinkState::Passes | LinkState::Hangs | LinkState::Breaks => {
                        to.write_all(&chunk).await?;
                    }
                }
                chunk.clear();
            }
        };
        tokio::select! {
            ended = moving => ended,
            _ = self.wait_for_state(link, |state| state == LinkState::Breaks) => Err(io::ErrorKind::ConnectionReset.into()),
        }
    }
}

/// Creates a socket with a small receive buffer. That buffer is the queue of a slow link, and by
/// default grows to megabytes, which no message of a node could overtake.
fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_recv_buffer_size(3 * PIECE_BYTES as u32)?;
    Ok(socket)
}

/// The id of the dialing node if it is a cache, in either mode. The outer `None` asks for more bytes.
fn cache_caller(first: &[u8]) -> Option<Option<u64>> {
    // Replication, forwarding from the plain port, and the links of the durable mode.
    let marks = ["SYNCACHE", "SYNPROXY", "SYNREDIS", "SYNSENTI"].map(str::as_bytes);
    match first.split_at_checked(marks[0].len())? {
        (mark, _) if !marks.contains(&mark) => Some(None),
        (_, rest) => Some(Some(u64::from_le_bytes(*rest.first_chunk()?))),
    }
}

/// Reads the hello. Returns the id of the dialing node and all bytes read.
async fn read_hello(stream: &mut TcpStream) -> io::Result<(usize, BytesMut)> {
    let mut connection = Framed::new(stream);
    if let Some(source) = connection.receive(|buffer| io::Result::Ok(cache_caller(buffer))).await? {
        return Ok((source as usize, connection.into_parts().1));
    }
    // Parsing a copy leaves the hello in the buffer, so that it is forwarded too.
    let hello = connection.receive(|buffer| frame::read(&mut buffer.clone(), 1 << 10)).await?;
    // The magic and version are followed by the cluster and the source. The rest depends on the
    // version, and the codec refuses bytes that are left over, so each prefix is tried.
    let greeting = hello.payload.get(10..).unwrap_or_default();
    let (_, NodeId(source)) = (0..greeting.len())
        .find_map(|end| synod_codec::decode::<(ClusterId, NodeId)>(&greeting[..end]).ok())
        .ok_or(io::ErrorKind::InvalidData)?;
    Ok((source as usize, connection.into_parts().1))
}
