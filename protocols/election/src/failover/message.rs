//! The messages between nodes, with Redis Cluster's names where they exist.
//!
//! All are datagrams: heartbeats repeat, and unanswered requests are retried. No message is sent
//! *now*, because epochs and votes are promises.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::{Class, NodeId};

use crate::Leadership;

/// A node's position in its shard's data. A later epoch outranks any offset in an earlier one.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Progress {
    /// The epoch of the primary whose writes the node has.
    pub epoch: Epoch,
    /// The offset of the last of those writes.
    pub offset: u64,
}

/// The reason for replacing a primary.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Cause {
    /// A majority of the primaries suspects that the primary has failed.
    Failed,
    /// The primary has stopped so that this replica can take over.
    HandOver,
    /// An operator forced the failover, even if writes are lost.
    Force,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// A liveness signal. Primaries send it to all nodes, replicas to all except the replicas of
    /// other shards.
    Heartbeat {
        /// The highest epoch that the sender knows of (`currentEpoch`).
        known: Epoch,
        /// The leader of the sender's shard, and its epoch (`configEpoch`).
        leadership: Leadership,
        /// The sender's position in its shard's data.
        progress: Progress,
        /// The primaries that the sender suspects (`PFAIL`). Empty from replicas, whose suspicions
        /// do not count.
        misses: Vec<NodeId>,
    },
    /// Corrects a node that named an outdated leader of a shard (`UPDATE`).
    Update(Leadership),
    /// A vote request from a replica to all primaries with slots (`FAILOVER_AUTH_REQUEST`).
    AuthRequest {
        /// The epoch in which it would lead.
        epoch: Epoch,
        /// The leader that the replica would replace.
        leadership: Leadership,
        cause: Cause,
    },
    /// A granted vote (`FAILOVER_AUTH_ACK`).
    AuthAck { epoch: Epoch },
    /// A replica's request that its primary stop, so that the replica can take over (`MFSTART`).
    HandOver,
    /// The primary's confirmation to that replica that it has stopped.
    Stopped {
        /// The epoch whose leadership has ended.
        epoch: Epoch,
        /// The primary's final position in the data.
        progress: Progress,
    },
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "write {} of epoch {}", self.offset, self.epoch)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failed => "has failed",
            Self::HandOver => "hands over",
            Self::Force => "is deposed",
        })
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Heartbeat { known, leadership, progress, misses } => {
                write!(f, "heartbeat (after epoch {known}): led by {leadership}, has {progress}")?;
                if !misses.is_empty() {
                    write!(f, ", misses {misses:?}")?;
                }
                Ok(())
            }
            Self::Update(leadership) => write!(f, "UPDATE: led by {leadership}"),
            Self::AuthRequest { epoch, leadership, cause } => {
                write!(f, "AUTH_REQUEST for epoch {epoch}: {leadership} {cause}")
            }
            Self::AuthAck { epoch } => write!(f, "AUTH_ACK for epoch {epoch}"),
            Self::HandOver => write!(f, "hand over"),
            Self::Stopped { epoch, progress } => {
                write!(f, "stopped to lead in epoch {epoch} at {progress}")
            }
        }
    }
}
