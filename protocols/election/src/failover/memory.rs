//! A node's durable state: the leader of each shard, and its last vote.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::NodeId;
use synod_quorum::Voters;

use super::{Config, Progress};
use crate::Reign;

/// The only record type. Each record holds the whole durable state, which is cheap because
/// elections are rare.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Memory {
    /// The leader of each shard, in configuration order.
    pub(crate) reigns: Vec<Reign>,
    /// The epoch of the last vote (`lastVoteEpoch`).
    pub(crate) voted: Epoch,
    /// This node's final position, if it has stopped to hand over the shard that `reigns` says it
    /// leads.
    pub(crate) stopped: Option<Progress>,
}

impl Memory {
    /// The initial state of a node.
    pub(crate) fn first<R>(config: &Config<R>) -> Self {
        Self { reigns: config.first_reigns(), voted: Epoch(0), stopped: None }
    }

    /// The highest epoch in this state.
    pub(crate) fn known(&self) -> Epoch {
        self.reigns.iter().map(|reign| reign.epoch).fold(self.voted, Epoch::max)
    }

    /// The voters, which are the primaries with slots.
    pub(crate) fn voters<R>(&self, config: &Config<R>) -> Voters {
        let shards = self.reigns.iter().zip(config.shards.iter());
        Voters::new(shards.filter(|(_, shard)| shard.has_slots).map(|(reign, _)| reign.leader))
    }

    /// Whether `node` leads a shard, with slots or without.
    pub(crate) fn is_primary(&self, node: NodeId) -> bool {
        self.reigns.iter().any(|reign| reign.leader == node)
    }
}

impl synod_engine::Record for Memory {
    fn checkpoint(&self) -> Option<u64> {
        Some(0)
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Memory voted in epoch {}", self.voted)?;
        self.reigns.iter().try_for_each(|reign| write!(f, ", {reign}"))?;
        self.stopped.iter().try_for_each(|progress| write!(f, ", stopped at {progress}"))
    }
}
