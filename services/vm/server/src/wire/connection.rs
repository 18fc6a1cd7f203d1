//! Encrypted connections that carry values, and the links that members make of them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_engine::NodeId;
use synod_net::{Framed, accept_limited};
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::tls::{self, Decrypted, Session, Side};
use super::{Decoder, HELLO_BYTES, Hello, LinkMessage, TIMEOUT, VALUE_BYTES, put};
use crate::outlet::Outlet;

/// Maximum size of a link's send queue, above all windows and the log buffer together. A link that
/// exceeds it is closed.
const QUEUE_BYTES: usize = 1 << 30;
const MAX_UNAUTHENTICATED: usize = 64;
/// The part of a large value that is encrypted at once. Heartbeats are sent in between.
const SEND_BYTES: usize = 256 << 10;
/// Maximum capacity of the buffer that a link keeps between flushes.
const KEPT_BYTES: usize = 16 << 10;

pub(crate) struct Reader {
    framed: Framed<Decrypted>,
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

pub(crate) struct Writer {
    socket: OwnedWriteHalf,
    session: Session,
}

impl Writer {
    pub(crate) async fn send(&mut self, value: &impl Serialize) -> io::Result<()> {
        let mut bytes = Vec::new();
        put(value, &mut bytes);
        self.send_encoded(&bytes).await
    }

    /// Sends bytes that [`put`] has made.
    pub(crate) async fn send_encoded(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut records = Vec::new();
        for piece in bytes.chunks(SEND_BYTES) {
            if !records.is_empty() {
                tokio::task::yield_now().await;
                records.clear();
            }
            self.session.seal(piece, &mut records);
            self.socket.write_all(&records).await?;
        }
        Ok(())
    }
}

/// A connection to a process that has proved that it has the guest's key.
pub(crate) struct Connection {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
}

pub(crate) async fn connect(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    timeout(TIMEOUT, TcpStream::connect(address)).await?
}

impl Connection {
    async fn new(stream: TcpStream, key: u128, side: Side) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let (local, peer) = (stream.local_addr()?, stream.peer_addr()?);
        let (reader, mut socket) = stream.into_split();
        let (reader, session) =
            timeout(TIMEOUT, tls::handshake(reader, &mut socket, key, side)).await??;
        let reader = Reader { framed: Framed::new(reader), decoder: Decoder::default() };
        Ok(Self { reader, writer: Writer { socket, session }, local, peer })
    }

    /// Connects to a member, and sends `hello`.
    pub(crate) async fn open(
        address: impl ToSocketAddrs,
        key: u128,
        hello: Hello,
    ) -> io::Result<Self> {
        Self::greet(connect(address).await?, key, hello).await
    }

    /// Like [`open`](Self::open), on a socket that is connected.
    pub(crate) async fn greet(stream: TcpStream, key: u128, hello: Hello) -> io::Result<Self> {
        let mut connection = Self::new(stream, key, Side::Dialing).await?;
        connection.writer.send(&hello).await?;
        Ok(connection)
    }

    /// A secret that only the two ends of this connection have. Each label gives another one.
    pub(crate) fn secret(&self, label: &[u8]) -> [u8; 32] {
        self.writer.session.export(label)
    }

    /// Sends a last value. It reaches the socket before this returns, if the socket has room.
    pub(crate) fn answer(self, value: &impl Serialize) {
        let (mut outlet, mut drain) = Outlet::new(self.writer.socket);
        let mut bytes = Vec::new();
        put(value, &mut bytes);
        self.writer.session.seal(&bytes, &mut outlet.batch);
        outlet.flush();
        tokio::spawn(async move { drain.write().await });
    }
}

