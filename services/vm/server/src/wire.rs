//! Values in frames: on connections, and in stored logs.

use std::io;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fmt, mem};

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode, frame};
use synod_engine::NodeId;
use synod_net::{Framed, accept_limited};
use synod_tls::address::resolvable;
use synod_vm::{Config, Message};
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::control::Command;
use crate::{Arbiter, Image};

/// The protocol version, in every frame. It changes with the messages here, and with any change
/// that a guest could observe.
const VERSION: u32 = 1;
/// The kinds of frames: a piece of a value, and its last piece.
const MORE: u8 = b'v';
const LAST: u8 = b'V';
const FRAME_BYTES: usize = 4 << 20;
/// Maximum size of the first message from an unauthenticated peer.
const HELLO_BYTES: usize = 4 << 10;
/// Maximum size of a value: enough for a snapshot of the largest memory and the largest disk.
pub(crate) const VALUE_BYTES: usize = (u32::MAX as usize).saturating_mul(4);
/// Maximum size of a link's send queue, above all windows and the log buffer together. A link that
/// exceeds it is closed.
const QUEUE_BYTES: usize = 1 << 30;
const MAX_UNAUTHENTICATED: usize = 64;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The credential and address for connecting to a relay: `KEY@HOST:PORT`.
#[derive(Clone, Debug)]
pub struct Ticket {
    pub(crate) key: u128,
    pub(crate) address: String,
}

impl Ticket {
    /// Connects to the relay. The caller then presents the key.
    pub(crate) async fn connect(&self) -> io::Result<Connection> {
        Connection::open(&*resolvable(&self.address)).await
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}@{}", self.key, self.address)
    }
}

impl FromStr for Ticket {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.trim().split_once('@').filter(|(_, address)| address.contains(':'));
        let ticket = parts.and_then(|(key, address)| {
            Some(Self { key: u128::from_str_radix(key, 16).ok()?, address: address.to_owned() })
        });
        ticket.ok_or("a ticket is KEY@HOST:PORT, as `synod vm run --listen` prints it")
    }
}

/// The first value on a connection, after the key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Hello {
    /// To the relay; answered by a [`Welcome`]. A replica that the relay started has an `id`.
    Replica { id: Option<NodeId>, pid: u32, port: u16 },
    /// To the relay.
    Command(Command),
    /// To the primary; answered by a [`Start`].
    Backup { id: NodeId, heartbeat_port: u16 },
    /// To the relay: a line for the user. It has its own connection, which an older relay closes without harm.
    Warning(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) id: NodeId,
    /// A random id of this run.
    pub(crate) machine: u64,
    pub(crate) config: Config,
    pub(crate) arbiter: Arbiter,
    pub(crate) image: Image,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) heartbeat_port: u16,
    pub(crate) snapshot: Option<Bytes>,
}

/// A message on a link.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LinkMessage {
    Engine(Message),
    /// Before [`Message::Follow`]: where that primary listens.
    Primary(SocketAddr),
    /// The relay's last message: the guest has ended and its folders are written. An older replica
    /// reads it as the end of the link.
    Saved,
}

/// Appends a value, in as many frames as it takes.
pub(crate) fn put(value: &impl Serialize, out: &mut Vec<u8>) {
    let mut bytes = Vec::new();
    encode(value, &mut bytes);
    let mut pieces = bytes.chunks(FRAME_BYTES).peekable();
    while let Some(piece) = pieces.next() {
        let kind = if pieces.peek().is_some() { MORE } else { LAST };
        frame::write(kind, VERSION, out, |out| out.extend_from_slice(piece));
    }
}

/// Joins frames into values.
#[derive(Default)]
pub(crate) struct Decoder {
    pieces: Vec<u8>,
}

impl Decoder {
    /// Consumes frames from `buffer`, and returns the next value if it is complete.
    pub(crate) fn take<T: DeserializeOwned>(
        &mut self,
        buffer: &mut BytesMut,
        max_bytes: usize,
    ) -> Result<Option<T>, Box<dyn std::error::Error + Send + Sync>> {
        while let Some(frame) = frame::read(buffer, FRAME_BYTES.min(max_bytes))? {
            if !matches!(frame.kind, MORE | LAST) {
                return Err("a frame does not belong to a virtual machine".into());
            }
            if frame.group != VERSION {
                let found = frame.group;
                return Err(format!("the data has version {found}, not {VERSION}").into());
            }
            if self.pieces.len() + frame.payload.len() > max_bytes {
                return Err(format!("a value exceeds {max_bytes} bytes").into());
            }
            self.pieces.extend_from_slice(&frame.payload);
            if frame.kind == LAST {
                return Ok(Some(decode(&mem::take(&mut self.pieces))?));
            }
        }
        Ok(None)
    }
}

pub(crate) struct Reader {
    framed: Framed<OwnedReadHalf>,
    decoder: Decoder,
}

impl Reader {
    /// Receives the next value. Cancel safe.
    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.at_most(VALUE_BYTES).await
    }

    async fn at_most<T: DeserializeOwned>(&mut self, max_bytes: usize) -> io::Result<T> {
        self.framed.receive(|buffer| self.decoder.take(buffer, max_bytes)).await
    }
}

pub(crate) struct Writer(OwnedWriteHalf);

impl Writer {
    pub(crate) async fn send(&mut self, value: &impl Serialize) -> io::Result<()> {
        let mut bytes = Vec::new();
        put(value, &mut bytes);
        self.0.write_all(&bytes).await
    }
}

