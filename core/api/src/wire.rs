//! The client's protocol between a client and a server, over one connection.
//!
//! Each message is a [frame]. The client sends [`Hello`]. The server answers with [`Welcome`], or
//! sends [`Goodbye`] and closes. The client may then pipeline [`Request`]s. Each gets one [`Reply`]
//! with its id, in any order. A [`Watch`] instead receives a stream of [`WatchMessage`] messages until it
//! ends. A server that cannot continue sends [`Goodbye`] and closes.
//!
//! [`Hello`] and [`Goodbye`] have the same layout in every version, so that incompatible peers can
//! report why they disconnect.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::{Buf, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame, FrameError};
use synod_codec::{Malformed, check_density, decode, encode};
use synod_consensus::{Change, Contact, Refusal, Status};
use synod_engine::{ClusterId, NodeId};

use crate::message::{Answer, Query, Response, Revision};
use crate::mvcc;

pub mod admin;
mod command;
pub mod founding;
mod kind;
mod request;
mod watch;

pub use command::{
    decode_cluster_command, encode_cluster_command, encode_write, is_compaction, is_for_hosts,
    is_mvcc_write, is_write_of_one_key, op_of_write,
};
pub use request::{
    write_command, write_operation, write_query, write_read, write_services, write_stale,
    write_status,
};
pub use watch::{
    Ended, Filter, Watch, WatchMessage, write_cancel, write_events, write_progress, write_watch,
    write_watch_message,
};

/// The version of the protocol. Client and server must have the same.
pub const PROTOCOL: u16 = 6;

/// Largest message that a client reads, in bytes: beyond every bound of the store.
pub const MAX_REPLY_BYTES: usize = 8 << 20;

/// Maximum bytes of encoded events in one message. A larger revision is reported as compacted.
pub const MAX_EVENTS_BYTES: usize = 7 << 20;

/// The client's first message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The version that the client speaks.
    pub protocol: u16,
    /// The expected cluster; `None` accepts any.
    pub cluster: Option<ClusterId>,
}

/// The server's first message to a client that it serves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The version that both speak: the client's.
    pub protocol: u16,
    /// The server's cluster.
    pub cluster: ClusterId,
    /// The server's node id.
    pub node: NodeId,
    /// The leader, if the server knows one.
    pub leader: Option<Leader>,
    /// The limits of this connection.
    pub limits: Limits,
}

/// The leader's id and address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Leader {
    /// The leader's node id.
    pub node: NodeId,
    /// The leader's address for clients, as `host:port`. `None` if the server does not know it.
    pub address: Option<String>,
}

/// A server's limits for one connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// Largest request in bytes; a larger one ends the connection.
    pub max_request_bytes: u64,
    /// Maximum requests in flight. Beyond this, the server stops reading.
    pub max_in_flight: u32,
}

/// The reason why the server closes the connection. Unanswered requests may or may not take effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Goodbye {
    /// The server does not support the client's version.
    Protocol {
        /// The version that the server speaks.
        speaks: u16,
    },
    /// The server belongs to a different cluster than the client expected.
    OtherCluster {
        /// The server's cluster.
        cluster: ClusterId,
    },
    /// The server is at its connection limit.
    TooManyConnections {
        /// The connection limit.
        max: u32,
    },
    /// The server could not parse the client's input, denied access, or found the client too old.
    Malformed(String),
    /// The server is shutting down.
    ShuttingDown,
}

/// A client request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// An id chosen by the client and repeated in the reply.
    pub id: u64,
    /// The body of the request.
    pub ask: Ask,
}

/// The body of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ask {
    /// Apply this encoded [`Command`](crate::message::Command). Ticks are not allowed: see [`is_for_hosts`].
    Write(Bytes),
    /// Answer this query linearizably.
    Read(Query),
    /// Change the group's membership or leader.
    Operate(Operation),
    /// Answer a query from the node's applied state, which may be stale.
    Stale {
        /// The query to answer.
        query: Query,
        /// The minimum acceptable revision.
        at_least: Revision,
    },
    /// Start a watch, from now or from a given revision.
    Watch(Watch),
    /// Cancel the watch with this request's id.
    Cancel,
    /// Report the node's status.
    Status,
    /// Report the status of each service on the node.
    Services,
    /// Answer a read of [`mvcc`]. A range is cut at
    /// [`MAX_RANGE_BYTES`](crate::limits::MAX_RANGE_BYTES).
    Evaluate {
        /// The read to answer.
        read: mvcc::Read,
        /// `None` for a linearizable read. Otherwise the minimum revision of the node's state.
        at_least: Option<Revision>,
    },
}

