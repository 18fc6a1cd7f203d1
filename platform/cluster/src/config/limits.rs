//! The limits in a node's file. Each default comes from the crate that enforces it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engines::settings::apply_settings;
use synod_runtime::{CompareSchedule, PeerVersion};

/// Bounds; see [`synod_runtime::Limits`] and [`super::ClientLimits`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitSettings {
    peer_version: Option<u16>,
    memory_quota_bytes: Option<usize>,
    disk_reserve_bytes: Option<u64>,
    disk_watch_ms: Option<u64>,
    stall_handover_ms: Option<u64>,
    compare_interval_ms: Option<u64>,
    compare_at_start: Option<bool>,
    log_segment_bytes: Option<u64>,
    pub(super) log_trim_above_bytes: Option<u64>,
    max_unanswered_requests: Option<usize>,
    max_connections: Option<u32>,
    max_in_flight: Option<u32>,
    max_output_bytes: Option<usize>,
    stall_timeout_ms: Option<u64>,
    max_http_connections: Option<usize>,
    etcd_progress_notify_ms: Option<u64>,
    max_rejoin_attempts: Option<u32>,
    /// The guaranteed percentage of the node's resources, by service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) shares: BTreeMap<String, u8>,
}

impl LimitSettings {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn runtime(&self) -> synod_runtime::Limits {
        self.runtime_on(u64::MAX)
    }

    /// The limits of the runtime on a disk of this size.
    pub(super) fn runtime_on(&self, disk_bytes: u64) -> synod_runtime::Limits {
        // Each group's log has its own limit on commands. This one is the highest that a service may
        // choose: with other entries, it still fits into a message between nodes.
        let mut limits = synod_runtime::Limits {
            max_command_bytes: (6 << 20) + (128 << 10),
            ..Default::default()
        };
        super::budget::fit_limits(&mut limits, disk_bytes);
        super::memory::fit_queues(&mut limits, super::memory::usable_bytes());
        apply_settings!(
            limits,
            self,
            disk_reserve_bytes,
            disk_watch_ms,
            stall_handover_ms,
            log_segment_bytes,
            log_trim_above_bytes,
            max_unanswered_requests,
        );
        limits
    }

    /// The quota on the memory of all replicated state. The default depends on this process's limits.
    pub fn memory_quota_bytes(&self) -> usize {
        self.memory_quota_bytes.unwrap_or_else(super::memory::quota_bytes)
    }

    /// The times at which this node has the replicas of its services compared.
    pub fn compare_schedule(&self) -> CompareSchedule {
        let mut schedule = CompareSchedule::default();
        if let Some(interval_ms) = self.compare_interval_ms {
            schedule.interval = (interval_ms > 0).then(|| Duration::from_millis(interval_ms));
        }
        schedule.is_at_start = self.compare_at_start.unwrap_or(schedule.is_at_start);
        schedule
    }

    /// The newest version of the protocol between nodes.
    pub fn peer_version(&self) -> PeerVersion {
        self.peer_version.map_or(PeerVersion::NEWEST, PeerVersion)
    }

    /// The limits of the client protocol's server.
    pub fn native(&self) -> super::ClientLimits {
        let mut limits = super::ClientLimits::default();
        apply_settings!(
            limits,
            self,
            max_connections,
            max_in_flight,
            max_output_bytes,
            stall_timeout_ms,
            max_http_connections,
        );
        limits
    }

    /// Interval between the progress notifications of an idle etcd watch. The default is etcd's.
    pub fn etcd_progress_interval(&self) -> Duration {
        Duration::from_millis(self.etcd_progress_notify_ms.unwrap_or(600_000))
    }

    /// The maximum number of unfinished rejoins in a row, each of which keeps another copy of the
    /// data on the disk. With 0, a damaged node does not rejoin by itself.
    pub fn max_rejoin_attempts(&self) -> u32 {
        self.max_rejoin_attempts.unwrap_or(4)
    }

    /// Whether a damaged node rejoins by itself.
    pub fn rejoins(&self) -> bool {
        self.max_rejoin_attempts() > 0
    }

    pub fn configured_max_connections(&self) -> Option<u32> {
        self.max_connections
    }

    /// Checks the limits.
    /// The error is a message that names the invalid setting.
    pub fn check(&self) -> Result<(), String> {
        if let Some(bytes) = self.log_segment_bytes
            && !((16 << 20..=1 << 30).contains(&bytes) && bytes.is_multiple_of(4096))
        {
            return Err(format!(
                "log_segment_bytes is {bytes}; it must be a multiple of 4096, from 16 MiB (16777216) to \
                 1 GiB (1073741824)"
            ));
        }
        if self.peer_version() < PeerVersion::OLDEST {
            return Err(format!(
                "peer_version is {}, but this program runs only beside release 0.1.6, which has {}; \
                 remove `peer_version`, and either stop all nodes to upgrade, or finish the upgrade \
                 to 0.1.6 first",
                self.peer_version(),
                PeerVersion::OLDEST
            ));
        }
        if self.peer_version() > PeerVersion::NEWEST {
            return Err(format!(
                "peer_version is {}; this program speaks at most {}",
                self.peer_version(),
                PeerVersion::NEWEST
            ));
        }
        let shared_percent: u32 = self.shares.values().copied().map(u32::from).sum();
        let faults = [
            (
                shared_percent > 75 || self.shares.values().any(|percent| *percent == 0),
                "shares are percentages above 0, and together at most 75; the rest is for the other services",
            ),
            (
                self.memory_quota_bytes.is_some_and(|bytes| bytes < 4 << 20),
                "memory_quota_bytes must be at least 4 MiB (4194304)",
            ),
            (self.disk_watch_ms == Some(0), "disk_watch_ms must be above 0"),
            (
                self.stall_handover_ms.is_some_and(|time| !(100..=86_400_000).contains(&time)),
                "stall_handover_ms must be at least 100 and at most one day",
            ),
            (
                self.compare_interval_ms
                    .is_some_and(|time| time != 0 && !(100..=7 * 86_400_000).contains(&time)),
                "compare_interval_ms must be 0, or at least 100 and at most one week",
            ),
            (self.max_unanswered_requests == Some(0), "max_unanswered_requests must be above 0"),
            (self.max_connections == Some(0), "max_connections must be above 0"),
            (self.max_in_flight == Some(0), "max_in_flight must be above 0"),
            (
                self.max_output_bytes.is_some_and(|bytes| bytes < 2 << 20),
                "max_output_bytes must be at least 2 MiB",
            ),
            (
                self.stall_timeout_ms.is_some_and(|time| !(1..=86_400_000).contains(&time)),
                "stall_timeout_ms must be above 0 and at most one day",
            ),
            (
                self.max_http_connections.is_some_and(|count| !(1..=1 << 20).contains(&count)),
                "max_http_connections must be above 0 and at most 1048576",
            ),
            (
                self.etcd_progress_notify_ms
                    .is_some_and(|time| !(100..=86_400_000).contains(&time)),
                "etcd_progress_notify_ms must be at least 100 and at most one day",
            ),
        ];
        match faults.into_iter().find(|(fault, _)| *fault) {
            Some((_, what)) => Err(what.to_owned()),
            None => Ok(()),
        }
    }
}
