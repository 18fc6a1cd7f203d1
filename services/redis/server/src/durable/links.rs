//! The connections from gateways to the leader, over the peer port.
//!
//! The caller sends [`MARK`], and the ids of itself and of the cluster as little-endian `u64`. Each
//! frame is a little-endian `u32` length and a message. An empty frame shows that its sender runs.
//!
//! The leader's own gateway needs no connection. Next: `Server::receive_up` on the leader, and
//! `Server::receive_down` on the gateway.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_net::{Port, PortProtocol};
use synod_redis_durable::{Down, LinkId, Up};
use synod_runtime::PeerVersion;
use synod_tls::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::node::Node;
use crate::peer_port::serve_nodes;

const MARK: &str = "SYNREDIS";
const PORT: Port =
    Port::Claimed(&PortProtocol { ports: &[Port::Peer], starts: &[MARK], except: &[] });

const HEARTBEAT: Duration = Duration::from_millis(250);
/// Heartbeats that may be missing before a link is closed. They are counted, so that a pause of
/// this process does not count against the other.
const MAX_SILENT_BEATS: u32 = 20;
/// The leader gives up much sooner, which ends the waits and watches of a dead gateway.
const MAX_SILENT_GATEWAY_BEATS: u32 = 3;
const SETUP_TIMEOUT: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 64 << 10;
/// The largest message: a transaction's replies, with one more reply of the largest size.
const MAX_FRAME_BYTES: usize = 1 << 30;

/// The frames that wait for a link's task. Dropping it ends the task.
pub(super) struct Outbox {
    frames: Vec<u8>,
    /// The size of the frames that the task is writing.
    sending_bytes: usize,
    has_frames: Arc<Notify>,
    /// Whether the link leads to a leader that may run 0.1.6.
    is_to_0_1_6: bool,
}

impl Outbox {
    fn new() -> (Self, Arc<Notify>) {
        let has_frames = Arc::new(Notify::new());
        let outbox = Self {
            frames: Vec::new(),
            sending_bytes: 0,
            has_frames: has_frames.clone(),
            is_to_0_1_6: false,
        };
        (outbox, has_frames)
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.frames.len() + self.sending_bytes
    }

    fn take(&mut self) -> Vec<u8> {
        self.sending_bytes = self.frames.len();
        std::mem::take(&mut self.frames)
    }

    pub(super) fn push_up(&mut self, message: &Up) {
        let write = if self.is_to_0_1_6 { Up::write_for_0_1_6 } else { Up::write };
        self.push(|out| write(message, out));
    }

    pub(super) fn push_down(&mut self, message: &Down) {
        self.push(|out| message.write(out));
    }

    fn push(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.frames.len();
        self.frames.extend([0; 4]);
        write(&mut self.frames);
        let length = (self.frames.len() - start - 4) as u32;
        self.frames[start..][..4].copy_from_slice(&length.to_le_bytes());
        self.has_frames.notify_one();
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.has_frames.notify_one();
    }
}

/// This node's end of a link.
struct End {
    node: Arc<Node>,
    link: LinkId,
    has_frames: Arc<Notify>,
    /// The node at the other end, and whether that is the gateway.
    peer: NodeId,
    is_gateway: bool,
}

/// Starts to connect to the leader.
pub(super) fn open(node: &Arc<Node>, link: LinkId, leader: NodeId) -> Outbox {
    let (mut outbox, has_frames) = Outbox::new();
    // The link has no version of its own, so that of the peers' session counts. Without a session
    // the older form is safe, because both releases read it.
    let session = node.log().status().peers.into_iter().find(|peer| peer.node == leader);
    outbox.is_to_0_1_6 = session.and_then(|peer| peer.version) <= Some(PeerVersion(14));

    let end = End { node: node.clone(), link, has_frames, peer: leader, is_gateway: false };
    node.serving().front.spawn(async move {
        let node = &end.node;
        let connect = async {
            let address = node.log().peer_address(leader).ok_or(io::ErrorKind::NotFound)?;
            let mut stream = node.serving().connector.connect(&address).await?;
            let preamble =
                [MARK.as_bytes(), &node.id.0.to_le_bytes(), &node.cluster.to_le_bytes()].concat();
            stream.write_all(&preamble).await?;
            Ok(stream)
        };
        let connected = timeout(SETUP_TIMEOUT, connect).await;
        end.run(connected.unwrap_or_else(|elapsed| Err(elapsed.into()))).await;
    });
    outbox
}

