//! The settings of a replica.

use alloc::vec::Vec;

use synod_engine::{ConfigError, NodeId, Random, Sound};

use crate::Direction;
use crate::tree::Tree;

/// The settings of a replica. The limits must be equal on all nodes.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// The initial peers. This node's own id is ignored.
    pub peers: Vec<NodeId>,
    /// The direction in which entries move in an exchange that this node begins.
    pub direction: Direction,
    /// The strategy for choosing each round's partner.
    pub partner: Partner,
    /// The method for finding differences.
    pub compare: Compare,
    /// Interval between exchanges, and between mail retransmissions.
    pub round_ms: u64,
    /// Maximum number of times that a write is mailed to a peer without an acknowledgement. 0 turns
    /// direct mail off.
    pub mail_attempts: u32,
    /// Maximum number of unacknowledged mail messages. Further writes are not mailed, and spread by
    /// anti-entropy.
    pub max_mail: usize,
    /// Rounds for which all nodes keep a death certificate. Far above the log n rounds that it
    /// needs to spread.
    pub active_rounds: u32,
    /// Further rounds for which the retention sites keep a certificate. A node that is cut off for
    /// longer brings the deleted value back.
    pub dormant_rounds: u32,
    /// Number of retention sites per certificate. The deleting node is the first.
    pub retention_sites: usize,
    /// Maximum size of a key and its value together.
    pub max_entry_bytes: usize,
    /// Maximum number of values and certificates together. Further keys are refused, also from
    /// peers.
    pub max_entries: usize,
    /// Maximum size of an encoded message. The default is below the 1200 bytes that pass any
    /// network unfragmented.
    pub max_packet_bytes: usize,
    /// Maximum number of packets of stamps or entries in reply to one message. The rest waits for a
    /// later round.
    pub max_burst: usize,
    /// The safety rules in force.
    pub rules: R,
}

/// The strategy for choosing a round's partner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Partner {
    /// Uniformly at random.
    Random,
    /// Each peer in turn, so any two nodes meet within n rounds.
    RoundRobin,
    /// The peer 1, 2, 4, … places ahead in the order of ids: about log2 n rounds reach all, while all are up.
    Doubling,
}

/// The method by which two nodes find where their tables differ.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Compare {
    /// Send all stamps in every round.
    Stamps,
    /// Send one checksum, and all stamps if more than one entry differs.
    Checksum,
    /// Descend a checksum tree of this depth, and send only the stamps of leaves that differ.
    Tree(u8),
}

impl Config<Sound> {
    /// The defaults: direct mail, and push-pull by a tree with a random partner five times a second. Certificates are
    /// active for ten minutes and dormant for a week.
    pub fn new(node: NodeId, peers: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, peers, Sound)
    }
}

impl<R> Config<R> {
    /// The default settings, with the given safety `rules`.
    pub fn with_rules(node: NodeId, peers: impl IntoIterator<Item = NodeId>, rules: R) -> Self {
        Self {
            node,
            peers: peers.into_iter().collect(),
            direction: Direction::PushPull,
            partner: Partner::Random,
            compare: Compare::Tree(10),
            round_ms: 200,
            mail_attempts: 3,
            max_mail: 128,
            active_rounds: 5 * 600,
            dormant_rounds: 5 * 7 * 86_400,
            retention_sites: 3,
            max_entry_bytes: 900,
            max_entries: 100_000,
            max_packet_bytes: 1100,
            max_burst: 8,
            rules,
        }
    }

    /// Checks that the settings are consistent.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.compare.depth() > Tree::MAX_DEPTH, "compare must have a depth of at most 24"),
            (self.round_ms == 0, "round_ms must be above 0"),
            (self.active_rounds == 0, "active_rounds must be above 0"),
            (self.retention_sites > 8, "retention_sites must be at most 8"),
            (self.max_entries == 0, "max_entries must be above 0"),
            (
                self.max_packet_bytes < self.max_entry_bytes.saturating_add(200),
                "max_packet_bytes must be at least 200 above max_entry_bytes",
            ),
            (self.max_burst == 0, "max_burst must be above 0"),
        ])
    }
}

impl Compare {
    pub(super) fn depth(self) -> u8 {
        match self {
            Self::Stamps | Self::Checksum => 0,
            Self::Tree(depth) => depth,
        }
    }
}

impl Partner {
    /// The partner of `node` among its sorted `peers`, if it has any.
    pub(super) fn choose(
        self,
        node: NodeId,
        peers: &[NodeId],
        round: u64,
        random: &mut Random,
    ) -> Option<NodeId> {
        let count = peers.len() as u64;
        let doublings = u64::from(count.checked_ilog2()?) + 1;
        let skipped = match self {
            Self::Random => random.below(count),
            Self::RoundRobin => round % count,
            Self::Doubling => (1 << (round % doublings)) - 1,
        };
        let successor = peers.partition_point(|peer| *peer < node);
        Some(peers[(successor + skipped as usize) % peers.len()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partners_by_rule_are_counted_from_the_node_itself() {
        let peers = [1, 2, 4, 5, 6].map(NodeId);
        let rounds = |partner: Partner| {
            [0, 1, 2, 3, 4].map(|round| {
                partner.choose(NodeId(3), &peers, round, &mut Random::new(0)).unwrap().0
            })
        };
        assert_eq!(rounds(Partner::RoundRobin), [4, 5, 6, 1, 2]);
        assert_eq!(rounds(Partner::Doubling), [4, 5, 1, 4, 5]);
        assert_eq!(Partner::Random.choose(NodeId(3), &[], 0, &mut Random::new(0)), None);
    }
}
