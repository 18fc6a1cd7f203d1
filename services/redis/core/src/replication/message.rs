//! Positions in the stream, and the messages between a primary and a replica.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

/// Identifies the stream that one primary wrote in one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct History {
    /// The epoch in which the primary was elected.
    pub epoch: u64,
    /// Chosen at random at promotion. Exposes a primary that restarted within its epoch.
    pub nonce: u64,
}

/// A point in a stream. Copies with equal positions have equal data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The stream.
    pub history: History,
    /// Bytes of effects up to this point. A promoted replica continues its count.
    pub offset: u64,
}

/// The replicas that a primary wants the election to consider in sync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InSync {
    /// Starts at 0 in each epoch, with no replicas, and rises with each change.
    pub version: u64,
    /// The hosts of the replicas.
    pub replicas: Vec<NodeId>,
}

/// The primary's first message on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Start {
    /// The position at which the first batch begins.
    pub position: Position,
    /// Whether the replica must drop its data and load a full copy.
    pub is_full: bool,
}

/// The effects of zero or more whole commits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Batch {
    /// The stream.
    pub history: History,
    /// The offset after the effects.
    pub offset: u64,
    /// The newest version of the map that the primary has acted on.
    pub map_version: u64,
    /// The effects, in the keyspace's format.
    pub effects: Vec<u8>,
}

/// A replica's report of its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ack {
    /// The end of the last batch that was applied. `None` before the first [`Start`].
    pub applied: Option<Position>,
    /// False during a full copy.
    pub is_complete: bool,
    /// The highest [`Batch::map_version`] that was received.
    pub map_version: u64,
}
