//! The protocol between clients and nodes.
//!
//! A connection begins as an HTTP request for [`ROUTE`] that asks for an upgrade to [`PROTOCOL`], so the
//! file system needs no port of its own. The node then sends [`Hello`], and answers one [`Request`] at a
//! time. A message is its length, its checksum and its encoding; bulk bytes follow it as they are.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, BufMut, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::{check_density, decode, encode, hash};
use synod_engine::{FoundingId, NodeId};
use synod_fs_namespace::chunks::{Fault, Handle, Lease, Mutation, Stamp, Write};
use synod_fs_namespace::inode::SessionId;
use synod_fs_namespace::{Command, Path, Query};
use synod_net::http::{self, StatusCode, Timeouts};
use synod_net::{Framed, Outcome};
use synod_tls::{Connector, Relation, Source, Stream};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

/// The HTTP path at which a node accepts connections.
pub const ROUTE: &str = "/fs/connect";
/// The protocol's name and version.
pub const PROTOCOL: &str = "synod-fs/1";
/// The header by which a node announces that it reads [`Request::InSession`]. Nodes of 0.1.6 do not.
pub const SESSIONS_HEADER: &str = "synod-fs-sessions";
/// Idle time after which a node closes a connection.
pub const IDLE: Duration = Duration::from_secs(30);
/// Timeout for a chunk server to serve a read or receive a push. Callers further up a chain allow
/// more, so that the failing server is the one blamed.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// Enough for a full page of the longest paths.
const MAX_MESSAGE_BYTES: usize = 8 << 20;
/// Maximum bytes of a user's request outside its names and contents.
const MAX_DENSE_BYTES: usize = 256 << 10;
/// The higher limit for [`Command::Inode`], whose only list has the ids of a mount's open files.
const MAX_DENSE_INODE_BYTES: usize = 1 << 20;
const HEAD_BYTES: usize = 12;
pub(crate) const OTHER_FOUNDING: &str = "it belongs to another founding of the cluster";
const DAMAGED: &str = "bytes were damaged on their way";
/// Replaces the length of a reply to signal a denial. A message follows that names the missing
/// permission.
const DENIAL: u32 = u32::MAX;

/// A node's greeting on a new connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The id of the node's cluster.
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
    /// `Result<DiskSpace, Fault>`.
    DiskSpace,
    /// `Result<Verdict, Declined>`. A storage node sends this to a member.
    Authorize(Box<Inquiry>),
    /// No reply. The command that follows on this connection belongs to this session.
    InSession(SessionId),
}

/// A storage node's question whether one of its callers may do something.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inquiry {
    /// The caller.
    pub caller: Presented,
    /// The number of certificates in the storage node's revocation lists.
    pub revoked: u64,
    /// The caller's request.
    pub action: Action,
}

/// The facts by which a caller is identified.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Presented {
    /// The caller's IP address. That of [an anonymous caller](Self::anonymous) decides on its rights.
    pub address: IpAddr,
    /// Whether the connection uses TLS.
    pub is_secure: bool,
    /// The name in the caller's verified certificate.
    pub certificate_name: Option<String>,
    /// The value of the header `Authorization`.
    pub authorization: Option<Vec<u8>>,
}

impl Presented {
    /// A caller without a login, which has this `relation` to the process that asks.
    ///
    /// A member cannot know the users of another machine. The address is therefore that of loopback
    /// if the asking process vouches for the caller, and unspecified for its other local callers.
    #[must_use]
    pub fn anonymous(source: Source, relation: Relation) -> Self {
        let address = match (relation, source) {
            (Relation::Owner | Relation::Member, _) => Ipv4Addr::LOCALHOST.into(),
            (Relation::Stranger, Source::Host(ip)) => ip,
            (Relation::Stranger, _) => Ipv4Addr::UNSPECIFIED.into(),
        };
        Self { address, is_secure: false, certificate_name: None, authorization: None }
    }
}

/// Leaves out the password or token.
impl fmt::Debug for Presented {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Presented").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The subject of an [`Inquiry`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action {
    /// Opening a connection.
    Connect,
    /// Reading `/metrics`.
    ReadMetrics,
    /// Sending this encoded [`Request`], about the file at this path.
    Send(Option<Path>, Vec<u8>),
}

/// The result of a permission check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Verdict {
    /// The caller may do this.
    Allowed,
    /// The caller may do this, and may read and write all files.
    Unrestricted,
    /// The caller lacks a permission, which the message names.
    Denied(String),
    /// The chunk or the lease is not, or no longer, one of that file. An honest client asks the
    /// master again.
    Outdated,
}

