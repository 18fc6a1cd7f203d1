//! The settings of a gossiping node.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engine::{ConfigError, NodeId, Random, Sound};

use crate::rumors::RUMOR_OVERHEAD_BYTES;

/// The settings of a gossiping node. `direction`, `judgement` and `stop` must be equal on all
/// nodes.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// All nodes, including this one, sorted by id. Shared by all nodes of a process.
    pub members: Arc<[NodeId]>,
    /// The direction in which rumors move in a call.
    pub direction: Direction,
    /// The way a node decides whether sending a rumor was useful.
    pub judgement: Judgement,
    /// The condition for no longer spreading a rumor.
    pub stop: Stop,
    /// Interval between a node's calls. A rumor takes about log n rounds to spread.
    pub round_ms: u64,
    /// Whether a node's first round begins at random within `round_ms`, so that calls are spread over
    /// time; otherwise all nodes that start together call together.
    pub staggered: bool,
    /// Maximum size of a rumor; a larger one is refused. A few rumors must fit in one packet.
    pub max_rumor_bytes: usize,
    /// Maximum size of the rumors in one message, with their overhead. The default is below the
    /// 1200 bytes that pass any network unfragmented.
    pub max_packet_bytes: usize,
    /// Maximum number of rumors stored, hot and cold. A full node forgets the oldest cold rumor,
    /// which may then count as new again. If all are hot, it accepts no new one.
    pub max_rumors: usize,
    /// The safety rules in force.
    pub rules: R,
}

/// The direction in which rumors move in a call.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Direction {
    /// The caller sends its hot rumors. A node without any makes no call, so an idle group is
    /// silent.
    Push,
    /// The callee sends its hot rumors. Reaches the last susceptible nodes sooner, and suits groups
    /// that always have new rumors.
    Pull,
    /// Both nodes send their hot rumors.
    PushPull,
}

/// The way a node decides whether sending a rumor was useful.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Judgement {
    /// No feedback: every send counts as useless.
    Blind,
    /// The receiver reports whether the rumor was new.
    Feedback,
}

/// The condition for no longer spreading a rumor.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Stop {
    /// After each round of useless sends, with probability one in this number.
    Coin(u32),
    /// After this many consecutive rounds of useless sends.
    Counter(u32),
}

impl Config<Sound> {
    /// The defaults for `node` among `members`: push-pull with feedback and a counter of 3, one round
    /// a second.
    pub fn new(node: NodeId, members: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, members, Sound)
    }
}

impl<R> Config<R> {
    /// The defaults for `node` among `members`, with the given safety `rules`.
    pub fn with_rules(node: NodeId, members: impl IntoIterator<Item = NodeId>, rules: R) -> Self {
        let mut members: Vec<_> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        Self {
            node,
            members: members.into(),
            direction: Direction::PushPull,
            judgement: Judgement::Feedback,
            stop: Stop::Counter(3),
            round_ms: 1000,
            staggered: true,
            max_rumor_bytes: 256,
            max_packet_bytes: 1100,
            max_rumors: 10_000,
            rules,
        }
    }

    /// Checks that the settings are consistent.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        let (Stop::Coin(k) | Stop::Counter(k)) = self.stop;
        ConfigError::among([
            (!self.members.is_sorted(), "members must be in order"),
            (!self.members.contains(&self.node), "members must contain the node itself"),
            (k == 0, "stop must have a count of at least 1"),
            (self.round_ms == 0, "round_ms must be above 0"),
            (
                self.max_packet_bytes < self.max_rumor_bytes + RUMOR_OVERHEAD_BYTES,
                "max_packet_bytes must have room for max_rumor_bytes and the bookkeeping",
            ),
            (self.max_rumors == 0, "max_rumors must be above 0"),
        ])
    }

    pub(crate) fn round(&self) -> Duration {
        Duration::from_millis(self.round_ms)
    }

    /// Picks another node uniformly at random. `None` if there is none.
    pub(crate) fn partner(&self, random: &mut Random) -> Option<NodeId> {
        let others = self.members.len().checked_sub(1).filter(|others| *others > 0)?;
        let own = self.members.binary_search(&self.node).ok()?;
        let drawn = random.below(others as u64) as usize;
        Some(self.members[if drawn < own { drawn } else { drawn + 1 }])
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn defaults_are_valid_and_conflicting_settings_are_named() {
        let mut config = Config::new(NodeId(1), [2, 1].map(NodeId));
        assert_eq!(config.check(), Ok(()));
        config.max_packet_bytes = config.max_rumor_bytes;
        assert!(config.check().unwrap_err().to_string().starts_with("max_packet_bytes"));
        let non_member = Config::new(NodeId(9), [1, 2].map(NodeId));
        assert!(non_member.check().unwrap_err().to_string().starts_with("members"));
    }

    #[test]
    fn the_partner_is_any_other_node_and_each_equally_often() {
        let config = Config::new(NodeId(3), (1..=5).map(NodeId));
        let mut random = Random::new(1);
        let mut calls = BTreeMap::new();
        for _ in 0..4000 {
            *calls.entry(config.partner(&mut random).unwrap()).or_insert(0) += 1;
        }
        assert_eq!(calls.keys().map(|node| node.0).collect::<Vec<_>>(), [1, 2, 4, 5]);
        assert!(calls.values().all(|count| (900..=1100).contains(count)), "{calls:?}");
        let alone = Config::new(NodeId(1), [NodeId(1)]);
        assert_eq!(alone.partner(&mut random), None);
    }
}
