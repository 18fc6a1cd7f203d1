//! The messages between hosts.
//!
//! All are datagrams: heartbeats and vote requests repeat. No message is sent *now*, because terms,
//! votes and leases are promises.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use super::{Stamp, Term};
use crate::failover::Progress;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// The sender's view of some shards, sent to all hosts.
    Heartbeat(Vec<Status>),
    /// The answer to the lease requests in a heartbeat.
    Grants(Vec<Grant>),
    /// A vote request (`FAILOVER_AUTH_REQUEST`).
    AuthRequest {
        shard: u32,
        /// The epoch in which the candidate would lead.
        epoch: u64,
        /// The term that the candidate would succeed.
        term: Term,
    },
    /// A granted vote (`FAILOVER_AUTH_ACK`).
    AuthAck {
        shard: u32,
        epoch: u64,
        /// The term that the request named.
        stamp: Stamp,
    },
}

/// A host's view of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Status {
    pub(super) shard: u32,
    pub(super) term: Term,
    /// The epoch of the sender's last vote.
    pub(super) voted: u64,
    /// Whether the sender suspects the term's primary (`PFAIL`).
    pub(super) suspects: bool,
    pub(super) holding: Holding,
    /// The primary's request for a lease that starts at this time of its clock, in nanoseconds.
    pub(super) lease_start_ns: Option<u64>,
}

/// The data that a host has of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(super) enum Holding {
    /// The copy is in use, so its position may rise or fall.
    Changing,
    /// The host has no complete copy.
    Empty,
    /// The copy is idle at this position.
    At(Progress),
}

/// A host's promise not to vote for one timeout. It also confirms that a term is durable there.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Grant {
    pub(super) shard: u32,
    pub(super) stamp: Stamp,
    pub(super) lease_start_ns: u64,
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }

    fn counts(&self) -> bool {
        matches!(self, Self::Grants(_) | Self::AuthAck { .. })
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Heartbeat(statuses) => {
                write!(f, "heartbeat")?;
                statuses.iter().try_for_each(|Status { shard, term, suspects, .. }| {
                    write!(
                        f,
                        "; shard {shard}: {term}{}",
                        if *suspects { ", suspected" } else { "" }
                    )
                })
            }
            Self::Grants(grants) => write!(f, "grants {} leases", grants.len()),
            Self::AuthRequest { shard, epoch, term } => {
                write!(f, "AUTH_REQUEST for epoch {epoch} of shard {shard}, after {term}")
            }
            Self::AuthAck { shard, epoch, .. } => {
                write!(f, "AUTH_ACK for epoch {epoch} of shard {shard}")
            }
        }
    }
}
