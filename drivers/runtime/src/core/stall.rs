//! Detects a disk stall long enough for a leader to transfer leadership.
//!
//! A short stall is harmless: heartbeats, reads and acknowledgements do not wait for the leader's
//! disk, and a majority of followers commits without it. A long stall may never end, and unsynced
//! records pile up. The core checks with its own timer, because the sync thread is stuck.

use std::time::Duration;

use synod_engine::{Instant, Position};

/// Interval between transfer attempts while the stall lasts.
const AGAIN: Duration = Duration::from_secs(1);

/// A watch over the oldest record that is not durable.
#[derive(Debug)]
pub(crate) struct Stall {
    limit: Duration,
    /// A record that was not durable, and when it was first seen to be there. A later one follows once it
    /// is durable: a stall is noticed late by at most the length of the sync before it.
    waiting: Option<(Position, Instant)>,
    /// The time of the next transfer attempt.
    due: Option<Instant>,
}

impl Stall {
    /// Tolerates stalls up to `limit`.
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, waiting: None, due: None }
    }

    /// Updates the persisted and durable positions. Returns whether to transfer leadership now.
    pub(crate) fn update(&mut self, now: Instant, persisted: Position, durable: Position) -> bool {
        // A busy disk always has unsynced records. It stalls only if the same record stays
        // unsynced.
        if self.waiting.is_none_or(|(position, _)| position <= durable) {
            self.waiting = (durable < persisted).then_some((persisted, now));
            self.due = self.waiting.map(|(_, since)| since + self.limit);
        }

        // A transfer can fail, so it is repeated while the stall lasts.
        let is_due = self.due.is_some_and(|due| due <= now);
        if is_due {
            self.due = Some(now + AGAIN);
        }
        is_due
    }

    /// The time of the next check.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    #[test]
    fn a_disk_that_keeps_up_is_never_stalled() {
        let mut stall = Stall::new(LIMIT);
        for second in 0..100 {
            assert!(!stall.update(at(second), Position(second + 5), Position(second)));
        }
        assert!(!stall.update(at(100), Position(104), Position(104)));
        assert_eq!(stall.deadline(), None, "nothing waits, nothing wakes the core");
    }

    #[test]
    fn a_stall_beyond_the_limit_is_reported_repeatedly() {
        let mut stall = Stall::new(LIMIT);
        assert!(!stall.update(at(1), Position(3), Position(2)));
        assert_eq!(stall.deadline(), Some(at(11)));
        assert!(!stall.update(at(10), Position(9), Position(2)), "later records do not prolong it");
        assert!(stall.update(at(11), Position(9), Position(2)));
        assert!(!stall.update(at(11), Position(9), Position(2)));
        assert!(stall.update(at(12), Position(9), Position(2)));
        assert!(!stall.update(at(13), Position(9), Position(3)), "the disk moves again");
        assert_eq!(stall.deadline(), Some(at(23)));
    }
}
