//! The knobs, which the relay and all replicas share.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engine::ConfigError;

/// Silence is counted in ticks, not measured: a process that was suspended does not blame its peer for that time.
pub(crate) const TICKS_PER_TIMEOUT: u32 = 5;

/// How a virtual machine is replicated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Config {
    /// Whether the primary has a backup. If so, the guest starts only once it has.
    pub replicated: bool,
    /// A peer that is silent for so long is suspected. 500 ms leave time to answer within a second.
    pub timeout_ms: u64,
    /// The primary's guest waits while the backup is further behind. A fail-over takes up to this much longer.
    pub max_lag_ms: u64,
    /// The primary's guest waits while the backup holds more of the log that it has not replayed.
    pub buffer_bytes: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self { replicated: true, timeout_ms: 500, max_lag_ms: 250, buffer_bytes: 8 << 20 }
    }
}

impl Config {
    /// Whether the knobs can work.
    ///
    /// # Errors
    /// [`ConfigError`] names the first that cannot.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (!(10..=3_600_000).contains(&self.timeout_ms), "timeout_ms is between 10 and 3600000"),
            (!(1..=3_600_000).contains(&self.max_lag_ms), "max_lag_ms is between 1 and 3600000"),
            (self.buffer_bytes == 0, "buffer_bytes is at least 1"),
        ])
    }

    pub(crate) fn tick(&self) -> Duration {
        Duration::from_millis(self.timeout_ms) / TICKS_PER_TIMEOUT
    }
}
