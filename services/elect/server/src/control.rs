//! Talks to a running node through the Unix socket in its directory: its status, handovers and
//! replacements.
//!
//! A connection carries one request and one answer, each a line of JSON.

mod operations;
mod server;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_net::control::{Channel, Encoding, Protocol};
use tokio::net::UnixStream;
use tokio::time::timeout;

pub(crate) use server::{NodeView, Server};

const SOCKET: &str = "control.sock";

/// Time within which a node answers a request for its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

const PROTOCOL: Protocol =
    Protocol { encoding: Encoding::JsonLines, max_bytes: 1 << 20, timeout: STATUS_TIMEOUT };

/// The state of a node, and its view of the group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    pub node: u64,
    pub algorithm: String,
    /// The leader's id, if the node knows one.
    pub leader: Option<u64>,
    pub epoch: Option<u64>,
    /// Whether this node runs the command or holds the address, also while it stops them.
    pub active: bool,
    /// Whether this node is stopping the command.
    pub stopping: bool,
    /// The first floating address, if the node has one configured.
    pub address: Option<String>,
    /// All floating addresses.
    pub addresses: Vec<String>,
    /// The reason why the node is sick.
    pub problem: Option<String>,
    /// The incarnation to pass to [`replace`], while the node waits to be admitted.
    pub awaits_admission: Option<String>,
    /// All nodes, including this one.
    pub members: Vec<MemberStatus>,
    /// The longest time that the node works on a handover or a replacement.
    request_timeout_ms: u64,
}

/// A member of the group. Without a replicated log, a node knows only its own health.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    pub node: u64,
    /// The address at which its peers reach it.
    pub address: String,
    /// Whether the asked node has a connection to it.
    pub connected: Option<bool>,
    /// Whether it counts in majorities. False while it is being replaced.
    pub votes: Option<bool>,
    /// `healthy`, `recovering` after a failure of its command, or `sick`.
    pub health: Option<String>,
    pub priority: Option<u8>,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ControlError {
    /// No node answers on the directory's socket.
    #[error("{0}; nothing was changed")]
    Unreachable(String),
    /// The request can never succeed in this group.
    #[error("{0}; nothing was changed")]
    Invalid(String),
    /// The request cannot succeed now.
    #[error("{0}; nothing was changed")]
    Refused(String),
    /// The request has not completed, but may still take effect.
    #[error("{0}")]
    Unknown(String),
}

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    Status,
    Handover { to: Option<u64> },
    Replace { node: u64, address: String, incarnation: u64 },
}

/// Asks the node that runs on `dir` for its status.
///
/// # Errors
/// [`ControlError::Unreachable`].
pub async fn status(dir: &Path) -> Result<Status, ControlError> {
    match ask(dir, &Request::Status, STATUS_TIMEOUT).await {
        Err(ControlError::Unknown(why)) => Err(ControlError::Unreachable(why)),
        answer => answer,
    }
}

/// Makes the leader stop its work and hand over to the node `to`, or to the best one. Any node of
/// the group accepts this request. Returns the status once that node leads.
///
/// # Errors
/// [`ControlError`].
pub async fn handover(dir: &Path, to: Option<u64>) -> Result<Status, ControlError> {
    operate(dir, &Request::Handover { to }).await
}

/// Replaces the member `node` by the node that waits at `address` with a new directory of this
/// `incarnation`. Any other node of the group accepts this request. Returns the status once the new
/// node votes.
///
/// # Errors
/// [`ControlError`].
pub async fn replace(
    dir: &Path,
    node: u64,
    address: &str,
    incarnation: u64,
) -> Result<Status, ControlError> {
    operate(dir, &Request::Replace { node, address: address.to_owned(), incarnation }).await
}

async fn operate(dir: &Path, request: &Request) -> Result<Status, ControlError> {
    let limit = Duration::from_millis(status(dir).await?.request_timeout_ms);
    ask(dir, request, limit + STATUS_TIMEOUT).await
}

async fn ask(dir: &Path, request: &Request, limit: Duration) -> Result<Status, ControlError> {
    let connected = async { UnixStream::connect(&SocketPath::of(dir)?.path).await };
    let stream = connected.await.map_err(|error| {
        ControlError::Unreachable(format!("no node answers in {}: {error}", dir.display()))
    })?;
    let mut channel = Channel::new(stream, PROTOCOL);
    let exchange = async {
        channel.send(request).await?;
        channel.receive().await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("it has stopped; see its log"),
            _ => error,
        })
    };
    let answer = timeout(limit, exchange).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
    answer.map_err(|error| {
        ControlError::Unknown(format!("the node in {} did not answer: {error}", dir.display()))
    })?
}

/// A path to the socket of a directory.
struct SocketPath {
    path: PathBuf,
    _dir: File,
}

impl SocketPath {
    fn of(dir: &Path) -> io::Result<Self> {
        // The path of a socket has at most 107 bytes. On Linux, the open directory has a short name.
        let file = File::open(dir)?;
        let short = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let dir = if cfg!(target_os = "linux") && short.exists() { &short } else { dir };
        Ok(Self { path: dir.join(SOCKET), _dir: file })
    }
}
