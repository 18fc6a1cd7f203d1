//! Spreads large background writes out while the log is in use.
//!
//! A sync of the log waits for the writes that are ahead of it at the disk. A new segment or a snapshot
//! at full speed therefore delays every commit until it is complete. In small steps with pauses, it
//! delays few commits, and those only a little.
//!
//! The log needs these writes before it has grown too much. They only pause while they are well ahead
//! of the log, and never for an idle log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Time after its last record for which the log counts as in use.
const BUSY_TIME: Duration = Duration::from_millis(20);

/// A pause is this many times as long as the step before it, up to `MAX_PAUSE`.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(5);

/// A write pauses only if it has written this many times as much as the log has meanwhile.
const MIN_LEAD: u64 = 2;

/// The duration of a write, and the log's growth during it, from which it goes on at full speed.
const MAX_PACED_TIME: Duration = Duration::from_secs(15);
const MAX_GROWTH_BYTES: u64 = 128 << 20;

/// The bytes of records that a log has written. Clones refer to the same log.
#[derive(Clone, Debug, Default)]
pub struct Activity(Arc<AtomicU64>);

impl Activity {
    /// Returns the pacer for a background write that begins now.
    pub fn pacer(&self) -> Pacer {
        let now = Instant::now();
        let log_bytes = self.bytes();
        Pacer {
            activity: self.clone(),
            began_at: now,
            resumed_at: now,
            busy_until: now,
            first_log_bytes: log_bytes,
            last_log_bytes: log_bytes,
            max_growth_bytes: MAX_GROWTH_BYTES,
        }
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The pace of one background write.
#[derive(Debug)]
pub struct Pacer {
    activity: Activity,
    began_at: Instant,
    /// The start of the current step.
    resumed_at: Instant,
    busy_until: Instant,
    /// The log's bytes when the write began, and after its last step.
    first_log_bytes: u64,
    last_log_bytes: u64,
    max_growth_bytes: u64,
}

/// The size that the next step of a background write should have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Small, because commits wait behind it.
    Small,
    /// Large, for throughput.
    Large,
}

impl Pacer {
    /// Ends the pauses early enough for a log that refuses writes once it has grown by `room_bytes`.
    pub fn within(self, room_bytes: u64) -> Self {
        // The rest of the write needs the other three quarters, even at full speed.
        Self { max_growth_bytes: self.max_growth_bytes.min(room_bytes / 4), ..self }
    }

    /// Ends a step, after which the write has `written_bytes` in all. May sleep for a few
    /// milliseconds.
    pub fn end_step(&mut self, written_bytes: u64) -> Step {
        let pause = self.pause(Instant::now(), written_bytes);
        if let Some(pause) = pause {
            thread::sleep(pause);
        }
        self.resumed_at = Instant::now();
        if pause.is_some() { Step::Small } else { Step::Large }
    }

    fn pause(&mut self, now: Instant, written_bytes: u64) -> Option<Duration> {
        let log_bytes = self.activity.bytes();
        if std::mem::replace(&mut self.last_log_bytes, log_bytes) != log_bytes {
            self.busy_until = now + BUSY_TIME;
        }

        let growth_bytes = log_bytes - self.first_log_bytes;
        let is_ahead = growth_bytes <= written_bytes / MIN_LEAD;
        let is_overdue =
            growth_bytes >= self.max_growth_bytes || now - self.began_at >= MAX_PACED_TIME;
        let pause = ((now - self.resumed_at) * PAUSE_FACTOR).min(MAX_PAUSE);
        (now < self.busy_until && is_ahead && !is_overdue).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(1);

    fn begin() -> (Activity, Pacer, Instant) {
        let activity = Activity::default();
        activity.add(1 << 30);
        let pacer = activity.pacer();
        let now = pacer.began_at + STEP;
        (activity, pacer, now)
    }

    #[test]
    fn a_write_pauses_only_while_the_log_is_in_use() {
        let (activity, mut pacer, now) = begin();
        assert_eq!(pacer.pause(now, 1000), None);
        activity.add(10);
        assert_eq!(pacer.pause(now, 1000), Some(3 * STEP));
        assert_eq!(pacer.pause(now + BUSY_TIME / 2, 1000), Some(MAX_PAUSE));
        assert_eq!(pacer.pause(now + BUSY_TIME, 1000), None);
    }

    #[test]
    fn a_write_that_is_behind_the_log_catches_up() {
        let (activity, mut pacer, now) = begin();
        activity.add(1000);
        assert_eq!(pacer.pause(now, 1999), None);
        assert!(pacer.pause(now, 2000).is_some());
    }

    #[test]
    fn pauses_leave_most_of_a_small_room() {
        let (activity, pacer, now) = begin();
        let mut pacer = pacer.within(16 << 20);
        activity.add(3 << 20);
        assert!(pacer.pause(now, u64::MAX).is_some());
        activity.add(1 << 20);
        assert_eq!(pacer.pause(now, u64::MAX), None);
    }

    #[test]
    fn pauses_end_after_a_bounded_time_or_growth() {
        let (activity, mut pacer, now) = begin();
        activity.add(10);
        assert_eq!(pacer.pause(now + MAX_PACED_TIME, u64::MAX), None);

        let (activity, mut pacer, now) = begin();
        activity.add(MAX_GROWTH_BYTES as usize);
        assert_eq!(pacer.pause(now, u64::MAX), None);
    }
}
