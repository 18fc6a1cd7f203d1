//! A node's durable state: the leader of each shard, and its last vote.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::NodeId;
use synod_engine::quorum::Voters;

use super::{Config, Progress};
use crate::Leadership;

/// The only record type. Each record holds the whole durable state, which is cheap because
/// elections are rare.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Memory {
    /// The leader of each shard, in configuration order.
    #[serde(rename = "reigns")]
    pub(crate) leaderships: Vec<Leadership>,
    /// The epoch of the last vote (`lastVoteEpoch`).
    pub(crate) voted: Epoch,
    /// This node's final position, if it has stopped to hand over the shard that `leaderships` says it
    /// leads.
    pub(crate) stopped: Option<Progress>,
}

impl Memory {
    pub(crate) fn first<R>(config: &Config<R>) -> Self {
        Self { leaderships: config.first_leaderships(), voted: Epoch(0), stopped: None }
    }

    /// The highest epoch in this state.
    pub(crate) fn known(&self) -> Epoch {
        self.leaderships.iter().map(|leadership| leadership.epoch).fold(self.voted, Epoch::max)
    }

    /// The voters, which are the primaries with slots.
    pub(crate) fn voters<R>(&self, config: &Config<R>) -> Voters {
        let shards = self.leaderships.iter().zip(config.shards.iter());
        Voters::new(
            shards.filter(|(_, shard)| shard.has_slots).map(|(leadership, _)| leadership.leader),
        )
    }

    /// Whether `node` leads a shard, with slots or without.
    pub(crate) fn is_primary(&self, node: NodeId) -> bool {
        self.leaderships.iter().any(|leadership| leadership.leader == node)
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
        self.leaderships.iter().try_for_each(|leadership| write!(f, ", {leadership}"))?;
        self.stopped.iter().try_for_each(|progress| write!(f, ", stopped at {progress}"))
    }
}
