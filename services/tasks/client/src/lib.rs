//! Communication between the parts of synod's cluster manager.
//!
//! | module | contents |
//! |---|---|
//! | [`http`] | requests, and finding the master among the nodes |
//! | [`link`] | the connection between an agent and the master |
//! | [`recordio`] | the event streams of Mesos |
//! | [`read`], [`mod@write`] | conversion between Mesos v1 JSON and the types of [`synod_tasks`] |
//! | [`command`] | the programs and health checks in that JSON |

pub mod command;
pub mod http;
pub mod link;
pub mod read;
pub mod recordio;
pub mod write;

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::{Instant, UNIX_EPOCH};

/// Returns 64 random bits.
#[must_use]
pub fn random() -> u64 {
    RandomState::new().hash_one(Instant::now())
}

/// Milliseconds since 1970, on a clock that does not step while this process lives.
#[must_use]
pub fn now_ms() -> u64 {
    static START: LazyLock<(Instant, u64)> = LazyLock::new(|| {
        (Instant::now(), UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64)
    });
    START.1 + START.0.elapsed().as_millis() as u64
}
