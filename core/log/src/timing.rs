//! Heartbeat, election timeout and lease settings for protocols that elect by timeout, such as Raft
//! and Multi-Paxos.

use core::time::Duration;

use synod_engine::ConfigError;

use crate::Lease;

/// One day: far beyond any sensible timeout, and far from where nanoseconds overflow.
pub const MAX_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1000;

/// The heartbeat interval, election timeouts and lease setting. The defaults suit a cluster within
/// one data centre.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// The shortest election timeout. Several heartbeats, so that one lost or late heartbeat is not
    /// taken for a dead leader.
    pub election_timeout_min_ms: u64,
    /// The longest election timeout. Twice the shortest, so that split votes are rare (Raft's
    /// thesis §9.3).
    pub election_timeout_max_ms: u64,
    /// Interval between heartbeats. Far above the round-trip time, far below the election timeout.
    pub heartbeat_ms: u64,
    /// Enables leases, so that a leader can read without asking a majority each time (Raft's thesis
    /// §6.4.1). Off by default, because it needs a bound on the drift of all nodes' clocks. Before
    /// restarting a node without leases, or with a shorter `election_timeout_min_ms`, keep it down
    /// for the old `election_timeout_min_ms`.
    pub lease: Option<Lease>,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            election_timeout_min_ms: 300,
            election_timeout_max_ms: 600,
            heartbeat_ms: 50,
            lease: None,
        }
    }
}

impl Timing {
    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (
                self.election_timeout_min_ms / 2 < self.heartbeat_ms,
                "election_timeout_min_ms must be at least twice heartbeat_ms",
            ),
            (
                self.election_timeout_max_ms <= self.election_timeout_min_ms,
                "election_timeout_max_ms must be above election_timeout_min_ms",
            ),
            (
                self.election_timeout_max_ms > MAX_TIMEOUT_MS,
                "election_timeout_max_ms must be at most one day",
            ),
            (
                self.lease.is_some_and(|lease| lease.max_drift_percent > 50),
                "lease.max_drift_percent must be at most 50",
            ),
        ])
    }

    /// The interval between heartbeats.
    #[must_use]
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    /// The shortest election timeout.
    #[must_use]
    pub fn election_timeout_min(&self) -> Duration {
        Duration::from_millis(self.election_timeout_min_ms)
    }

    /// The longest election timeout.
    #[must_use]
    pub fn election_timeout_max(&self) -> Duration {
        Duration::from_millis(self.election_timeout_max_ms)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    /// For each limit, the last valid value passes and the first invalid one gives an error that
    /// names the setting.
    #[test]
    fn every_setting_is_validated_at_its_limit() {
        type Set = fn(&mut Timing, u64);
        let day_ms = 86_400_000;
        let settings: [(&str, Set, u64, u64); 5] = [
            ("heartbeat_ms", |timing, to| timing.heartbeat_ms = to, 1, 0),
            ("election_timeout_min_ms", |timing, to| timing.election_timeout_min_ms = to, 100, 99),
            ("election_timeout_max_ms", |timing, to| timing.election_timeout_max_ms = to, 301, 300),
            (
                "election_timeout_max_ms",
                |timing, to| timing.election_timeout_max_ms = to,
                day_ms,
                day_ms + 1,
            ),
            (
                "lease",
                |timing, to| timing.lease = Some(Lease { max_drift_percent: to as u8 }),
                50,
                51,
            ),
        ];
        for (name, set, passes, refused) in settings {
            let mut timing = Timing::default();
            set(&mut timing, passes);
            assert_eq!(timing.check(), Ok(()), "{name} {passes}");
            set(&mut timing, refused);
            let fault = timing.check().expect_err(name).to_string();
            assert!(fault.starts_with(name), "{name} {refused}: {fault}");
        }
    }

    #[test]
    fn conflicting_settings_are_named_without_overflow() {
        let mut timing = Timing::default();
        assert_eq!(timing.check(), Ok(()));
        timing.election_timeout_max_ms = timing.election_timeout_min_ms;
        let fault = timing.check().unwrap_err().to_string();
        assert!(fault.starts_with("election_timeout_max_ms"), "{fault}");
        (timing.heartbeat_ms, timing.election_timeout_max_ms) = (u64::MAX, u64::MAX);
        assert!(timing.check().is_err());
    }
}
