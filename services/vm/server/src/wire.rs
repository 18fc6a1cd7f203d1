//! Values in frames: on connections, and in stored logs.

use std::io;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode, frame};
use synod_engine::NodeId;
use synod_net::{Framed, accept_limited};
use synod_vm_core::{Config, Message};
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::control::Command;
use crate::outlet::Outlet;
use crate::restart::{Restart, Summary};
use crate::{Arbiter, Image};

/// The protocol version, in every frame. It changes with the messages here, and with any change
/// that a guest could observe. Stored logs of released versions must still replay.
const VERSION: u32 = 2;
/// The kinds of frames: a piece of a value, and its last piece.
pub(crate) const MORE: u8 = b'v';
pub(crate) const LAST: u8 = b'V';
pub(crate) const FRAME_BYTES: usize = 4 << 20;
/// Room for most values, so that encoding them does not grow a buffer step by step.
const USUAL_VALUE_BYTES: usize = 4 << 10;
/// Maximum size of the first message from an unauthenticated peer.
const HELLO_BYTES: usize = 4 << 10;
/// Maximum size of a value: enough for a snapshot of the largest memory and the largest disk.
pub(crate) const VALUE_BYTES: usize = (u32::MAX as usize).saturating_mul(4);
/// Maximum size of a link's send queue, above all windows and the log buffer together. A link that
/// exceeds it is closed.
const QUEUE_BYTES: usize = 1 << 30;
const MAX_UNAUTHENTICATED: usize = 64;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The identity and address of a relay or replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Contact {
    pub(crate) id: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) pid: u32,
    /// For a relay: the addresses to which the guest's clients connect. `None` for a replica.
    pub(crate) listeners: Option<Vec<SocketAddr>>,
}

/// The first value on a connection, after the key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Hello {
    /// To any member; answered by an [`Admission`] and a [`Welcome`].
    Join,
    /// To any member; answered by its own [`Contact`]. The connection becomes a [`Link`].
    Link(Contact),
    /// To any member; answered by a report.
    Command(Command),
    /// To the primary; answered by a [`Start`].
    Backup { id: NodeId, heartbeat_port: u16 },
}

/// The id of a new member, and the members that it should link to.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Admission {
    pub(crate) id: NodeId,
    pub(crate) contacts: Vec<Contact>,
}

/// All that a member needs to run the guest, or to admit another member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// The id of the member that holds this value.
    pub(crate) id: NodeId,
    /// The machine's name.
    pub(crate) name: String,
    /// A random id of this run.
    pub(crate) machine: u64,
    pub(crate) config: Config,
    pub(crate) arbiter: Arbiter,
    pub(crate) image: Image,
    /// `Some` if the guest was started again from a stored log.
    pub(crate) restart: Option<Restart>,
    /// `Some` if the guest has its own address.
    pub(crate) address: Option<crate::address::Address>,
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
    /// At regular intervals: the sender's linked members, and the highest id that it has seen.
    Gossip(Vec<Contact>, NodeId),
    /// A line for the user, which a relay prints.
    Warning(String),
    /// The user wants the receiver to end as if it had crashed.
    Kill,
    /// The machine has ended. `is_saved` tells whether its folders are written.
    End {
        is_saved: bool,
    },
    /// From the relay of a restart: report the stored logs on your host.
    Survey,
    /// The answer to [`Survey`](Self::Survey).
    Stored(Vec<Summary>),
}

/// Appends a value, in as many frames as it takes.
pub(crate) fn put(value: &impl Serialize, out: &mut Vec<u8>) {
    let mut bytes = Vec::with_capacity(USUAL_VALUE_BYTES);
    encode(value, &mut bytes);
    let mut pieces = bytes.chunks(FRAME_BYTES).peekable();
    while let Some(piece) = pieces.next() {
        let kind = if pieces.peek().is_some() { MORE } else { LAST };
        frame::write(kind, VERSION, out, |out| out.extend_from_slice(piece));
    }
}

/// Joins frames into values.
pub(crate) struct Decoder {
    version: u32,
    pieces: Vec<u8>,
}

impl Default for Decoder {
    fn default() -> Self {
        Self::of_version(VERSION)
    }
}

