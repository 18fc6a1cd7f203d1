//! The monotonic clock on which leases and deadlines are measured. It starts at its first use.

use std::sync::LazyLock;

use synod_engine::Instant;

static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

/// The current time, to compare with a lease.
pub(crate) fn now() -> Instant {
    Instant::START + ORIGIN.elapsed()
}

/// The current time in milliseconds. It starts at 34 years, so that saved keys can have been written
/// before this process began.
pub(crate) fn now_ms() -> u64 {
    (1 << 40) + ORIGIN.elapsed().as_millis() as u64
}
