//! Detects slow attempts from the running times of finished ones. This state is not durable.

use core::time::Duration;

use synod_engine::Instant;

use crate::Holder;

/// The factor by which a task must exceed its expected time to get a backup attempt.
const SLOW_FACTOR: u32 = 2;

/// Number of progress increases before a task's rate is trusted. A task may wait and then read all
/// its input at once, so a lack of progress proves nothing.
const MIN_PROGRESS_REPORTS: u32 = 3;

/// A running attempt.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Assignment {
    pub(crate) worker: Holder,
    pub(crate) since: Instant,
    /// Progress, in millionths.
    pub(crate) done: u32,
    progress_reports: u32,
}

impl Assignment {
    pub(crate) fn new(worker: Holder, since: Instant) -> Self {
        Self { worker, since, done: 0, progress_reports: 0 }
    }

    pub(crate) fn progress(&mut self, done: u32) {
        self.progress_reports += u32::from(done > self.done);
        self.done = done.min(1_000_000);
    }
}

/// Running-time statistics of a phase's finished tasks.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub(crate) struct PhaseStats {
    count: u32,
    total: Duration,
    longest: Duration,
    bytes: u64,
}

impl PhaseStats {
    /// Records the running time and input size of a finished task.
    pub(crate) fn record(&mut self, duration: Duration, bytes: u64) {
        self.count += 1;
        self.total += duration;
        self.longest = self.longest.max(duration);
        self.bytes += bytes;
    }

    /// The mean running time, or zero if no task has finished.
    pub(crate) fn mean(&self) -> Duration {
        self.total.checked_div(self.count).unwrap_or_default()
    }

    /// For a slow attempt, its estimated remaining time or else its elapsed time. `None` if it is
    /// not slow, or if no task has finished yet.
    pub(crate) fn slowness(
        &self,
        assignment: &Assignment,
        elapsed: Duration,
        bytes: u64,
    ) -> Option<Duration> {
        let mean = self.total.checked_div(self.count)?;
        let by_size = self.total.as_nanos() * u128::from(bytes) / u128::from(self.bytes.max(1));
        let expected = mean.max(Duration::from_nanos(u64::try_from(by_size).unwrap_or(u64::MAX)));
        if assignment.progress_reports >= MIN_PROGRESS_REPORTS
            && assignment.done > 0
            && elapsed * 4 > expected
        {
            let left =
                elapsed.as_nanos() * u128::from(1_000_000_u32.saturating_sub(assignment.done));
            let left = u64::try_from(left / u128::from(assignment.done)).unwrap_or(u64::MAX);
            let left = Duration::from_nanos(left);
            if left > expected * SLOW_FACTOR {
                return Some(left);
            }
        }
        (elapsed > expected.max(self.longest) * SLOW_FACTOR).then_some(elapsed)
    }
}
