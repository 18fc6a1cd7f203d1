//! The protocol between clients and nodes.
//!
//! A connection begins as an HTTP request for [`ROUTE`] that asks for an upgrade to [`PROTOCOL`], so the
//! file system needs no port of its own. The node then says [`Hello`], and answers one [`Request`] at a
//! time. A message is its length, its checksum and its encoding; bulk bytes follow it as they are.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::BufMut;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_chunks::{Fault, Handle, Lease, Mutation, Stamp, Write};
use synod_codec::{decode, encode, hash};
use synod_engine::NodeId;
use synod_namespace::{Command, Path, Query};
use synod_tls::{Connector, Stream};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

/// The HTTP path at which a node accepts connections.
pub const ROUTE: &str = "/fs/connect";
/// The protocol's name and version.
pub const PROTOCOL: &str = "synod-fs/1";
/// Idle time after which a node closes a connection.
pub const IDLE: Duration = Duration::from_secs(30);
/// Timeout for a chunk server to serve a read or receive a push. Callers further up a chain allow
/// more, so that the failing server is the one blamed.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// Enough for a full page of the longest paths.
const MAX_MESSAGE_BYTES: usize = 8 << 20;
const HEAD_BYTES: usize = 12;
/// Replaces the length of a reply to signal a denial. A message follows that names the missing
/// permission.
const DENIAL: u32 = u32::MAX;

/// A node's greeting on a new connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The id of its cluster.
    pub cluster: u64,
    /// The node's id.
    pub node: NodeId,
    /// The address of the leader, if that is another node and known.
    pub leader: Option<String>,
}

/// A request to a node. Each variant documents the type of its reply.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// `Result<Response, Declined>`.
    Command(Command),
    /// `Result<Result<Answer, Error>, Declined>`, which is linearizable.
    Query(Query),
    /// `Result<(Result<Answer, Error>, Option<Duration>), Declined>`: from the node's own state, with the
    /// time since that was last known to be current.
    StaleQuery(Query),
    /// `Result<(), WriteError>` twice: when the chain has room for the bytes, and when it has them.
    Push(Push),
    /// `Result<u32, WriteError>`: the offset in the chunk.
    Write(Lease, Write),
    /// `Result<(), Fault>`.
    Prepare(Mutation),
    /// `Result<u64, Fault>`: the checksum of the bytes, which follow.
    Read(Handle, Stamp, Range<u32>),
    /// An encoded request about a file or its chunks, with the path of that file, to which the caller has a right.
    Within(Path, Vec<u8>),
}

impl Request {
    /// Wraps the request with the file's `path`, if given, for the permission check.
    pub(crate) fn within(self, path: Option<&Path>) -> Self {
        let Some(path) = path else { return self };
        let mut encoded = Vec::new();
        encode(&self, &mut encoded);
        Self::Within(path.clone(), encoded)
    }
}

/// Announces bytes that a server keeps for a mutation, and forwards while it receives them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Push {
    /// The name under which they are kept.
    pub buffer: u64,
    /// The length in bytes.
    pub length: u32,
    /// Their checksum.
    pub checksum: u64,
    /// The rest of the chain.
    pub onward: Vec<NodeId>,
}

impl Push {
    /// The sender's timeout for each step.
    #[must_use]
    pub fn patience(&self) -> Duration {
        PATIENCE + Duration::from_secs(self.onward.len() as u64)
    }
}

/// The reason why a node returns no answer from the master.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Declined {
    /// The node is not the leader. The node at this address may be.
    NotLeader(Option<String>),
    /// The request was refused for this reason. Nothing was changed.
    Refused(String),
    /// The command may or may not take effect.
    Unknown,
}

/// Either end of a connection. After an error, or a call that was given up, drop it.
pub struct Connection(BufReader<Stream>);

impl Connection {
    /// Takes over a stream that has been upgraded.
    #[must_use]
    pub fn new(stream: Stream) -> Self {
        Self(BufReader::new(stream))
    }

