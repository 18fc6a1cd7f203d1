//! The settings of a node that runs the bully algorithm.

use core::time::Duration;

use synod_engine::{ConfigError, NodeId, Sound};

use crate::Candidates;

/// The candidates and the timeouts. All nodes use the same values, apart from `node`.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// All nodes, including this one.
    pub candidates: Candidates,
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Time without a heartbeat after which the leader is considered dead. Should cover several
    /// heartbeats, since some get lost, plus one message delay.
    pub silence_ms: u64,
    /// Maximum message delay, including the receiver's processing time. The algorithm relies on
    /// this bound, and considers a slower node dead.
    pub delay_ms: u64,
    /// The safety rules in force.
    pub rules: R,
}

impl Config<Sound> {
    /// The defaults for `node` among `candidates`, with a leader timeout of one second.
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
        Self { node, candidates, heartbeat_ms: 200, silence_ms: 1000, delay_ms: 200, rules }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (!self.candidates.contains(self.node), "candidates must contain the node itself"),
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (self.delay_ms == 0, "delay_ms must be above 0"),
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

    /// The timeout for a higher node's answer: one round trip.
    pub(crate) fn answer(&self) -> Duration {
        Duration::from_millis(self.delay_ms) * 2
    }

    /// The timeout for the highest live node's announcement. It covers the request to that node,
    /// its own wait for answers, and the announcement's delay.
    pub(crate) fn announcement(&self) -> Duration {
        Duration::from_millis(self.delay_ms) * 4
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
        let contradictions = [
            ("candidates", Config { node: NodeId(3), ..config() }),
            ("heartbeat_ms", Config { heartbeat_ms: 0, ..config() }),
            ("delay_ms", Config { delay_ms: 0, ..config() }),
            ("silence_ms", Config { silence_ms: 400, ..config() }),
        ];
        for (name, config) in contradictions {
            assert!(config.check().unwrap_err().to_string().starts_with(name), "{name}");
        }
    }
}
