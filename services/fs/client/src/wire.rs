//! The protocol between clients and nodes.
//!
//! A connection begins as an HTTP request for [`ROUTE`] that asks for an upgrade to [`PROTOCOL`], so the
//! file system needs no port of its own. Request and response carry a [`HELLO`]. The node then sends
//! [`Welcome`], and answers one [`Request`] at a time. A message is its length, its checksum and its
//! encoding; bulk bytes follow it as they are.
//!
//! Only the welcome is [named](synod_net::named). Requests and replies are on the path of every read and write, so they
//! are compact, and a change of them needs a new version.

pub(crate) mod connection;
mod release_0_1_6;

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::time::Duration;
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use synod_codec::to_vec;
use synod_engine::NodeId;
use synod_fs_namespace::chunks::{Fault, Handle, Lease, Mutation, Stamp, Write};
use synod_fs_namespace::inode::SessionId;
use synod_fs_namespace::{Command, Path, Query};
use synod_net::hello::{Hello, Version};
use synod_tls::{Relation, Source};
use tokio::time::timeout;

pub use self::connection::{Connection, greet};

/// The HTTP path at which a node accepts connections.
pub const ROUTE: &str = "/fs/connect";
/// The name of the upgraded protocol. Its version is in the hello.
pub const PROTOCOL: &str = "synod-fs/1";
/// Version 1 has added [`Request::InSession`] and [`Declined::Denied`].
pub const HELLO: Hello = Hello { oldest: release_0_1_6::VERSION, newest: Version(1) };
/// Idle time after which a node closes a connection.
pub const IDLE: Duration = Duration::from_secs(30);
/// Timeout for a chunk server to serve a read or receive a push. Callers further up a chain allow
/// more, so that the failing server is the one blamed.
pub const TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const OTHER_FOUNDING: &str = "it belongs to another founding of the cluster";

/// A node's first message on a new connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Welcome {
    pub cluster: u64,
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

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Authorization {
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
        Self::Within(path.clone(), to_vec(&self))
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
    pub fn timeout(&self) -> Duration {
        TIMEOUT + Duration::from_secs(self.onward.len() as u64)
    }
}

/// The reason why a node returns no answer from the master.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Declined {
    /// The node is not the leader. The node at this address may be.
    NotLeader(Option<String>),
    /// The request was refused for this reason, and may succeed later. Nothing was changed.
    Refused(String),
    /// The command may or may not take effect.
    Unknown,
    /// The request was refused for this reason, and the client must not repeat it. Nothing was changed.
    Denied(String),
}

pub async fn within<T>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(limit, work).await?
}

/// Converts a disk or connection error into a fault to report to peers.
#[expect(clippy::needless_pass_by_value, reason = "it is made for map_err")]
pub fn fault(error: io::Error) -> Fault {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Fault::Full,
        _ => Fault::Io(error.to_string()),
    }
}
