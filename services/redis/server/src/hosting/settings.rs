//! The table `[cache]` of a node's file, with its defaults and limits.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use serde::Deserialize;
use synod_cluster::config::Node;
use synod_error::{ErrorMessage, bail, message};
use synod_redis_core::PlannerConfig;
use synod_redis_keyspace::{EventClasses, Policy};

use crate::client::Passwords;
use crate::host::Tunables;

const DAY_MS: u64 = 86_400_000;
/// The smallest memory limit. Each copy of a shard gets a part of it, and an empty one takes 140 KB.
const MIN_MEMORY_BYTES: u64 = 1 << 20;

/// The table as it is written.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(dead_code, reason = "the addresses are read through the declared ports")]
pub(crate) struct CacheSettings {
    /// The announced address of the port that speaks Redis Cluster.
    address: Option<String>,
    /// The announced address of the port that looks like a single Redis server.
    plain_address: Option<String>,
    /// The listen address of the cluster port. Port 0 takes a free one.
    listen: Option<String>,
    /// The listen address of the plain port. Port 0 takes a free one.
    plain_listen: Option<String>,
    /// Whether the cache runs in safe mode. `None` follows the cluster.
    safe: Option<bool>,
    /// The memory for all keys and values on this node. 0 means no limit.
    max_memory_bytes: Option<u64>,
    /// The eviction policy, by its name in Redis.
    eviction: Option<String>,
    /// The number of threads that serve clients.
    threads: Option<usize>,
    /// Maximum number of connections at each of the two ports.
    max_connections: Option<u32>,
    /// Time without a heartbeat after which a primary is replaced.
    failover_timeout_ms: Option<u64>,
    /// Time without an answer after which a primary goes on without its replica.
    replica_timeout_ms: Option<u64>,
    /// Time after which the copies of a silent node are made again on other nodes.
    replace_after_ms: Option<u64>,
    /// Time after which a script is stopped.
    script_timeout_ms: Option<u64>,
    /// The keyspace notifications to publish, in Redis's letters.
    notify_keyspace_events: Option<String>,
    /// Whether the plain port splits a transaction on several slots instead of refusing it.
    split_transactions: Option<bool>,
    /// The file with the password that clients need, on a cluster without TLS.
    password_file: Option<PathBuf>,
    /// Whether the users of a secure cluster may log in without TLS.
    allow_plain_passwords: Option<bool>,
}

/// The checked settings of the cache on one node.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(super) safe: Option<bool>,
    pub(super) tunables: Tunables,
    pub(super) split_transactions: Option<bool>,
    password_file: Option<PathBuf>,
    allow_plain_passwords: Option<bool>,
    pub(super) threads: usize,
    pub(super) max_connections: u32,
    pub(super) failover_timeout_ms: u64,
    pub(super) replica_timeout_ms: u64,
    pub(super) script_timeout_ms: u64,
    pub(super) planner: PlannerConfig,
}

impl Settings {
    /// Reads the password, if there is one. An error names the invalid key.
    pub(crate) fn passwords(&self, file: &Node) -> Result<Passwords, ErrorMessage> {
        Passwords::new(
            "cache",
            "password_file",
            file.tls.as_ref(),
            self.allow_plain_passwords,
            self.password_file.as_deref(),
        )
    }

    /// Checks the table, and fills in the defaults. An error names the invalid key.
    pub(crate) fn checked(file: &CacheSettings) -> Result<Self, ErrorMessage> {
        // The cache shares the node's memory with the other services.
        let default_bytes = (synod_io::capacity::own_memory_bytes() as u64 / 8).min(1 << 30);
        let max_memory_bytes = file.max_memory_bytes.unwrap_or(default_bytes);
        if (1..MIN_MEMORY_BYTES).contains(&max_memory_bytes) {
            bail!("[cache] max_memory_bytes must be 0 (no limit) or at least {MIN_MEMORY_BYTES}");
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
            within("[cache] replace_after_ms", file.replace_after_ms, 2_000..=DAY_MS)?
                .unwrap_or(planner.replace_after_ms);
        let replica_timeout_ms =
            within("[cache] replica_timeout_ms", file.replica_timeout_ms, 1_000..=600_000)?
                .unwrap_or(1_500);
        // A script blocks its thread. A longer one would cost the shard its lease and its replica.
        let longest_ms = replica_timeout_ms.min(1_500);
        let script_timeout_ms =
            within("[cache] script_timeout_ms", file.script_timeout_ms, 1..=longest_ms)?
                .unwrap_or(1_000);
        let events = EventClasses::parse(
            file.notify_keyspace_events.as_deref().unwrap_or_default().as_bytes(),
        );
        let events = events
            .ok_or("[cache] notify_keyspace_events takes only the letters KEg$lshzxetdnmA")?;
        Ok(Self {
            safe: file.safe,
            tunables: Tunables { max_memory_bytes, eviction, events, ..Tunables::default() },
            split_transactions: file.split_transactions,
            password_file: file.password_file.clone(),
            allow_plain_passwords: file.allow_plain_passwords,
            threads: within("[cache] threads", file.threads, 1..=256)?.unwrap_or(0),
            max_connections: within("[cache] max_connections", file.max_connections, 1..=1 << 20)?
                .unwrap_or(10_000),
            // Leases keep their length, so nodes with different timeouts are still safe together.
            failover_timeout_ms: within(
                "[cache] failover_timeout_ms",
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
pub(crate) fn within<T: PartialOrd + std::fmt::Display>(
    key: &str,
    value: Option<T>,
    range: RangeInclusive<T>,
) -> Result<Option<T>, ErrorMessage> {
    match value {
        Some(value) if !range.contains(&value) => {
            Err(message!("{key} is {value}; it must be from {} to {}", range.start(), range.end()))
        }
        value => Ok(value),
    }
}