/// Serves the links of other nodes, until the data thread ends.
pub(super) fn serve_gateways(node: &Arc<Node>) {
    let (front, node) = (&node.serving().front, node.clone());
    let arrivals = front.security.ports().register(PORT, Ipv4Addr::UNSPECIFIED.into());
    front.spawn(serve_nodes(front.http.clone(), arrivals, move |stream| {
        let node = node.clone();
        // The other node notices a link that failed, and opens the next.
        synod_io::task::spawn(async move { drop(accept(node, stream).await) });
    }));
}

async fn accept(node: Arc<Node>, mut stream: Stream) -> io::Result<()> {
    stream.move_to_current_runtime()?;
    stream.socket().set_nodelay(true)?;
    let preamble = async {
        stream.read_exact(&mut [0; MARK.len()]).await?;
        io::Result::Ok((NodeId(stream.read_u64_le().await?), stream.read_u64_le().await?))
    };
    let (peer, cluster) = timeout(SETUP_TIMEOUT, preamble).await??;
    if cluster == node.cluster && node.log().status().log.members.contains(peer) {
        let (outbox, has_frames) = Outbox::new();
        let link = node.drive(|inner, _| {
            node.update_members(&mut inner.server);
            let link = inner.server.accept();
            inner.links.insert(link, outbox);
            link
        });
        node.note_client();
        End { node, link, has_frames, peer, is_gateway: true }.run(Ok(stream)).await;
    }
    Ok(())
}

impl End {
    async fn run(&self, stream: io::Result<Stream>) {
        let ended = match stream.map(tokio::io::split) {
            Ok((reader, writer)) => tokio::select! {
                ended = self.receive(reader) => ended,
                ended = self.send(writer) => ended,
            },
            Err(error) => Err(error),
        };
        if let Err(error) = ended {
            tracing::debug!(peer = %self.peer, "redis: a link has ended: {error}");
        }
        self.node.drive(|inner, _| {
            inner.links.remove(&self.link);
            inner.server.closed(self.link);
        });
    }

    async fn send(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut checked = tokio::time::Instant::now();
        loop {
            timeout(HEARTBEAT, self.has_frames.notified()).await.ok();
            // A removed node learns of no revoked user, so it must not serve on through the leader.
            if checked.elapsed() > HEARTBEAT {
                checked = tokio::time::Instant::now();
                if !self.node.log().status().log.members.contains(self.peer) {
                    return Err(io::Error::other("the node is no member"));
                }
            }
            let frames = self.node.lock().links.get_mut(&self.link).map(Outbox::take);
            let Some(frames) = frames else { return Ok(()) };
            writer.write_all(if frames.is_empty() { &[0; 4] } else { &frames }).await?;
            writer.flush().await?;
            let mut inner = self.node.lock();
            inner.links.entry(self.link).and_modify(|outbox| outbox.sending_bytes = 0);
            self.node.count_buffers(&mut inner);
        }
    }

    async fn receive(&self, mut reader: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut buffer = Vec::<u8>::new();
        let mut charge = self.node.serving().front.budget.charge();
        let max_beats = if self.is_gateway { MAX_SILENT_GATEWAY_BEATS } else { MAX_SILENT_BEATS };
        let mut silent_beats = 0;
        while silent_beats <= max_beats {
            // Doubling the buffer could take twice the memory of a large frame.
            let frame_bytes = buffer.first_chunk().map_or(0, |length| u32::from_le_bytes(*length));
            buffer.reserve_exact(frame_bytes as usize + BUFFER_BYTES / 2 - buffer.len());
            charge.force(buffer.capacity());
            match timeout(HEARTBEAT, reader.read_buf(&mut buffer)).await {
                Ok(Ok(0)) => return Ok(()),
                Ok(read) => silent_beats = read.map(|_| 0)?,
                Err(_) => silent_beats += 1,
            }
            let used = self.take_frames(&buffer)?;
            if used > 0 {
                buffer.drain(..used);
                buffer.shrink_to(BUFFER_BYTES.max(2 * buffer.len()));
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Passes the complete frames to the server, and returns their size.
    fn take_frames(&self, buffer: &[u8]) -> io::Result<usize> {
        self.node.drive(|inner, scripts| {
            let mut rest = buffer;
            while let Some((length, after)) = rest.split_first_chunk() {
                let length = u32::from_le_bytes(*length) as usize;
                if length > MAX_FRAME_BYTES {
                    return Err(io::Error::other("a frame is too long"));
                }
                let Some((frame, after)) = after.split_at_checked(length) else { break };
                rest = after;
                if frame.is_empty() {
                    continue;
                }
                if self.is_gateway {
                    let message = Up::read(frame).map_err(io::Error::other)?;
                    inner.server.receive_up(self.link, message, scripts);
                } else {
                    let message = Down::read(frame).map_err(io::Error::other)?;
                    inner.server.receive_down(self.link, message);
                }
            }
            Ok(buffer.len() - rest.len())
        })
    }
}