/// An operator's request to a group. Only the leader can execute it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Change the membership. All listed changes are applied as one.
    Change(Vec<Change>),
    /// Hand leadership to this voter, or to the best one.
    Transfer(Option<NodeId>),
}

/// The reply to one request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reply {
    /// The id of the request.
    pub id: u64,
    /// The result of the request.
    pub outcome: Outcome,
}

/// The result of a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was committed, and the store answered this.
    Written(Response),
    /// The store answered this.
    Read(Answer),
    /// The operation took effect.
    Operated,
    /// The node has not reached the revision that the stale read requires.
    Behind {
        /// The node's current revision.
        revision: Revision,
    },
    /// The node's status.
    Status(NodeReport),
    /// This copy of the request did not take effect and never will.
    Refused {
        /// The reason for the refusal.
        refusal: Refusal,
        /// The leader, if the server knows one.
        leader: Option<Leader>,
    },
    /// The command may or may not take effect.
    Unknown,
    /// The request is invalid and did not take effect.
    BadRequest(String),
    /// The status of each service on the node, including the store.
    Services(Vec<ServiceReport>),
    /// The answer to [`Ask::Evaluate`].
    Evaluated(mvcc::Reply),
}

impl Outcome {
    /// A revision that the store has reached, if the outcome contains one.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        match self {
            Self::Written(Response::Written(written)) => written.revision(),
            Self::Written(Response::Mvcc(reply)) | Self::Evaluated(reply) => {
                reply.as_ref().ok().map(|done| done.revision)
            }
            Self::Read(answer) => Some(answer.revision()),
            Self::Behind { revision } => Some(*revision),
            Self::Written(_)
            | Self::Status(_)
            | Self::Services(_)
            | Self::Operated
            | Self::Refused { .. }
            | Self::Unknown
            | Self::BadRequest(_) => None,
        }
    }
}

/// The status of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    /// The status of the node's replicated log.
    pub log: Status,
    /// The node's contact details, which a group needs to add it as a member.
    pub contact: Contact,
    /// Whether the node knows a leader and has applied everything committed before it started.
    pub is_ready: bool,
    /// The node's process id.
    pub pid: u32,
    /// The version of the node's software.
    pub version: String,
    /// The node's uptime in milliseconds.
    pub uptime_ms: u64,
}

/// The status of a service on one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServiceReport {
    /// The service's name.
    pub name: String,
    /// The status of the service's replicated log.
    pub log: Status,
}

/// A message from a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FromClient {
    /// The first message, sent once.
    Hello(Hello),
    /// Any later message.
    Request(Request),
}

/// A message from a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FromServer {
    /// The first message, sent once.
    Welcome(Welcome),
    /// The reply to a request.
    Reply(Reply),
    /// The client addresses (`host:port`) of all members known to the server, itself included. Sent
    /// after the welcome and on every change.
    Members(Vec<String>),
    /// A message for the watch with this id.
    Watch(u64, WatchMessage),
    /// All events up to this revision have been sent to every watch of the connection that has
    /// begun and not ended.
    Progress(Revision),
    /// The last message, sent once.
    Goodbye(Goodbye),
}

const ID_BYTES: usize = 8;

/// Maximum bytes of a request outside its keys and values.
const MAX_DENSE_BYTES: usize = 256 << 10;

/// Decodes a request that contains lists.
fn decode_lists<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Malformed> {
    check_density::<T>(payload, MAX_DENSE_BYTES)?;
    decode(payload)
}

impl FromClient {
    /// Takes the next message out of `buffer`; `None` if it is not complete yet.
    ///
    /// # Errors
    /// [`Garbled`]; the connection must be closed.
    pub fn read(buffer: &mut BytesMut, max_request_bytes: usize) -> Result<Option<Self>, Garbled> {
        frame::read(buffer, max_request_bytes + ID_BYTES)?.map(Self::parse).transpose()
    }

