//! The defaults and the limits of the settings in `[cache]`.

use std::ops::RangeInclusive;

use synod_cache_core::PlannerConfig;
use synod_cache_keyspace::Policy;
use synod_cluster::config::CacheSettings;

const DAY_MS: u64 = 86_400_000;
/// The smallest memory limit. Each copy of a shard gets a part of it, and an empty one takes 140 KB.
const MIN_MEMORY_BYTES: u64 = 1 << 20;

/// The checked settings of the cache on one node.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) safe: Option<bool>,
    pub(super) max_memory_bytes: u64,
    pub(super) eviction: Option<Policy>,
    pub(super) threads: usize,
    pub(super) max_connections: u32,
    pub(super) failover_timeout_ms: u64,
    pub(super) replica_timeout_ms: u64,
    pub(super) script_timeout_ms: u64,
    pub(super) planner: PlannerConfig,
}

impl Settings {
    /// Checks the settings of a node's file, and fills in the defaults.
    ///
    /// # Errors
    /// A message that names the invalid key.
    pub fn new(file: &CacheSettings) -> Result<Self, String> {
        let max_memory_bytes = file.max_memory_bytes.unwrap_or(1 << 30);
        if (1..MIN_MEMORY_BYTES).contains(&max_memory_bytes) {
            return Err(format!(
                "[cache] max_memory_bytes must be 0 (no limit) or at least {MIN_MEMORY_BYTES}"
            ));
        }
        let eviction = file.eviction.as_deref().map(|name| {
            name.parse::<Policy>().map_err(|_| {
                let known = Policy::ALL.map(|policy| policy.to_string()).join(", ");
                format!("[cache] eviction = {name:?} is none of {known}")
            })
        });
        let eviction = eviction.transpose()?;
        if file.safe == Some(true) && eviction.is_some_and(|policy| policy != Policy::NoEviction) {
            return Err("[cache] safe mode allows only eviction = \"noeviction\": an evicted lock is granted twice".into());
        }
        let mut planner = PlannerConfig::default();
        planner.replace_after_ms =
            within("replace_after_ms", file.replace_after_ms, 2_000..=DAY_MS)?
                .unwrap_or(planner.replace_after_ms);
        let replica_timeout_ms =
            within("replica_timeout_ms", file.replica_timeout_ms, 1_000..=600_000)?
                .unwrap_or(1_500);
        // A script blocks its thread. A longer one would cost the shard its lease and its replica.
        let longest_ms = replica_timeout_ms.min(1_500);
        let script_timeout_ms =
            within("script_timeout_ms", file.script_timeout_ms, 1..=longest_ms)?.unwrap_or(1_000);
        Ok(Self {
            safe: file.safe,
            max_memory_bytes,
            eviction,
            threads: within("threads", file.threads, 1..=256)?.unwrap_or(0),
            max_connections: within("max_connections", file.max_connections, 1..=1 << 20)?
                .unwrap_or(10_000),
            // Leases keep their length, so nodes with different timeouts are still safe together.
            failover_timeout_ms: within(
                "failover_timeout_ms",
                file.failover_timeout_ms,
                2_000..=600_000,
            )?
            .unwrap_or(2_000),
            replica_timeout_ms,
            script_timeout_ms,
            planner,
        })
    }
}

/// Returns `value`, unless it is set and outside `range`.
fn within<T: PartialOrd + std::fmt::Display>(
    key: &str,
    value: Option<T>,
    range: RangeInclusive<T>,
) -> Result<Option<T>, String> {
    match value {
        Some(value) if !range.contains(&value) => Err(format!(
            "[cache] {key} is {value}; it must be from {} to {}",
            range.start(),
            range.end()
        )),
        value => Ok(value),
    }
}
