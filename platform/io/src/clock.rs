//! The wall clock, and dates in RFC 3339 format.
//!
//! A point in time is the [`Duration`] since 1970-01-01 UTC. The wall clock can jump in both
//! directions, so use [`std::time::Instant`] for timeouts, and [`History`] for the age of something
//! that is about to be deleted.

mod history;

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub use history::{History, StepFile, stamp_ms};

/// The end of the year 9999, the last time that RFC 3339 can express.
const LATEST: Duration = Duration::new(253_402_300_799, 999_999_999);

/// The time since 1970, or zero if the clock is set to an earlier date.
pub fn now() -> Duration {
    since_epoch(SystemTime::now())
}

/// Seconds since 1970.
pub fn now_s() -> u64 {
    now().as_secs()
}

/// Milliseconds since 1970.
pub fn now_ms() -> u64 {
    now().as_millis() as u64
}

/// Milliseconds since 1970, on a clock that does not step after its first use in this process.
pub fn steady_ms() -> u64 {
    static START: LazyLock<(Instant, u64)> = LazyLock::new(|| (Instant::now(), now_ms()));
    START.1 + START.0.elapsed().as_millis() as u64
}

/// Microseconds since 1970.
pub fn now_us() -> u64 {
    now().as_micros() as u64
}

/// Nanoseconds since 1970. The value saturates in the year 2554.
pub fn now_ns() -> u64 {
    now().as_nanos().try_into().unwrap_or(u64::MAX)
}

/// The time from 1970 to `time`, or zero for an earlier date.
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Formats a time as `2026-12-18T19:21:42Z`. Times after the year 9999 are shown as its end.
pub fn format(time: Duration) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + time.min(LATEST)).to_string()
}

/// Like [`format()`], with microseconds: `2026-12-18T19:21:42.191925Z`.
pub fn format_micros(time: Duration) -> String {
    humantime::format_rfc3339_micros(UNIX_EPOCH + time.min(LATEST)).to_string()
}

/// Parses a UTC time such as `2026-12-18T19:21:42Z`. The seconds may have a fraction.
pub fn parse(text: &str) -> Option<Duration> {
    humantime::parse_rfc3339(text).ok().map(since_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_units_read_the_same_clock() {
        let before = now_s();
        let readings = [now_ms() / 1_000, now_us() / 1_000_000, now_ns() / 1_000_000_000];
        let range = before..=now_s();
        assert!(readings.iter().all(|seconds| range.contains(seconds)), "{readings:?}");
    }

    #[test]
    fn dates_round_trip() {
        let time = parse("2026-11-20T21:30:57.191925Z").unwrap();
        assert_eq!(time, Duration::from_micros(1_795_210_257_191_925));
        assert_eq!(format(time), "2026-11-20T21:30:57Z");
        assert_eq!(format_micros(time), "2026-11-20T21:30:57.191925Z");
        assert_eq!(parse("2026-02-30T00:00:00Z"), None);
    }

    #[test]
    fn times_out_of_range_are_clamped() {
        assert_eq!(format(Duration::MAX), "9999-12-31T23:59:59Z");
        assert_eq!(since_epoch(UNIX_EPOCH - Duration::from_secs(1)), Duration::ZERO);
    }
}
