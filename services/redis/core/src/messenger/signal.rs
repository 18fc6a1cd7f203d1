//! The messages between the [messengers](super::Messenger) of two hosts.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_election::failover::hosted::{self, Grant, Stamp, Status, Term};
use synod_engine::{Class, Message};

use super::Delta;

/// A message between hosts. The first four variants are those of [`hosted::Message`], with the same
/// encoding.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Signal {
    /// See [`hosted::Message::Heartbeat`]. Hosts send a `Delta` in its place.
    Heartbeat(Vec<Status>),
    /// See [`hosted::Message::Grants`].
    Grants(Vec<Grant>),
    /// See [`hosted::Message::AuthRequest`].
    AuthRequest {
        shard: u32,
        /// The epoch in which the candidate would lead.
        epoch: u64,
        /// The term that the candidate would succeed.
        term: Term,
    },
    /// See [`hosted::Message::AuthAck`].
    AuthAck {
        shard: u32,
        /// The epoch that the vote is for.
        epoch: u64,
        /// The term that the request named.
        stamp: Stamp,
    },
    /// A heartbeat for all shards, or a status. With its base it may exceed a packet, which the
    /// connections between nodes allow.
    Delta(Topic, Delta),
    /// Asks for the last delta again, with its base.
    Resend(Topic),
}

/// The kind of message that a series of deltas carries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Topic {
    /// The heartbeats of the election.
    Heartbeat,
    /// The [statuses](crate::HostStatus) of a host.
    Status,
}

impl From<hosted::Message> for Signal {
    fn from(message: hosted::Message) -> Self {
        match message {
            hosted::Message::Heartbeat(statuses) => Self::Heartbeat(statuses),
            hosted::Message::Grants(grants) => Self::Grants(grants),
            hosted::Message::AuthRequest { shard, epoch, term } => {
                Self::AuthRequest { shard, epoch, term }
            }
            hosted::Message::AuthAck { shard, epoch, stamp } => {
                Self::AuthAck { shard, epoch, stamp }
            }
        }
    }
}

impl Message for Signal {
    fn class(&self) -> Class {
        Class::Datagram
    }

    fn counts(&self) -> bool {
        matches!(self, Self::Grants(_) | Self::AuthAck { .. })
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.clone() {
            Self::Heartbeat(statuses) => hosted::Message::Heartbeat(statuses).fmt(f),
            Self::Grants(grants) => hosted::Message::Grants(grants).fmt(f),
            Self::AuthRequest { shard, epoch, term } => {
                hosted::Message::AuthRequest { shard, epoch, term }.fmt(f)
            }
            Self::AuthAck { shard, epoch, stamp } => {
                hosted::Message::AuthAck { shard, epoch, stamp }.fmt(f)
            }
            Self::Delta(topic, delta) => write!(f, "{topic}: {delta}"),
            Self::Resend(topic) => write!(f, "resend the {topic}"),
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Heartbeat => "heartbeat",
            Self::Status => "status",
        })
    }
}
