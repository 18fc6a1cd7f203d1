//! The settings of replicated logs. Engines that have the same setting use the same name.

use serde::{Deserialize, Serialize};
use synod_log::{Bounds, Lease, Timing};

/// The settings of a replicated log. `None` keeps the engine's default. See [`Bounds`], [`Timing`]
/// and [`synod_raft::Config`] for their meanings, and [`synod_zab::Config`] for ZAB's own.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSettings {
    pub election_timeout_min_ms: Option<u64>,
    pub election_timeout_max_ms: Option<u64>,
    pub heartbeat_ms: Option<u64>,
    pub sync_limit_ms: Option<u64>,
    pub init_limit_ms: Option<u64>,
    pub snapshot_growth: Option<u32>,
    pub snapshot_every: Option<u64>,
    pub snapshot_every_bytes: Option<usize>,
    pub keep_log_bytes: Option<usize>,
    pub max_cached_log_bytes: Option<usize>,
    pub max_log_bytes: Option<usize>,
    pub max_uncommitted_bytes: Option<usize>,
    /// 0 disables takeover by priority.
    pub priority_takeover_ms: Option<u64>,
    /// Unset disables hibernation.
    pub hibernate_after_heartbeats: Option<u32>,
    pub forward_proposals: Option<bool>,
    pub max_forwarded_bytes: Option<usize>,
    pub max_in_flight_appends: Option<usize>,
    pub max_in_flight_bytes: Option<usize>,
    /// Unset disables leases.
    pub lease_max_drift_percent: Option<u8>,
    /// Randomized in simulations. Not settable in files.
    #[serde(skip)]
    pub max_append_bytes: Option<usize>,
    /// The service's limit on command size. Not settable in files.
    #[serde(skip)]
    pub max_command_bytes: Option<usize>,
}

/// Copies the listed settings that are set from `$settings` to `$target`.
#[macro_export]
macro_rules! apply_settings {
    ($target:expr, $settings:expr, $($setting:ident),+ $(,)?) => {
        $(if let Some(value) = $settings.$setting { $target.$setting = value; })+
    };
}
pub use apply_settings;

impl LogSettings {
    /// The limits on what a node accepts, sends and keeps.
    pub(crate) fn bounds(&self) -> Bounds {
        let mut bounds = Bounds::default();
        apply_settings!(
            bounds,
            self,
            max_append_bytes,
            max_in_flight_appends,
            max_in_flight_bytes,
            max_command_bytes,
            max_uncommitted_bytes,
            max_forwarded_bytes,
            snapshot_growth,
            snapshot_every,
            snapshot_every_bytes,
            keep_log_bytes,
            max_cached_log_bytes,
            max_log_bytes,
        );
        bounds
    }

    /// The heartbeat, election and lease timing, for engines that elect by timeout.
    pub(crate) fn timing(&self) -> Timing {
        let mut timing = Timing::default();
        apply_settings!(
            timing,
            self,
            election_timeout_min_ms,
            election_timeout_max_ms,
            heartbeat_ms
        );
        timing.lease =
            self.lease_max_drift_percent.map(|max_drift_percent| Lease { max_drift_percent });
        timing
    }

    /// The delay before a voter of higher priority takes over, given the engine's default.
    pub(crate) fn takeover_ms(&self, default: Option<u64>) -> Option<u64> {
        match self.priority_takeover_ms {
            Some(0) => None,
            Some(takeover_ms) => Some(takeover_ms),
            None => default,
        }
    }

    /// Whether all settings are unset.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