/// The disk that holds a chunk server's directory.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The size of the disk's file system.
    pub size_bytes: u64,
    /// The room for further chunks: the free space beyond the node's reserve.
    pub available_bytes: u64,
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
    /// The id of the buffer in which the server keeps the bytes.
    pub buffer: u64,
    /// The length in bytes.
    pub length: u32,
    /// The checksum of the bytes.
    pub checksum: u64,
    /// The rest of the chain.
    pub onward: Vec<NodeId>,
}

impl Push {
    /// The sender's timeout for each step.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        TIMEOUT + Duration::from_secs(self.onward.len() as u64)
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

/// Either end of a connection. After an error, or a cancelled call, drop it.
pub struct Connection {
    framed: Framed<Stream>,
    /// Whether the other end has sent [`SESSIONS_HEADER`].
    knows_sessions: bool,
}

impl From<Framed<Stream>> for Connection {
    fn from(upgraded: Framed<Stream>) -> Self {
        Self { framed: upgraded, knows_sessions: false }
    }
}

impl Connection {
    /// Takes over a stream that has been upgraded.
    #[must_use]
    pub fn new(stream: Stream) -> Self {
        Framed::new(stream).into()
    }

    pub(crate) async fn open(
        client: &http::Client,
        address: &str,
    ) -> io::Result<(Self, Hello, Option<FoundingId>)> {
        let request = http::Request::get(ROUTE).upgrade(PROTOCOL);
        let response = client.send(address, &request).await.map_err(without_address)?;
        let founding = http::founding::read(response.headers()).map(FoundingId);
        let content_type = response.headers().get(http::header::CONTENT_TYPE);
        let is_json = content_type.is_some_and(|value| value == "application/json");
        let why = match response.status() {
            StatusCode::SWITCHING_PROTOCOLS
            | StatusCode::BAD_REQUEST
            | StatusCode::UNAUTHORIZED
            | StatusCode::FORBIDDEN => {
                let knows_sessions = response.headers().contains_key(SESSIONS_HEADER);
                let framed = response.upgrade().await.map_err(without_address)?;
                let mut connection = Self { framed, knows_sessions };
                return connection.receive().await.map(|hello| (connection, hello, founding));
            }
            StatusCode::NOT_FOUND => "it hosts no file system; `synod up fs` starts one",
            StatusCode::UPGRADE_REQUIRED => "it speaks another version of the protocol",
            StatusCode::SERVICE_UNAVAILABLE if founding.is_some() => OTHER_FOUNDING,
            // A node gives its reason as JSON, for example that it belongs to another cluster.
            StatusCode::SERVICE_UNAVAILABLE if is_json => {
                return Err(io::Error::other(response.into_error().await.reason));
            }
            StatusCode::SERVICE_UNAVAILABLE => {
                "all its connections are taken, or it has just started"
            }
            _ => "it does not answer like the HTTP port of a node",
        };
        Err(io::Error::other(why))
    }

    /// Whether the peer has neither closed the connection nor sent unexpected data, as far as is
    /// known.
    pub(crate) fn is_usable(&mut self) -> bool {
        self.framed.is_idle()
    }

    /// The IP address of this end, and whether the other end has the same.
    pub fn local_ip(&self) -> io::Result<(IpAddr, bool)> {
        let socket = self.framed.stream().socket();
        let local = socket.local_addr()?.ip();
        Ok((local, socket.peer_addr()?.ip() == local))
    }

    /// Replies to any request with a denial, because the caller lacks a permission.
    pub async fn deny(&mut self, why: &str) -> io::Result<()> {
        self.send_bytes(&DENIAL.to_le_bytes()).await?;
        self.send(&why).await
    }

    /// Sends a request and receives its reply.
    pub async fn call<T: DeserializeOwned>(&mut self, request: &Request) -> io::Result<T> {
        self.send(request).await?;
        self.receive().await
    }

    /// Like `call`, for a command of this `session`. A cluster with an older node fences no session.
    pub(crate) async fn call_in<T: DeserializeOwned>(
        &mut self,
        session: Option<SessionId>,
        request: &Request,
    ) -> io::Result<T> {
        let Some(session) = session.filter(|_| self.knows_sessions) else {
            return self.call(request).await;
        };
        let frames = [&Request::InSession(session), request].map(Self::frame);
        self.send_bytes(&frames.concat()).await?;
        self.receive().await
    }

    /// Sends a message.
    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.send_bytes(&Self::frame(message)).await
    }