    fn parse(mut frame: Frame) -> Result<Self, Garbled> {
        let ask = match frame.kind {
            kind::HELLO => return Ok(Self::Hello(decode(&frame.payload)?)),
            kind::WRITE..=kind::STATUS
            | kind::STALE..=kind::CANCEL
            | kind::OPERATE
            | kind::SERVICES
            | kind::EVALUATE
                if frame.payload.len() < ID_BYTES =>
            {
                return Err(Garbled::Kind(frame.kind));
            }
            kind::WRITE => |payload: Bytes| -> Result<Ask, Malformed> {
                // A write of one key has no lists, and the check would copy its value.
                if !is_write_of_one_key(&payload) {
                    check_density::<crate::message::Command>(&payload, MAX_DENSE_BYTES)?;
                }
                Ok(Ask::Write(payload))
            },
            kind::READ => |payload: Bytes| decode(&payload).map(Ask::Read),
            kind::OPERATE => |payload: Bytes| decode_lists(&payload).map(Ask::Operate),
            kind::STATUS => |payload: Bytes| decode(&payload).map(|()| Ask::Status),
            kind::SERVICES => |payload: Bytes| decode(&payload).map(|()| Ask::Services),
            kind::STALE => |payload: Bytes| {
                let (at_least, query) = decode(&payload)?;
                Ok(Ask::Stale { query, at_least })
            },
            kind::EVALUATE => |payload: Bytes| {
                let (at_least, read) = decode_lists(&payload)?;
                Ok(Ask::Evaluate { read, at_least })
            },
            kind::WATCH => |payload: Bytes| decode(&payload).map(Ask::Watch),
            kind::CANCEL => |payload: Bytes| decode(&payload).map(|()| Ask::Cancel),
            kind => return Err(Garbled::Kind(kind)),
        };
        let id = frame.payload.get_u64_le();
        Ok(Self::Request(Request { id, ask: ask(frame.payload)? }))
    }
}

impl FromServer {
    /// Takes the next message out of `buffer`; `None` if it is not complete yet.
    ///
    /// # Errors
    /// [`Garbled`]; the connection must be closed.
    pub fn read(buffer: &mut BytesMut) -> Result<Option<Self>, Garbled> {
        frame::read(buffer, MAX_REPLY_BYTES)?.map(Self::parse).transpose()
    }

    fn parse(Frame { kind, mut payload, .. }: Frame) -> Result<Self, Garbled> {
        fn whole<T: DeserializeOwned>(payload: &Bytes) -> Result<T, Garbled> {
            Ok(decode(payload)?)
        }
        Ok(match kind {
            kind::WELCOME => Self::Welcome(whole(&payload)?),
            kind::GOODBYE => Self::Goodbye(whole(&payload)?),
            kind::REPLY => Self::Reply(whole(&payload)?),
            kind::WATCH_MESSAGE if payload.len() >= ID_BYTES => {
                Self::Watch(payload.get_u64_le(), whole(&payload)?)
            }
            kind::PROGRESS => Self::Progress(whole(&payload)?),
            kind::MEMBERS => Self::Members(whole(&payload)?),
            kind => return Err(Garbled::Kind(kind)),
        })
    }
}

impl Hello {
    /// Appends the encoded message to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        frame::write(kind::HELLO, 0, out, |out| encode(self, out));
    }
}

impl Welcome {
    /// Appends the encoded message to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        frame::write(kind::WELCOME, 0, out, |out| encode(self, out));
    }
}

impl Goodbye {
    /// Appends the encoded message to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        frame::write(kind::GOODBYE, 0, out, |out| encode(self, out));
    }
}

impl Reply {
    /// Appends the encoded message to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        frame::write(kind::REPLY, 0, out, |out| encode(self, out));
    }
}

/// Appends a message with the members' client addresses to `out`.
pub fn write_members(addresses: &[String], out: &mut Vec<u8>) {
    frame::write(kind::MEMBERS, 0, out, |out| encode(addresses, out));
}

/// An error for bytes that are not a valid message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Garbled {
    /// Not a frame.
    Frame(FrameError),
    /// A frame of an unexpected kind, or too short for its kind.
    Kind(u8),
    /// A frame whose payload does not match its kind.
    Content(Malformed),
}

impl From<FrameError> for Garbled {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

impl From<Malformed> for Garbled {
    fn from(error: Malformed) -> Self {
        Self::Content(error)
    }
}

impl fmt::Display for Garbled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Frame(error) => error.fmt(f),
            Self::Kind(kind) => write!(f, "an unexpected message of kind {kind}"),
            Self::Content(error) => error.fmt(f),
        }
    }
}

impl core::error::Error for Garbled {}

impl fmt::Display for Goodbye {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protocol { speaks } if *speaks < PROTOCOL => write!(
                f,
                "the server is too old: it speaks version {speaks} of the protocol, not \
                 {PROTOCOL}; stop all nodes to upgrade, or upgrade to 0.1.5 first"
            ),
            Self::Protocol { speaks } => {
                write!(f, "the server speaks version {speaks} of the protocol, not {PROTOCOL}")
            }
            Self::OtherCluster { cluster } => {
                write!(f, "the server belongs to cluster {:016x}", cluster.0)
            }
            Self::TooManyConnections { max } => {
                write!(f, "the server has {max} connections, which is its limit (max_connections)")
            }
            Self::Malformed(what) => write!(f, "the server could not understand: {what}"),
            Self::ShuttingDown => write!(f, "the server is being stopped"),
        }
    }
}
