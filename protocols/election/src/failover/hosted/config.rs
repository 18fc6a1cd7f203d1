//! The settings of a host.

use core::time::Duration;

use synod_engine::{ConfigError, NodeId, Sound};

/// The timeouts of the election. All hosts must use the same values, apart from `node`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config<R = Sound> {
    pub node: NodeId,
    pub heartbeat_ms: u64,
    /// Time without a lease request after which a primary is suspected.
    pub timeout_ms: u64,
    /// Length of a lease. The gap to `timeout_ms` allows for clocks that run at different rates.
    pub lease_ms: u64,
    /// Base delay before a copy stands, in which it learns the positions of the other copies.
    pub stand_ms: u64,
    /// Maximum time for which a primary pauses to wait for a replica: during a handover, and at
    /// the start of an epoch.
    pub pause_ms: u64,
    /// The vote rules in force, from [`failover::RULES`](crate::failover::RULES).
    pub vote_rules: R,
    /// The other rules in force, from [`RULES`](super::RULES).
    pub rules: R,
}

impl Config<Sound> {
    /// The defaults for `node`. A failed primary is replaced in less than three seconds.
    pub fn new(node: NodeId) -> Self {
        Self::with_rules(node, Sound, Sound)
    }
}

impl<R> Config<R> {
    /// The defaults for `node`, keeping the given rules.
    pub fn with_rules(node: NodeId, vote_rules: R, rules: R) -> Self {
        Self {
            node,
            heartbeat_ms: 200,
            timeout_ms: 2000,
            lease_ms: 1700,
            stand_ms: 100,
            pause_ms: 1000,
            vote_rules,
            rules,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (
                self.lease_ms <= self.heartbeat_ms.saturating_mul(2),
                "lease_ms must be above two heartbeats",
            ),
            (self.timeout_ms <= self.lease_ms, "timeout_ms must be above lease_ms"),
            (self.stand_ms == 0, "stand_ms must be above 0"),
            (self.pause_ms == 0, "pause_ms must be above 0"),
        ])
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    pub(super) fn stand(&self) -> Duration {
        Duration::from_millis(self.stand_ms)
    }

    pub(super) fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms)
    }
}