    pub(crate) async fn open(connector: &Connector, address: &str) -> io::Result<(Self, Hello)> {
        let stream = connector.connect(address).await?;
        let host = stream.socket().peer_addr()?;
        let credential =
            connector.credential().map(|it| format!("authorization: {}\r\n", it.to_header()));
        let credential = credential.unwrap_or_default();
        let mut connection = Self::new(stream);
        let request = format!(
            "GET {ROUTE} HTTP/1.1\r\nhost: {host}\r\n{credential}connection: upgrade\r\nupgrade: {PROTOCOL}\r\n\r\n"
        );
        connection.send_bytes(request.as_bytes()).await?;
        let (mut head, mut bounded) = (Vec::new(), (&mut connection.0).take(4_096));
        while !head.ends_with(b"\r\n\r\n") && bounded.read_until(b'\n', &mut head).await? > 0 {}
        let why = match head.strip_prefix(b"HTTP/1.1 ").and_then(|rest| rest.first_chunk()) {
            Some(b"101") => return connection.receive().await.map(|hello| (connection, hello)),
            Some(b"400" | b"401" | b"403") => return Err(connection.refusal().await),
            Some(b"404") => "it hosts no file system; `synod up fs` starts one",
            Some(b"426") => "it speaks another version of the protocol",
            Some(b"503") => "all its connections are taken, or it has just started",
            Some(_) | None => "it does not answer like the HTTP port of a node",
        };
        Err(io::Error::other(why))
    }

    /// Whether the peer has neither closed the connection nor sent unexpected data, as far as is
    /// known.
    pub(crate) fn is_usable(&mut self) -> bool {
        pin!(self.0.fill_buf()).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// Reads the node's reason for denying access, which is one line of JSON.
    async fn refusal(&mut self) -> io::Error {
        let mut line = String::new();
        // If the read fails, a generic reason is used.
        (&mut self.0).take(4_096).read_line(&mut line).await.ok();
        let why =
            line.trim_end().strip_prefix("{\"error\":\"").and_then(|it| it.strip_suffix("\"}"));
        let why = why.unwrap_or("it refuses the request").trim_end_matches("; nothing was changed");
        io::Error::new(io::ErrorKind::PermissionDenied, why.replace("\\\"", "\""))
    }

    /// Replies to any request that the caller lacks a right.
    pub async fn deny(&mut self, why: &str) -> io::Result<()> {
        self.send_bytes(&DENIAL.to_le_bytes()).await?;
        self.send(&why).await
    }

    /// Sends a request and receives its reply.
    pub async fn call<T: DeserializeOwned>(&mut self, request: &Request) -> io::Result<T> {
        self.send(request).await?;
        self.receive().await
    }

    /// Sends a message.
    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut bytes = vec![0; HEAD_BYTES];
        encode(message, &mut bytes);
        let (mut head, body) = bytes.split_at_mut(HEAD_BYTES);
        head.put_u32_le(body.len() as u32);
        head.put_u64_le(hash(body));
        self.send_bytes(&bytes).await
    }

    /// Receives a message.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        match self.0.read_u32_le().await? {
            DENIAL => {
                let length = self.0.read_u32_le().await?;
                let why: String = self.message(length).await?;
                Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
            }
            length => self.message(length).await,
        }
    }

    async fn message<T: DeserializeOwned>(&mut self, length: u32) -> io::Result<T> {
        let (length, checksum) = (length as usize, self.0.read_u64_le().await?);
        if length > MAX_MESSAGE_BYTES {
            return Err(io::Error::other("a message is too long"));
        }
        // Memory is taken as bytes arrive, not as they are announced.
        let bytes =
            self.receive_bytes(Vec::with_capacity(length.min(4_096)), length, checksum).await?;
        decode(&bytes).map_err(io::Error::other)
    }

    /// Sends bulk bytes.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await?;
        self.0.flush().await
    }

    /// Fills `bytes` up to `length`, and checks them.
    pub async fn receive_bytes(
        &mut self,
        mut bytes: Vec<u8>,
        length: usize,
        checksum: u64,
    ) -> io::Result<Vec<u8>> {
        while bytes.len() < length {
            self.receive_some(&mut bytes, length).await?;
        }
        if hash(&bytes) != checksum {
            return Err(io::Error::other("bytes were damaged on their way"));
        }
        Ok(bytes)
    }

    /// Adds what arrives next to `bytes`, until they have `length` at most.
    pub async fn receive_some(&mut self, bytes: &mut Vec<u8>, length: usize) -> io::Result<()> {
        let missing = length - bytes.len();
        match self.0.read_buf(&mut bytes.limit(missing)).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

/// Runs `work` with the timeout `patience`.
pub async fn within<T>(
    patience: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(patience, work).await?
}

/// Converts a disk or connection error into a fault to report to peers.
#[must_use]
#[expect(clippy::needless_pass_by_value, reason = "it is made for map_err")]
pub fn fault(error: io::Error) -> Fault {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Fault::Full,
        _ => Fault::Io(error.to_string()),
    }
}

/// A random number, for sessions, buffers and nonces.
#[must_use]
pub fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}
