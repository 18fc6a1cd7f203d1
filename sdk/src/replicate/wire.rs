//! The protocol between clients and nodes: a hello, and then one request at a time.
//!
//! Each message is one frame. Later versions may add variants at the end of an enum.

use std::io;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_consensus::{Change, Contact};
use synod_engine::{ClusterId, FoundingId, NodeId};
use synod_net::Framed;
use synod_tls::Stream;

use super::description::Description;
use super::machine::Entry;
use super::messages::Encoded;
use super::sessions::Applied;
use super::standby::Stage;

/// Room for the fields around a command, query or result.
const ENVELOPE_BYTES: usize = 64;
const FRAME_KIND: u8 = 1;
/// The field `group` of the frame with a node's [`Welcome`]. Release 0.1.5 ignores it and sends 0, and
/// gets none of the requests from [`Request::Inspect`] on.
pub(super) const REVISION: u32 = 1;

pub(super) type Connection = Framed<Stream>;

/// A client's first message. By its size and kind of frame, [`synod_net::SharedPorts`] distinguishes
/// it from a peer's, so that a node needs only one port.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    protocol: [u8; 4],
    group: [u8; 8],
}

impl Hello {
    pub(super) fn new(name: &str) -> Self {
        Self { protocol: *b"Rep2", group: cluster_id(name).0.to_le_bytes() }
    }

    /// Checks that the client calls the group `name` in this protocol. The error is for the client.
    pub(super) fn check(self, name: &str) -> Result<(), String> {
        let own = Self::new(name);
        if self.group != own.group {
            return Err("the node belongs to a group of another name".into());
        }
        if self.protocol != own.protocol {
            return Err("the node serves only clients with synod-sdk 0.1.5 or later".into());
        }
        Ok(())
    }
}

pub(super) fn cluster_id(name: &str) -> ClusterId {
    ClusterId(synod_codec::hash(format!("replicate {name}").as_bytes()))
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Request {
    Propose(Entry),
    /// Keeps the positions of the later variants.
    Unused,
    Change(Change),
    /// The node sends [`Reply::Working`] at the interval `notice_ms` while it runs a query.
    Read {
        query: Bytes,
        is_local: bool,
        notice_ms: u64,
    },
    Transfer(NodeId),
    Describe,
    /// Gives a node that is about to be added the types of the group's values without names.
    Inherit(Box<Description>),
    /// Asks whether the node's program reads this command.
    Decode(Encoded),
    Inspect,
    /// Asks whether this encoded state equals the node's `Default`.
    CompareDefault(Bytes),
}

/// The answer to [`Request::Inspect`].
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

/// The response to a hello is `Result<(Welcome, Group), Declined>`.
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

/// The response to a request is `Result<Reply, Declined>`.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Applied(Applied),
    /// Keeps the positions of the later variants.
    Unused,
    Changed,
    /// Absent if the answer is too large.
    Answer(Option<Bytes>),
    /// Another reply follows.
    Working,
    /// Also has the node's build.
    Description(Box<Description>, u64),
    Facts(Facts),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Declined {
    /// Carries the leader's address, if it is known.
    NotLeader(Option<String>),
    Unavailable(String),
    Refused(String),
    Unknown,
}

pub(super) fn framed(message: &impl Serialize) -> Vec<u8> {
    framed_in(0, message)
}

pub(super) fn framed_in(revision: u32, message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(FRAME_KIND, revision, &mut bytes, |out| synod_codec::encode(message, out));
    bytes
}

/// Receives a message whose command, query or result has at most `max_bytes`.
pub(super) async fn receive<T: DeserializeOwned>(
    connection: &mut Connection,
    max_bytes: usize,
) -> io::Result<T> {
    receive_with_revision(connection, max_bytes).await.map(|(message, _)| message)
}

pub(super) async fn receive_with_revision<T: DeserializeOwned>(
    connection: &mut Connection,
    max_bytes: usize,
) -> io::Result<(T, u32)> {
    let frame =
        connection.receive(|buffer| frame::read(buffer, max_bytes + ENVELOPE_BYTES)).await?;
    Ok((synod_codec::decode(&frame.payload).map_err(io::Error::other)?, frame.group))
}