pub(crate) struct Connection {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
}

impl Connection {
    fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let (local, peer) = (stream.local_addr()?, stream.peer_addr()?);
        let (reader, writer) = stream.into_split();
        let reader = Reader { framed: Framed::new(reader), decoder: Decoder::default() };
        Ok(Self { reader, writer: Writer(writer), local, peer })
    }

    pub(crate) async fn open(address: impl ToSocketAddrs) -> io::Result<Self> {
        Self::new(timeout(TIMEOUT, TcpStream::connect(address)).await??)
    }

    pub(crate) async fn greet(&mut self, key: u128, hello: Hello) -> io::Result<()> {
        self.writer.send(&(key, hello)).await
    }
}

/// The address of another port on the same host. An IPv6 zone is kept.
pub(crate) fn with_port(mut address: SocketAddr, port: u16) -> SocketAddr {
    address.set_port(port);
    address
}

/// Accepts connections and forwards those that present the key. Others are closed without a reply.
pub(crate) async fn admit(
    listener: TcpListener,
    key: u128,
    admitted: mpsc::Sender<(Hello, Connection)>,
) {
    let limit = Arc::new(Semaphore::new(MAX_UNAUTHENTICATED));
    loop {
        let (stream, _, permit) = accept_limited(&listener, &limit).await;
        let admitted = admitted.clone();
        tokio::spawn(async move {
            let mut connection = Connection::new(stream).ok()?;
            let hello = timeout(TIMEOUT, connection.reader.at_most::<(u128, Hello)>(HELLO_BYTES));
            let (_, hello) = hello.await.ok()?.ok().filter(|(presented, _)| *presented == key)?;
            drop(permit);
            admitted.send((hello, connection)).await.ok()
        });
    }
}

/// A message from a peer, or the end of its link.
pub(crate) struct LinkEvent {
    pub(crate) from: NodeId,
    /// `None` when the link has ended.
    pub(crate) message: Option<LinkMessage>,
}

/// A connection between two nodes, written in batches and never waited for. Dropping it closes it.
pub(crate) struct Link {
    batch: Vec<u8>,
    queue: Option<mpsc::UnboundedSender<Vec<u8>>>,
    queued_bytes: Arc<AtomicUsize>,
    tasks: JoinSet<()>,
}

impl Link {
    pub(crate) fn new(
        peer: NodeId,
        connection: Connection,
        events: mpsc::Sender<LinkEvent>,
    ) -> Self {
        let Connection { mut reader, writer: Writer(mut writer), .. } = connection;
        let (queue, mut batches) = mpsc::unbounded_channel::<Vec<u8>>();
        let (mut tasks, queued_bytes) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
        tasks.spawn(async move {
            while let Ok(message) = reader.receive().await {
                events.send(LinkEvent { from: peer, message: Some(message) }).await.ok();
            }
            events.send(LinkEvent { from: peer, message: None }).await.ok();
        });
        let queued = queued_bytes.clone();
        tasks.spawn(async move {
            while let Some(batch) = batches.recv().await
                && writer.write_all(&batch).await.is_ok()
            {
                queued.fetch_sub(batch.len(), Ordering::Relaxed);
            }
        });
        Self { batch: Vec::new(), queue: Some(queue), queued_bytes, tasks }
    }

    pub(crate) fn push(&mut self, value: &impl Serialize) {
        put(value, &mut self.batch);
    }

    pub(crate) fn flush(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let batch = mem::take(&mut self.batch);
        if self.queued_bytes.fetch_add(batch.len(), Ordering::Relaxed) > QUEUE_BYTES {
            self.queue = None;
        }
        if let Some(queue) = &self.queue {
            queue.send(batch).ok();
        }
    }

    /// Closes the link, after at most 200 ms for sending the queued data.
    pub(crate) async fn close(mut self) {
        self.flush();
        self.queue = None;
        timeout(Duration::from_millis(200), self.tasks.join_next()).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_many_frames_comes_back_unless_it_is_beyond_the_bound() {
        let (value, mut bytes) = (Bytes::from(vec![7; 2 * FRAME_BYTES + 1]), Vec::new());
        put(&value, &mut bytes);
        let (most, last) = bytes.split_at(bytes.len() - 1);
        let (mut decoder, mut buffer) = (Decoder::default(), BytesMut::from(most));
        assert!(decoder.take::<Bytes>(&mut buffer, VALUE_BYTES).unwrap().is_none());
        buffer.extend_from_slice(last);
        assert!(decoder.take(&mut buffer, VALUE_BYTES).unwrap() == Some(value));
        for bound in [HELLO_BYTES, FRAME_BYTES] {
            assert!(Decoder::default().take::<Bytes>(&mut bytes[..].into(), bound).is_err());
        }
    }

    #[tokio::test]
    async fn only_a_peer_with_the_key_is_admitted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, (sender, mut admitted)) = (listener.local_addr().unwrap(), mpsc::channel(1));
        tokio::spawn(admit(listener, 7, sender));
        let mut unknown = Connection::open(address).await.unwrap();
        unknown.greet(8, Hello::Command(Command::Stop)).await.unwrap();
        assert!(unknown.reader.receive::<u8>().await.is_err());
        let mut known = Connection::open(address).await.unwrap();
        known.greet(7, Hello::Command(Command::Report)).await.unwrap();
        assert!(matches!(admitted.recv().await, Some((Hello::Command(Command::Report), _))));
    }
}