impl Decoder {
    /// A decoder that accepts only frames of this version.
    pub(crate) fn of_version(version: u32) -> Self {
        Self { version, pieces: Vec::new() }
    }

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
            if frame.group != self.version {
                let (found, wanted) = (frame.group, self.version);
                return Err(format!("the data has version {found}, not {wanted}; use the synod release that wrote it").into());
            }
            if self.pieces.len() + frame.payload.len() > max_bytes {
                return Err(format!("a value exceeds {max_bytes} bytes").into());
            }
            if frame.kind == LAST && self.pieces.is_empty() {
                return Ok(Some(decode(&frame.payload)?));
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

    /// Receives a large value. Fails if no further frame of it arrives for a minute.
    pub(crate) async fn receive_steadily<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        loop {
            let received_bytes = self.decoder.pieces.len();
            match timeout(6 * TIMEOUT, self.receive()).await {
                Err(_) if self.decoder.pieces.len() > received_bytes => {}
                result => return result?,
            }
        }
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
        self.send_encoded(&bytes).await
    }

    /// Sends bytes that [`put`] has made.
    pub(crate) async fn send_encoded(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await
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

    /// Sends a last value. It reaches the socket before this returns, if the socket has room.
    pub(crate) fn answer(self, value: &impl Serialize) {
        let (mut outlet, mut drain) = Outlet::new(self.writer.0);
        put(value, &mut outlet.batch);
        outlet.flush();
        tokio::spawn(async move { drain.write().await });
    }
}

/// The address of another port on the same host. An IPv6 zone is kept.
pub(crate) fn with_port(mut address: SocketAddr, port: u16) -> SocketAddr {
    address.set_port(port);
    address
}

/// Gives a received address the IPv6 zone of a local one. A zone has meaning on one host only and
/// is not sent, and all members with link-local addresses share one link.
pub(crate) fn with_zone_of(mut address: SocketAddr, local: SocketAddr) -> SocketAddr {
    if let (SocketAddr::V6(address), SocketAddr::V6(local)) = (&mut address, local) {
        address.set_scope_id(local.scope_id());
    }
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
    /// The [serial number](Link::serial) of the link. `None` for a datagram.
    pub(crate) serial: Option<u64>,
    /// `None` when the link has ended.
    pub(crate) message: Option<LinkMessage>,
}

/// A connection between two nodes, written in batches and never waited for. Dropping it closes it.
pub(crate) struct Link {
    /// Distinguishes this link's events from those of other links to the same peer.
    pub(crate) serial: u64,
    /// `None` once the queue has overflowed.
    outlet: Option<Outlet>,
    tasks: JoinSet<()>,
}

impl Link {
    pub(crate) fn new(
        peer: NodeId,
        connection: Connection,
        events: mpsc::Sender<LinkEvent>,
    ) -> Self {
        static SERIALS: AtomicU64 = AtomicU64::new(0);
        let serial = SERIALS.fetch_add(1, Ordering::Relaxed);
        let event = move |message| LinkEvent { from: peer, serial: Some(serial), message };
        let Connection { mut reader, writer: Writer(writer), .. } = connection;
        let (mut tasks, (outlet, mut drain)) = (JoinSet::new(), Outlet::new(writer));
        tasks.spawn(async move {
            while let Ok(message) = reader.receive().await {
                events.send(event(Some(message))).await.ok();
            }
            events.send(event(None)).await.ok();
        });
        tasks.spawn(async move { while let Ok(Some(_)) = drain.write().await {} });
        Self { serial, outlet: Some(outlet), tasks }
    }

    pub(crate) fn push(&mut self, value: &impl Serialize) {
        if let Some(outlet) = &mut self.outlet {
            put(value, &mut outlet.batch);
        }
    }

    pub(crate) fn flush(&mut self) {
        self.outlet.take_if(|outlet| {
            outlet.flush();
            outlet.queued_bytes() > QUEUE_BYTES
        });
    }

    /// Closes the link, after at most 200 ms for sending the queued data.
    pub(crate) async fn close(mut self) {
        self.flush();
        self.outlet = None;
        timeout(Duration::from_millis(200), self.tasks.join_next()).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_is_sent_without_another_turn_of_the_runtime() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        stream.writable().await.unwrap();
        Connection::new(stream).unwrap().answer(&7_u64);

        // This read blocks the runtime's only thread.
        caller.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert!(caller.peek(&mut [0; 1]).unwrap() > 0);
    }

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
