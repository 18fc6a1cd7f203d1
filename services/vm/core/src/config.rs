//! The settings that the relay and all replicas share.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engine::ConfigError;

/// Ticks per failure timeout. Silence is counted in ticks, so that a suspended process does not
/// count that time against its peer.
pub(crate) const TICKS_PER_TIMEOUT: u32 = 5;

/// The replication settings of a virtual machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Config {
    /// Whether the primary has a backup. If so, the guest starts only once it has.
    pub replicated: bool,
    /// The silence after which a peer is suspected. The default of 500 ms allows a fail-over within
    /// a second.
    pub timeout_ms: u64,
    /// Maximum lag of the backup before the primary's guest waits. A fail-over takes up to this
    /// much longer.
    pub max_lag_ms: u64,
    /// Maximum size of the backup's unreplayed log before the primary's guest waits.
    pub buffer_bytes: u64,
    /// Whether clients reach the guest without a relay. The relay then causes no handover, and the
    /// guest never waits for an absent relay to take its standard output.
    pub has_own_address: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            replicated: true,
            timeout_ms: 500,
            max_lag_ms: 250,
            buffer_bytes: 8 << 20,
            has_own_address: false,
        }
    }
}

impl Config {
    /// Checks that the settings are valid.
    ///
    /// # Errors
    /// [`ConfigError`] names the first invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (
                !(10..=3_600_000).contains(&self.timeout_ms),
                "timeout_ms must be between 10 and 3600000",
            ),
            (
                !(1..=3_600_000).contains(&self.max_lag_ms),
                "max_lag_ms must be between 1 and 3600000",
            ),
            (self.buffer_bytes == 0, "buffer_bytes must be at least 1"),
        ])
    }

    pub(crate) fn tick(&self) -> Duration {
        Duration::from_millis(self.timeout_ms) / TICKS_PER_TIMEOUT
    }
}
