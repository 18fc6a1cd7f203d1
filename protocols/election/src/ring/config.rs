//! The settings of a node in a ring.

use alloc::sync::Arc;
use core::time::Duration;

use synod_engine::{ConfigError, NodeId, Sound};

use crate::Candidates;

/// The ring order, the algorithm and the timeouts. All nodes use the same values, apart from
/// `node`.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// All nodes, including this one.
    pub candidates: Candidates,
    /// All nodes, in the order in which tokens travel. The first follows the last.
    pub order: Arc<[NodeId]>,
    /// The election algorithm.
    pub variant: Variant,
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Time without a heartbeat after which the leader is considered dead. Should cover several
    /// heartbeats, since some get lost, plus one message delay.
    pub silence_ms: u64,
    /// Maximum message delay, including the receiver's processing time.
    pub delay_ms: u64,
    /// Number of attempts to pass a token before the successor is skipped.
    pub tries: u32,
    /// The safety rules in force.
    pub rules: R,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Variant {
    /// A token is stopped by a higher id: few messages.
    ChangRoberts,
    /// All tokens go all the way round: every node sees all participants.
    LeLann,
}

impl Config<Sound> {
    /// The defaults for `node` in this ring: Chang-Roberts, with a leader timeout of one second.
    pub fn new(node: NodeId, order: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, order, Sound)
    }
}

impl<R> Config<R> {
    /// The defaults for `node` in this ring, keeping `rules`.
    pub fn with_rules(node: NodeId, order: impl IntoIterator<Item = NodeId>, rules: R) -> Self {
        let order: Arc<[NodeId]> = order.into_iter().collect();
        Self {
            node,
            candidates: Candidates::new(order.iter().copied()),
            order,
            variant: Variant::ChangRoberts,
            heartbeat_ms: 200,
            silence_ms: 1000,
            delay_ms: 100,
            tries: 3,
            rules,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        let is_ring = self.order.len() == self.candidates.len()
            && self.candidates.iter().all(|node| self.order.contains(&node));
        ConfigError::among([
            (!self.candidates.contains(self.node), "candidates must contain the node itself"),
            (!is_ring, "order must name each candidate once"),
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (self.delay_ms == 0, "delay_ms must be above 0"),
            (self.tries == 0, "tries must be above 0"),
            (
                self.silence_ms <= self.heartbeat_ms.saturating_add(self.delay_ms),
                "silence_ms must be above heartbeat_ms and delay_ms together",
            ),
        ])
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    pub(crate) fn silence(&self) -> Duration {
        Duration::from_millis(self.silence_ms)
    }

    /// The timeout for the acknowledgement of a token.
    pub(crate) fn taking(&self) -> Duration {
        Duration::from_millis(self.delay_ms) * 2
    }

    /// The timeout of a round. It covers two laps until the highest token returns, one for the
    /// announcement, and the time to skip dead nodes.
    pub(crate) fn round(&self) -> Duration {
        let nodes = self.order.len() as u32;
        Duration::from_millis(self.delay_ms) * 3 * nodes + self.taking() * self.tries * nodes
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn defaults_are_valid_and_conflicting_settings_are_named() {
        let config = || Config::new(NodeId(1), [2, 1].map(NodeId));
        assert_eq!(config().check(), Ok(()));
        let contradictions = [
            ("candidates", Config { node: NodeId(3), ..config() }),
            ("order", Config { order: [1, 2, 2].map(NodeId).into(), ..config() }),
            ("heartbeat_ms", Config { heartbeat_ms: 0, ..config() }),
            ("delay_ms", Config { delay_ms: 0, ..config() }),
            ("tries", Config { tries: 0, ..config() }),
            ("silence_ms", Config { silence_ms: 300, ..config() }),
        ];
        for (name, config) in contradictions {
            assert!(config.check().unwrap_err().to_string().starts_with(name), "{name}");
        }
    }
}
