//! The settings of an electing node.

use core::time::Duration;

use synod_engine::quorum::Quorum;
use synod_engine::{ConfigError, NodeId, Sound};

/// One day: far beyond any sensible time, and far from where nanoseconds overflow.
const MAX_MS: u64 = 24 * 60 * 60 * 1000;

/// The voters and timeouts of an election.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    /// This node. If it is not one of the voters it observes.
    pub node: NodeId,
    /// The voters for the election that the node begins at its start. An outer engine instead
    /// passes them with each [`Request::Look`](super::Request::Look).
    pub voters: Quorum,
    /// Time for which a quorum of equal votes waits for a better one. Must exceed the variation in
    /// link delays, or a node may elect a leader that the others abandon. ZooKeeper's
    /// `finalizeWait`, with its default.
    pub finalize_ms: u64,
    /// Initial interval at which a looking node repeats its vote. It doubles after each repetition,
    /// and should cover several round trips. ZooKeeper's `minNotificationInterval`, with its
    /// default.
    pub notify_min_ms: u64,
    /// Maximum interval between repetitions, which bounds the recovery time after lost messages.
    /// ZooKeeper waits a minute, but a vote of 40 bytes is cheap to send more often.
    pub notify_max_ms: u64,
    /// The safety rules in force.
    pub rules: R,
}

impl Config<Sound> {
    /// The defaults for `node` and these voters.
    pub fn new(node: NodeId, voters: impl Into<Quorum>) -> Self {
        Self::with_rules(node, voters, Sound)
    }
}

impl<R> Config<R> {
    /// The defaults for `node` and these voters, keeping `rules`.
    pub fn with_rules(node: NodeId, voters: impl Into<Quorum>, rules: R) -> Self {
        Self {
            node,
            voters: voters.into(),
            finalize_ms: 200,
            notify_min_ms: 200,
            notify_max_ms: 5000,
            rules,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.finalize_ms > MAX_MS, "finalize_ms must be at most a day"),
            (self.notify_min_ms == 0, "notify_min_ms must be above 0"),
            (
                self.notify_max_ms < self.notify_min_ms,
                "notify_max_ms must be at least notify_min_ms",
            ),
            (self.notify_max_ms > MAX_MS, "notify_max_ms must be at most a day"),
        ])
    }

    pub(crate) fn finalize(&self) -> Duration {
        Duration::from_millis(self.finalize_ms)
    }

    /// The interval before the next repetition, after `unchanged` repetitions without a change.
    pub(crate) fn notify(&self, unchanged: u32) -> Duration {
        let factor = 1_u64.checked_shl(unchanged).unwrap_or(u64::MAX);
        Duration::from_millis(self.notify_min_ms.saturating_mul(factor).min(self.notify_max_ms))
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use synod_engine::quorum::Voters;

    use super::*;

    fn config() -> Config {
        Config::new(NodeId(1), Voters::new([1, 2, 3].map(NodeId)))
    }

    #[test]
    fn defaults_are_valid_and_conflicting_settings_are_named() {
        assert_eq!(config().check(), Ok(()));
        let contradictions = [
            ("finalize_ms", Config { finalize_ms: MAX_MS + 1, ..config() }),
            ("notify_min_ms", Config { notify_min_ms: 0, ..config() }),
            ("notify_max_ms must be at least", Config { notify_max_ms: 199, ..config() }),
            ("notify_max_ms must be at most", Config { notify_max_ms: MAX_MS + 1, ..config() }),
        ];
        for (name, config) in contradictions {
            assert!(config.check().unwrap_err().to_string().starts_with(name), "{name}");
        }
    }

    #[test]
    fn the_interval_doubles_up_to_its_bound() {
        let waits = [0, 1, 4, 5, 64].map(|unchanged| config().notify(unchanged).as_millis());
        assert_eq!(waits, [200, 400, 3200, 5000, 5000]);
    }
}
