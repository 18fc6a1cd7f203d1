//! The settings of a node in a gossip election.

use core::time::Duration;

use synod_engine::{ConfigError, NodeId, Sound};

use crate::Candidates;

/// The candidates, the gossip interval and the timeouts. All nodes use the same values, apart from
/// `node`.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// All nodes, including this one.
    pub candidates: Candidates,
    /// The direction in which claims travel.
    pub direction: Direction,
    /// Interval between a node's calls to a random peer.
    pub round_ms: u64,
    /// Time without a higher claim after which a node leads. Should cover the time for a claim to
    /// reach all nodes.
    pub settle_ms: u64,
    /// Age at which a claim expires and its node is considered dead.
    pub silence_ms: u64,
    /// The safety rules in force.
    pub rules: R,
}

/// The direction in which claims travel when one node calls another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Direction {
    /// The caller sends its best claim.
    Push,
    /// The called node answers with its best claim.
    Pull,
    /// Both nodes send their best claims.
    PushPull,
}

impl Config<Sound> {
    /// The defaults for `node` among `candidates`: push-pull, every 100 ms.
    pub fn new(node: NodeId, candidates: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, candidates, Sound)
    }
}

impl<R> Config<R> {
    /// The defaults for `node` among `candidates`, keeping `rules`.
    pub fn with_rules(
        node: NodeId,
        candidates: impl IntoIterator<Item = NodeId>,
        rules: R,
    ) -> Self {
        let candidates = Candidates::new(candidates);
        let direction = Direction::PushPull;
        let config =
            Self { node, candidates, direction, round_ms: 0, settle_ms: 0, silence_ms: 0, rules };
        config.at_rounds_of(100)
    }

    /// Sets the round interval, and derives matching timeouts.
    pub fn at_rounds_of(self, round_ms: u64) -> Self {
        // Push alone reaches all n nodes after about log2 n + ln n rounds, and rarely needs 50 %
        // more.
        let spread = 3 * u64::from(usize::BITS - self.candidates.len().leading_zeros()) + 3;
        let settle_ms = round_ms.saturating_mul(spread);
        // The chance that a node gets no call for 20 rounds is one in hundreds of millions.
        let silence_ms = round_ms.saturating_mul(spread + 20);
        Self { round_ms, settle_ms, silence_ms, ..self }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (!self.candidates.contains(self.node), "candidates must contain the node itself"),
            (self.round_ms == 0, "round_ms must be above 0"),
            (self.settle_ms < self.round_ms, "settle_ms must be at least round_ms"),
            (self.silence_ms <= self.settle_ms, "silence_ms must be above settle_ms"),
        ])
    }

    pub(crate) fn round(&self) -> Duration {
        Duration::from_millis(self.round_ms)
    }

    pub(crate) fn settle(&self) -> Duration {
        Duration::from_millis(self.settle_ms)
    }

    pub(crate) fn silence(&self) -> Duration {
        Duration::from_millis(self.silence_ms)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn defaults_are_valid_and_conflicting_settings_are_named() {
        let config = || Config::new(NodeId(1), [1, 2].map(NodeId));
        assert_eq!(config().check(), Ok(()));
        assert_eq!(Config { settle_ms: 100, ..config() }.check(), Ok(()), "one round is enough");
        assert_eq!(Config::new(NodeId(1), (1..=1000).map(NodeId)).settle_ms, 3300);
        let contradictions = [
            ("candidates", Config { node: NodeId(3), ..config() }),
            ("round_ms", config().at_rounds_of(0)),
            ("settle_ms", Config { settle_ms: 99, ..config() }),
            ("silence_ms", Config { silence_ms: 900, ..config() }),
        ];
        for (name, config) in contradictions {
            assert!(config.check().unwrap_err().to_string().starts_with(name), "{name}");
        }
    }
}
