//! The messages between members.
//!
//! Every message is sent *now*. None depends on durable state: a restarted node learns its old
//! incarnation from its peers. A slow disk in an engine that embeds this one therefore delays no
//! answer to a probe.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::{Class, NodeId};

use crate::Member;
use crate::members::BUCKETS;

/// A datagram between members.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Message {
    /// The request or reply.
    pub kind: Kind,
    /// Piggybacked records: of the sender, of the receiver, and as many pending updates as fit.
    pub updates: Vec<Update>,
}

/// The request or reply in a message.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Kind {
    /// A probe. The `Ack` echoes its number.
    Ping(u32),
    /// The target of the probe with this number is alive.
    Ack(u32),
    /// SWIM's ping-req: probe a member for the sender, over another path.
    PingRequest {
        /// The number of the sender's probe.
        probe: u32,
        /// The member that did not answer.
        target: NodeId,
    },
    /// The relay got no answer either. A prober that misses even this has a problem of its own (Lifeguard).
    Nack(u32),
    /// Only carries updates.
    Gossip,
    /// Asks for the members that the sender lacks. This is also how a node joins.
    Sync {
        /// Members with lower ids came in earlier replies.
        first: NodeId,
        /// Checksums of the sender's member list, one per bucket.
        checksums: Box<[u32; BUCKETS]>,
    },
    /// A packet of members from the buckets that differ.
    SyncReply {
        /// The members, sorted by id.
        members: Vec<Member>,
        /// The id at which to continue, if not all members fit.
        next: Option<NodeId>,
    },
}

/// A member record that is disseminated.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Update {
    pub member: Member,
    /// For a suspect, the nodes whose own probes of it failed.
    pub accusers: Vec<NodeId>,
}

impl From<Member> for Update {
    fn from(member: Member) -> Self {
        Self { member, accusers: Vec::new() }
    }
}

/// The size of a value on the wire.
pub(crate) fn size_bytes(value: &impl Serialize) -> usize {
    let mut bytes = Vec::with_capacity(256);
    synod_codec::encode(value, &mut bytes);
    bytes.len()
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Ping(probe) => write!(f, "ping {probe}"),
            Kind::Ack(probe) => write!(f, "ack {probe}"),
            Kind::PingRequest { probe, target } => write!(f, "ping-req {probe} for {target}"),
            Kind::Nack(probe) => write!(f, "nack {probe}"),
            Kind::Gossip => write!(f, "gossip"),
            Kind::Sync { first, .. } => write!(f, "sync from {first}"),
            Kind::SyncReply { members, .. } => write!(f, "sync reply of {}", members.len()),
        }?;
        self.updates.iter().try_for_each(|update| write!(f, ", {}", update.member))
    }
}
