//! Slows a member's periodic tasks down while the master's log is quiet.
//!
//! Each heartbeat and each page of the audit is a linearizable read, which wakes every member.

use std::time::{Duration, Instant};

use synod_consensus::Role;
use synod_io::sync::lock;

use crate::master::Master;

/// Interval between heartbeats on a quiet log. A leader doubts that a server runs after 1 s.
pub(crate) const QUIET_HEARTBEAT: Duration = Duration::from_millis(500);
/// Interval of the other tasks on a quiet log. A multiple, so that they wake with a heartbeat.
pub(crate) const QUIET_PAUSE: Duration = QUIET_HEARTBEAT.saturating_mul(3);
/// The log is quiet after a window with at most [`QUIET_ENTRIES`] entries.
const WINDOW: Duration = Duration::from_secs(2);
/// Enough for the leader's ticks, which go on while the trash holds a file.
const QUIET_ENTRIES: u64 = 2;

/// The recent growth of the log.
pub(crate) struct Activity {
    window_start: Instant,
    /// The index that was applied at the start of the window.
    window_index: u64,
    was_quiet: bool,
}

impl Activity {
    pub(crate) fn new(now: Instant) -> Self {
        Self { window_start: now, window_index: 0, was_quiet: false }
    }

    /// Records the `applied` index. Returns whether the log is quiet.
    fn observe(&mut self, applied: u64, now: Instant) -> bool {
        let is_busy = applied.abs_diff(self.window_index) > QUIET_ENTRIES;
        if is_busy || now - self.window_start >= WINDOW {
            (self.window_start, self.window_index, self.was_quiet) = (now, applied, !is_busy);
        }
        self.was_quiet
    }
}

impl Master {
    pub(crate) fn leads(&self) -> bool {
        self.group.status().log.role == Role::Leader
    }

    pub(crate) fn is_quiet(&self) -> bool {
        let log = self.group.status().log;
        lock(&self.activity).observe(log.applied.0, Instant::now()) && log.leader.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_leave_the_log_quiet_and_a_burst_ends_that_at_once() {
        let start = Instant::now();
        let mut activity = Activity::new(start);
        let mut is_quiet =
            |applied, ms| activity.observe(applied, start + Duration::from_millis(ms));
        assert!(!is_quiet(50, 0));
        assert!(!is_quiet(50, 1_900));
        assert!(is_quiet(51, 2_000));
        assert!(is_quiet(52, 4_250));
        assert!(!is_quiet(55, 4_300));
        assert!(!is_quiet(55, 6_200));
        assert!(is_quiet(55, 6_300));
    }
}
