//! The messages of the client port's native protocol, and the compact encoding of the frequent ones.
//!
//! The module `wire` of `synod-client` describes the protocol, and encodes the messages that carry names.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::{Buf, Bytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame, FrameError};
use synod_codec::{Malformed, check_density, decode, encode};
use synod_consensus::{Change, Contact, Refusal, Status};
use synod_engine::{ClusterId, FoundingId, NodeId};

use crate::message::{Answer, Query, Response, Revision};
use crate::mvcc;

mod command;
pub mod kind;
mod request;
mod watch;

pub use command::{
    decode_cluster_command, encode_cluster_command, encode_write, is_compaction, is_for_hosts,
    is_mvcc_write, is_write_of_one_key, op_of_write,
};
pub use request::{
    write_command, write_query, write_read, write_services, write_stale, write_status,
};
pub use watch::{
    Ended, Filter, Watch, WatchMessage, write_cancel, write_events, write_progress, write_watch,
    write_watch_message,
};

/// Maximum bytes of encoded events in one message. A larger revision is reported as compacted.
pub const MAX_EVENTS_BYTES: usize = 7 << 20;

/// Bytes of the id at the start of a request or of a watch's message.
pub const ID_BYTES: usize = 8;

/// Maximum bytes of a request outside its keys and values.
pub const MAX_DENSE_BYTES: usize = 256 << 10;

/// The server's first message after its hello.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The server's cluster. The client checks that it is the expected one.
    pub cluster: ClusterId,
    pub affiliation: Affiliation,
    pub node: NodeId,
    pub leader: Option<Leader>,
    /// The limits of this connection.
    pub limits: Limits,
}

/// The founding that a node belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub enum Affiliation {
    /// The node's cluster has no founding id yet, or the node joins and has met no peer.
    #[default]
    Unknown,
    /// The node is empty, and has neither founded nor joined a cluster.
    Pending,
    /// The node belongs to this founding.
    Of(FoundingId),
}

impl Affiliation {
    pub fn id(self) -> Option<FoundingId> {
        match self {
            Self::Of(id) => Some(id),
            Self::Unknown | Self::Pending => None,
        }
    }

    /// Whether the node may serve a caller that belongs to the founding `caller`. The members of an
    /// upgraded cluster learn their id one after another, so an unknown founding is no obstacle.
    pub fn serves(self, caller: FoundingId) -> bool {
        self == Self::Unknown || self == Self::Of(caller)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Leader {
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
///
/// A goodbye may precede the hello, so its encoding never changes. New variants go at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Goodbye {
    /// Neither side has sent a hello that the other reads, and their versions differ.
    Protocol {
        /// The version that the server speaks.
        speaks: u16,
    },
    OtherCluster {
        cluster: ClusterId,
    },
    TooManyConnections {
        max: u32,
    },
    Malformed(String),
    ShuttingDown,
    Denied {
        reason: String,
        /// Whether a retry would be denied too. A node that has not loaded its users yet denies
        /// only for the time being.
        is_lasting: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// An id chosen by the client and repeated in the reply.
    pub id: u64,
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
        query: Query,
        /// The minimum acceptable revision.
        at_least: Revision,
    },
    /// Start a watch, from now or from a given revision.
    Watch(Watch),
    /// Cancel the watch with this request's id.
    Cancel,
    Status,
    /// Report the status of each service on the node.
    Services,
    /// Answer a read of [`mvcc`]. A range is cut at
    /// [`MAX_RANGE_BYTES`](crate::limits::MAX_RANGE_BYTES).
    Evaluate {
        read: mvcc::Read,
        /// `None` for a linearizable read. Otherwise the minimum revision of the node's state.
        at_least: Option<Revision>,
    },
}

/// An operator's request to a group. Only the leader can execute it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Change the membership. All listed changes are applied as one.
    Change {
        changes: Vec<Change>,
        /// Whether a removal may drop the last copies of data. Otherwise the leader refuses it.
        #[serde(default)]
        accepts_loss: bool,
    },
    /// Hand leadership to this voter, or to the best one.
    Transfer { to: Option<NodeId> },
}

/// The reply to one request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reply {
    pub id: u64,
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
    /// The caller may not make the request, for this reason. A retry would be denied too.
    Denied(String),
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
            | Self::BadRequest(_)
            | Self::Denied(_) => None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    pub log: Status,
    /// The node's contact details, which a group needs to add it as a member.
    pub contact: Contact,
    /// Whether the node knows a leader and has applied everything committed before it started.
    pub is_ready: bool,
    pub pid: u32,
    pub version: String,
    pub uptime_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServiceReport {
    pub name: String,
    pub log: Status,
}

pub fn decode_lists<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Malformed> {
    check_density::<T>(payload, MAX_DENSE_BYTES)?;
    decode(payload)
}

impl Request {
    /// Decodes a compact request.
    pub fn parse(frame: Frame) -> Result<Self, Garbled> {
        let kind = frame.kind;
        Self::parse_with(frame, |payload| {
            Ok(match kind {
                kind::WRITE => {
                    // A write of one key has no lists, and the check would copy its value.
                    if !is_write_of_one_key(&payload) {
                        check_density::<crate::message::Command>(&payload, MAX_DENSE_BYTES)?;
                    }
                    Ask::Write(payload)
                }
                kind::READ => Ask::Read(decode(&payload)?),
                kind::STATUS => decode(&payload).map(|()| Ask::Status)?,
                kind::SERVICES => decode(&payload).map(|()| Ask::Services)?,
                kind::STALE => {
                    let (at_least, query) = decode(&payload)?;
                    Ask::Stale { query, at_least }
                }
                kind::EVALUATE => {
                    let (at_least, read) = decode_lists(&payload)?;
                    Ask::Evaluate { read, at_least }
                }
                kind::WATCH => Ask::Watch(decode(&payload)?),
                kind::CANCEL => decode(&payload).map(|()| Ask::Cancel)?,
                kind => return Err(Garbled::Kind(kind)),
            })
        })
    }

    /// Decodes the id of a request, and leaves the rest to `parse`.
    pub fn parse_with(
        mut frame: Frame,
        parse: impl FnOnce(Bytes) -> Result<Ask, Garbled>,
    ) -> Result<Self, Garbled> {
        if frame.payload.len() < ID_BYTES {
            return Err(Garbled::Kind(frame.kind));
        }
        let id = frame.payload.get_u64_le();
        Ok(Self { id, ask: parse(frame.payload)? })
    }
}

impl Goodbye {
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

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Garbled {
    /// Not a frame.
    #[error("{0}")]
    Frame(FrameError),
    /// A frame of an unexpected kind, or of an impossible size for its kind.
    #[error("an unexpected message of kind {0}")]
    Kind(u8),
    /// A frame whose payload does not match its kind.
    #[error("{0}")]
    Content(Malformed),
    /// A frame whose payload with named fields does not match its kind.
    #[error("{0}")]
    Named(String),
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

impl fmt::Display for Goodbye {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protocol { speaks } => write!(
                f,
                "the server is too old: it speaks version {speaks} of the protocol; stop all nodes \
                 to upgrade, or upgrade to 0.1.5 first"
            ),
            Self::OtherCluster { cluster } => {
                write!(f, "the server belongs to cluster {:016x}", cluster.0)
            }
            Self::TooManyConnections { max } => {
                write!(f, "the server has {max} connections, which is its limit (max_connections)")
            }
            Self::Malformed(what) => write!(f, "the server could not understand: {what}"),
            Self::ShuttingDown => write!(f, "the server is being stopped"),
            Self::Denied { reason, .. } => f.write_str(reason),
        }
    }
}