    /// The bytes that [`send`](Self::send) sends, for a server that counts them.
    pub fn frame(message: &impl Serialize) -> Vec<u8> {
        let mut bytes = vec![0; HEAD_BYTES];
        encode(message, &mut bytes);
        let (mut head, body) = bytes.split_at_mut(HEAD_BYTES);
        head.put_u32_le(body.len() as u32);
        head.put_u64_le(hash(body));
        bytes
    }

    /// Receives a message.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let (is_denial, body) = self.framed.receive(parse).await?;
        if is_denial {
            let why: String = decode(&body).map_err(io::Error::other)?;
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        decode(&body).map_err(io::Error::other)
    }

    /// Waits for the start of the next message, and returns an upper bound on its size.
    pub async fn next_bytes(&mut self) -> io::Result<usize> {
        let peek = |buffer: &mut BytesMut| io::Result::Ok(buffer.first_chunk::<4>().copied());
        let length = u32::from_le_bytes(self.framed.receive(peek).await?);
        Ok(MAX_MESSAGE_BYTES.min(length as usize))
    }

    /// Receives a request, unless it would take much more memory than any request of a user.
    pub async fn receive_from_user(&mut self) -> io::Result<Request> {
        let (_, body) = self.framed.receive(parse).await?;
        // These are the variant indexes of `Request::Command` and `Command::Inode`.
        let max_bytes =
            if body.starts_with(&[0, 5]) { MAX_DENSE_INODE_BYTES } else { MAX_DENSE_BYTES };
        check_density::<Request>(&body, max_bytes).map_err(io::Error::other)?;
        decode(&body).map_err(io::Error::other)
    }

    /// Sends bulk bytes.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.framed.send(bytes).await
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
            return Err(io::Error::other(DAMAGED));
        }
        Ok(bytes)
    }

    /// Appends the next bytes that arrive to `bytes`, up to a total of `length`.
    async fn receive_some(&mut self, bytes: &mut Vec<u8>, length: usize) -> io::Result<()> {
        let missing = length - bytes.len();
        self.framed.receive_raw(bytes, missing).await
    }

    /// Receives the next bytes that arrive into the front of `room`, and returns their number.
    pub async fn receive_into(&mut self, room: &mut [u8]) -> io::Result<usize> {
        // The first bytes may have arrived with the message before them.
        let take_buffered = |buffer: &mut BytesMut| {
            let count = buffer.len().min(room.len());
            buffer.copy_to_slice(&mut room[..count]);
            io::Result::Ok(Some(count))
        };
        let mut count = self.framed.receive(take_buffered).await?;
        if count == 0 {
            count = self.framed.stream_mut().read(room).await?;
        }
        if count == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(count) }
    }
}

/// Returns the greeting of the node at `address`, the local IP address that reaches it, and the
/// node's founding. The caller applies a timeout.
pub async fn greet(address: &str) -> io::Result<(Hello, IpAddr, Option<FoundingId>)> {
    let client =
        http::Client::new(Connector::current(), Timeouts::new(Duration::MAX, Duration::MAX));
    let (connection, hello, founding) = Connection::open(&client, address).await?;
    Ok((hello, connection.local_ip()?.0, founding))
}

/// Takes one message from the front of `buffer`. Returns whether it is a denial, and its encoding.
fn parse(buffer: &mut BytesMut) -> Result<Option<(bool, BytesMut)>, &'static str> {
    let denial = buffer.strip_prefix(&DENIAL.to_le_bytes());
    let Some((mut head, rest)) = denial.unwrap_or(buffer).split_at_checked(HEAD_BYTES) else {
        return Ok(None);
    };
    let (length, checksum) = (head.get_u32_le() as usize, head.get_u64_le());
    if length > MAX_MESSAGE_BYTES {
        return Err("a message is too long");
    }
    let Some(body) = rest.get(..length) else { return Ok(None) };
    if hash(body) != checksum {
        return Err(DAMAGED);
    }
    let (is_denial, start) = (denial.is_some(), buffer.len() - rest.len());
    buffer.advance(start);
    let body = buffer.split_to(length);
    if length > 64 << 10 {
        // An idle connection must not keep the allocation of its largest message.
        *buffer = BytesMut::from(&buffer[..]);
    }
    Ok(Some((is_denial, body)))
}

/// Converts the failure to open a connection. Callers add the address themselves.
fn without_address(error: synod_net::Error) -> io::Error {
    match error.outcome {
        Outcome::Denied | Outcome::Refused => {
            io::Error::new(io::ErrorKind::PermissionDenied, error.reason)
        }
        Outcome::NotSent | Outcome::Unavailable | Outcome::Unknown => {
            io::Error::other(error.reason)
        }
    }
}

/// Runs `work` with a timeout.
pub async fn within<T>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(limit, work).await?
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
