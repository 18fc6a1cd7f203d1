//! The protocol between clients and nodes. Each message is one frame.
//!
//! The client sends its [`HELLO`], and the node its own and an [`Introduction`]. The client then sends one
//! request at a time. Control messages are [`named`]. Those with a command, a query, a state or a result
//! are compact, so their variants keep their positions.

use std::io;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame};
use synod_consensus::{Change, Contact};
use synod_engine::{ClusterId, FoundingId, NodeId};
use synod_net::hello::{Hello, Version};
use synod_net::{Framed, named};
use synod_tls::Stream;

use super::description::Description;
use super::machine::Entry;
use super::messages::{Encoded, MAX_REQUEST_BYTES, MAX_RESULT_BYTES};
use super::sessions::Applied;
use super::standby::Stage;

pub(super) mod release_0_1_6;

/// The versions of the protocol that this release speaks.
pub(super) const HELLO: Hello = Hello { oldest: Version::WITHOUT_HELLO, newest: Version(1) };

pub(super) const OTHER_NAME: &str = "the node belongs to a group of another name";

/// Room for the fields around a command, query or result.
const ENVELOPE_BYTES: usize = 64;

/// The kinds of frames.
const COMPACT: u8 = 1;
const NAMED: u8 = 2;

pub(super) type Connection = Framed<Stream>;
pub(super) type Response = Result<Reply, Declined>;

pub(super) fn cluster_id(name: &str) -> ClusterId {
    ClusterId(synod_codec::hash(format!("replicate {name}").as_bytes()))
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Request {
    Propose(Entry),
    /// The node sends [`Reply::Working`] at the interval `notice_ms` while it runs a query.
    Read {
        query: Bytes,
        is_local: bool,
        notice_ms: u64,
    },
    /// Asks whether the node's program reads this command.
    Decode(Encoded),
    /// Asks whether this encoded state equals the node's `Default`.
    CompareDefault(Bytes),
    Change {
        change: Change,
    },
    Transfer {
        to: NodeId,
    },
    Describe {},
    /// Gives a node that is about to be added the types of the group's values without names.
    Inherit {
        first: Box<Description>,
    },
}

/// A node's first message after its hello is `Result<Introduction, Declined>`.
#[derive(Serialize, Deserialize)]
pub(super) struct Introduction {
    /// The name of the node's group. The client checks that it is the expected one.
    pub(super) name: String,
    pub(super) welcome: Welcome,
    pub(super) group: Group,
    pub(super) facts: Facts,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Facts {
    /// Whether the node waits for the founding of a group.
    pub(super) is_pending: bool,
    pub(super) founding: Option<FoundingId>,
    /// The version of the node's program.
    pub(super) state_version: u32,
    pub(super) stage: Stage,
    /// Whether the node shuts down.
    pub(super) is_closing: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Welcome {
    pub(super) node: NodeId,
    pub(super) contact: Contact,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) cluster: u64,
    pub(super) leader: Option<NodeId>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Applied(Applied),
    Changed,
    /// Absent if the answer is too large.
    Answer(Option<Bytes>),
    /// Another reply follows.
    Working,
    Description {
        description: Box<Description>,
        build: u64,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Declined {
    /// Carries the leader's address, if it is known.
    NotLeader(Option<String>),
    Unavailable(String),
    Refused(String),
    Unknown,
}

fn compact(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(COMPACT, 0, &mut bytes, |out| synod_codec::encode(message, out));
    bytes
}

pub(super) fn with_names(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(NAMED, 0, &mut bytes, |out| named::encode(message, out));
    bytes
}

/// Receives a message whose command, query or result has at most `max_bytes`.
pub(super) async fn receive(connection: &mut Connection, max_bytes: usize) -> io::Result<Frame> {
    connection.receive(|buffer| frame::read(buffer, max_bytes + ENVELOPE_BYTES)).await
}

pub(super) fn decode<T: DeserializeOwned>(frame: &Frame) -> io::Result<T> {
    match frame.kind {
        COMPACT => synod_codec::decode(&frame.payload).map_err(io::Error::other),
        NAMED => named::decode(&frame.payload).map_err(io::Error::other),
        kind => Err(io::Error::other(format!("an unexpected message of kind {kind}"))),
    }
}

pub(super) fn encode_request(version: Version, request: &Request) -> Vec<u8> {
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::encode_request(request);
    }
    match request {
        Request::Propose(_)
        | Request::Read { .. }
        | Request::Decode(_)
        | Request::CompareDefault(_) => compact(request),
        Request::Change { .. }
        | Request::Transfer { .. }
        | Request::Describe {}
        | Request::Inherit { .. } => with_names(request),
    }
}

/// Only a client without a hello asks for the node's `facts`.
pub(super) async fn receive_request(
    connection: &mut Connection,
    version: Version,
    facts: impl Fn() -> Facts,
) -> io::Result<Request> {
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::receive_request(connection, facts).await;
    }
    decode(&receive(connection, MAX_REQUEST_BYTES).await?)
}

pub(super) fn encode_response(version: Version, response: Response) -> Vec<u8> {
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::encode_response(response);
    }
    match response {
        Ok(Reply::Description { .. }) => with_names(&response),
        _ => compact(&response),
    }
}

pub(super) async fn receive_response(
    connection: &mut Connection,
    version: Version,
) -> io::Result<Response> {
    let frame = receive(connection, MAX_RESULT_BYTES).await?;
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::decode_response(&frame);
    }
    decode(&frame)
}
