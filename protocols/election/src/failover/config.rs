//! The settings of a node of a sharded store.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_consensus::Epoch;
use synod_engine::{ConfigError, NodeId, Sound};

use crate::{Candidates, Leadership};

/// The shard layout and the timeouts. All nodes use the same values, apart from `node`.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// All nodes, grouped by shard.
    pub shards: Arc<[Shard]>,
    /// All nodes, ordered by id.
    pub candidates: Candidates,
    pub heartbeat_ms: u64,
    /// Time without a heartbeat after which a node is suspected (`cluster-node-timeout`).
    pub timeout_ms: u64,
    /// Base delay before a replica of a failed primary stands for election. A random delay of up to
    /// the same length is added, plus twice this value for each node of the shard that has more
    /// data.
    pub stand_ms: u64,
    /// Time without contact with the primary after which a replica stands only at an operator's
    /// request. `None` for no limit (`cluster-replica-validity-factor`, which counts in timeouts).
    pub data_age_ms: Option<u64>,
    /// Time for which a replica tries to carry out an operator's request.
    pub mandate_ms: u64,
    /// The safety rules in force.
    pub rules: R,
}

/// Nodes that keep the same keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Shard {
    /// The shard's nodes. The first one is the initial primary.
    pub nodes: Vec<NodeId>,
    /// Whether the shard holds any keys. The primary of a shard without slots has no vote and is
    /// never replaced.
    pub has_slots: bool,
}

impl Config<Sound> {
    /// The defaults for `node` in a cluster of these shards, all with slots. A primary is suspected
    /// after two seconds.
    pub fn new(node: NodeId, shards: impl IntoIterator<Item = Vec<NodeId>>) -> Self {
        let shards = shards.into_iter().map(|nodes| Shard { nodes, has_slots: true });
        Self::with_rules(node, shards, Sound)
    }
}

impl<R> Config<R> {
    /// The defaults for `node` in a cluster of these shards, keeping `rules`.
    pub fn with_rules(node: NodeId, shards: impl IntoIterator<Item = Shard>, rules: R) -> Self {
        let shards: Arc<[Shard]> = shards.into_iter().collect();
        Self {
            node,
            candidates: Candidates::new(
                shards.iter().flat_map(|shard| shard.nodes.iter().copied()),
            ),
            shards,
            heartbeat_ms: 200,
            timeout_ms: 2000,
            stand_ms: 500,
            data_age_ms: Some(30_000),
            mandate_ms: 5000,
            rules,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        let nodes = self.shards.iter().map(|shard| shard.nodes.len());
        let is_empty = nodes.clone().any(|nodes| nodes == 0);
        ConfigError::among([
            (is_empty, "shards must have nodes"),
            (nodes.sum::<usize>() != self.candidates.len(), "shards must have no node in common"),
            (self.shard_of(self.node).is_none(), "shards must contain the node itself"),
            (!self.shards.iter().any(|shard| shard.has_slots), "shards must have slots"),
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (self.mandate_ms == 0, "mandate_ms must be above 0"),
            (
                self.timeout_ms <= self.heartbeat_ms.saturating_mul(2),
                "timeout_ms must be above two heartbeats",
            ),
            (
                self.stand_ms <= self.heartbeat_ms.saturating_mul(2),
                "stand_ms must be above two heartbeats, which a restarted primary needs to resume",
            ),
        ])
    }

    /// The index of a node's shard; `None` for an unknown node.
    pub(crate) fn shard_of(&self, node: NodeId) -> Option<usize> {
        self.shards.iter().position(|shard| shard.nodes.contains(&node))
    }

    /// The initial leader of each shard.
    pub(crate) fn first_leaderships(&self) -> Vec<Leadership> {
        let first = |shard: &Shard| {
            let leader = shard.nodes[0];
            Leadership { epoch: self.candidates.epoch_after(Epoch(0), leader), leader }
        };
        self.shards.iter().map(first).collect()
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    pub(crate) fn stand(&self) -> Duration {
        Duration::from_millis(self.stand_ms)
    }

    pub(crate) fn data_age(&self) -> Option<Duration> {
        self.data_age_ms.map(Duration::from_millis)
    }

    pub(crate) fn mandate(&self) -> Duration {
        Duration::from_millis(self.mandate_ms)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;

    #[test]
    fn defaults_are_valid_and_conflicting_settings_are_named() {
        let of = |shards: Vec<Vec<u64>>| {
            let shards = shards.into_iter().map(|nodes| nodes.into_iter().map(NodeId).collect());
            Config::new(NodeId(1), shards)
        };
        let config = || of(vec![vec![1, 4], vec![2], vec![3]]);
        assert_eq!(config().check(), Ok(()));
        let bare = Shard { nodes: vec![NodeId(1)], has_slots: false };
        let contradictions = [
            ("shards must have nodes", of(vec![vec![1], vec![]])),
            ("shards must have no node", of(vec![vec![1, 2], vec![2, 3]])),
            ("shards must contain", of(vec![vec![2]])),
            ("shards must have slots", Config::with_rules(NodeId(1), [bare], Sound)),
            ("heartbeat_ms", Config { heartbeat_ms: 0, ..config() }),
            ("mandate_ms", Config { mandate_ms: 0, ..config() }),
            ("timeout_ms", Config { timeout_ms: 400, ..config() }),
            ("stand_ms", Config { stand_ms: 400, ..config() }),
        ];
        for (name, config) in contradictions {
            assert!(config.check().unwrap_err().to_string().starts_with(name), "{name}");
        }
    }
}
