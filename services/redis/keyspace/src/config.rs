//! The settings of a keyspace.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug)]
pub struct Config {
    /// Secret key of the hash function, so that clients cannot construct colliding keys.
    pub seed: [u64; 4],
    /// Limit on the memory of keys, values and tables. Zero means no limit.
    pub max_memory_bytes: usize,
    pub policy: Policy,
    /// Maximum length of a string. The default of 64 MiB is copied in some tens of milliseconds.
    pub max_value_bytes: usize,
    /// Maximum length of a reply. `MGET` can name one large value many times.
    pub max_reply_bytes: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            seed: [0; 4],
            max_memory_bytes: 0,
            policy: Policy::NoEviction,
            max_value_bytes: 64 << 20,
            max_reply_bytes: 256 << 20,
        }
    }
}

/// An eviction policy of Redis. The `Volatile` policies evict only keys that have an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Refuses writes that need memory.
    NoEviction,
    AllKeysLru,
    AllKeysLfu,
    AllKeysRandom,
    VolatileLru,
    VolatileLfu,
    VolatileRandom,
    VolatileTtl,
}

impl Policy {
    pub const ALL: [Self; 8] = [
        Self::NoEviction,
        Self::AllKeysLru,
        Self::AllKeysLfu,
        Self::AllKeysRandom,
        Self::VolatileLru,
        Self::VolatileLfu,
        Self::VolatileRandom,
        Self::VolatileTtl,
    ];

    /// The default policy. Safe mode evicts nothing, because an evicted lock can be granted twice.
    pub fn default_for(is_safe: bool) -> Self {
        if is_safe { Self::NoEviction } else { Self::AllKeysLru }
    }

    /// The policy's name in Redis's `maxmemory-policy`.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoEviction => "noeviction",
            Self::AllKeysLru => "allkeys-lru",
            Self::AllKeysLfu => "allkeys-lfu",
            Self::AllKeysRandom => "allkeys-random",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileLfu => "volatile-lfu",
            Self::VolatileRandom => "volatile-random",
            Self::VolatileTtl => "volatile-ttl",
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Policy {
    type Err = UnknownPolicy;

    fn from_str(name: &str) -> Result<Self, UnknownPolicy> {
        let policy = Self::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name));
        policy.ok_or_else(|| UnknownPolicy(name.to_owned()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not an eviction policy; use one of {names}",
    names = Policy::ALL.map(Policy::name).join(", ")
)]
pub struct UnknownPolicy(String);