/// Accepts connections and forwards those whose peer has the key.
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
            let mut connection = Connection::new(stream, key, Side::Accepting).await.ok()?;
            drop(permit);
            let hello =
                timeout(TIMEOUT, connection.reader.at_most(HELLO_BYTES)).await.ok()?.ok()?;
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
    session: Session,
    /// The values since the last flush, which encrypts them together.
    plain: Vec<u8>,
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
        let Connection { mut reader, writer: Writer { socket, session }, .. } = connection;
        let (mut tasks, (outlet, mut drain)) = (JoinSet::new(), Outlet::new(socket));
        tasks.spawn(async move {
            while let Ok(message) = reader.receive().await {
                events.send(event(Some(message))).await.ok();
            }
            events.send(event(None)).await.ok();
        });
        tasks.spawn(async move { while let Ok(Some(_)) = drain.write().await {} });
        Self { serial, outlet: Some(outlet), session, plain: Vec::new(), tasks }
    }

    pub(crate) fn push(&mut self, value: &impl Serialize) {
        if self.outlet.is_some() {
            put(value, &mut self.plain);
        }
    }

    pub(crate) fn flush(&mut self) {
        self.outlet.take_if(|outlet| {
            self.session.seal(&self.plain, &mut outlet.batch);
            self.plain.clear();
            self.plain.shrink_to(KEPT_BYTES);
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
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::control::Command;

    const KEY: u128 = 0x0123_4567_89ab_cdef_0f1e_2d3c_4b5a_6978;

    async fn member() -> (SocketAddr, mpsc::Receiver<(Hello, Connection)>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, (sender, admitted)) = (listener.local_addr().unwrap(), mpsc::channel(1));
        tokio::spawn(admit(listener, KEY, sender));
        (address, admitted)
    }

    #[tokio::test]
    async fn an_answer_is_sent_without_another_turn_of_the_runtime() {
        let (address, mut admitted) = member().await;
        let stream = std::net::TcpStream::connect(address).unwrap();
        let caller = stream.try_clone().unwrap();
        stream.set_nonblocking(true).unwrap();
        let stream = TcpStream::from_std(stream).unwrap();
        let _connection = Connection::greet(stream, KEY, Hello::Join).await.unwrap();
        admitted.recv().await.unwrap().1.answer(&7_u64);

        // This read blocks the runtime's only thread.
        caller.set_nonblocking(false).unwrap();
        caller.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert!(caller.peek(&mut [0; 1]).unwrap() > 0);
    }

    #[tokio::test]
    async fn only_a_peer_with_the_key_is_admitted() {
        let (address, mut admitted) = member().await;
        let unknown = Connection::open(address, KEY + 1, Hello::Command(Command::Stop)).await;
        assert!(unknown.err().unwrap().to_string().contains("has another key"));

        // An earlier release sends the key and its request in the clear.
        let (mut older, mut bytes) = (connect(address).await.unwrap(), Vec::new());
        put(&(KEY, Hello::Command(Command::Stop)), &mut bytes);
        older.write_all(&bytes).await.unwrap();
        older.read_to_end(&mut bytes).await.ok();

        Connection::open(address, KEY, Hello::Command(Command::Report)).await.unwrap();
        assert!(matches!(admitted.recv().await, Some((Hello::Command(Command::Report), _))));
    }

    #[tokio::test]
    async fn a_peer_that_closes_the_handshake_is_reported_as_an_older_version() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let older =
            async { listener.accept().await.unwrap().0.read(&mut [0; 4096]).await.unwrap() };
        let (opened, _) = tokio::join!(Connection::open(address, KEY, Hello::Join), older);
        assert!(opened.err().unwrap().to_string().contains("may be an older synod"));
    }

    #[tokio::test]
    async fn neither_the_key_nor_a_value_is_on_the_wire_and_a_changed_byte_is_noticed() {
        const VALUE: &str = "what a client has sent to the guest";
        let (address, mut admitted) = member().await;
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = connect(proxy.local_addr().unwrap()).await.unwrap();
        let (mut from_caller, mut to_caller) = proxy.accept().await.unwrap().0.into_split();
        let (mut from_member, mut to_member) = connect(address).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_member, &mut to_caller).await });

        let (mut seen, mut piece) = (Vec::new(), [0; 4096]);
        let forwarded = async {
            loop {
                let size = from_caller.read(&mut piece).await.unwrap();
                seen.extend_from_slice(&piece[..size]);
                to_member.write_all(&piece[..size]).await.unwrap();
            }
        };
        let exchanged = async {
            let mut caller = Connection::greet(near, KEY, Hello::Join).await.unwrap();
            caller.writer.send(&VALUE).await.unwrap();
            let (_, mut member) = admitted.recv().await.unwrap();
            assert_eq!(member.reader.receive::<String>().await.unwrap(), VALUE);
            (caller, member)
        };
        let (mut caller, mut member) =
            tokio::select! { ends = exchanged => ends, never = forwarded => never };
        let encoded_key = synod_codec::to_vec(&KEY);
        for secret in [VALUE.as_bytes(), &encoded_key, &KEY.to_le_bytes(), &KEY.to_be_bytes()] {
            assert!(!seen.windows(secret.len()).any(|bytes| bytes == secret));
        }

        caller.writer.send(&VALUE).await.unwrap();
        let size = from_caller.read(&mut piece).await.unwrap();
        piece[size / 2] ^= 1;
        to_member.write_all(&piece[..size]).await.unwrap();
        assert!(
            member.reader.receive::<String>().await.unwrap_err().to_string().contains("decrypt")
        );
    }
}
