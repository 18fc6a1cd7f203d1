//! Growing pauses between attempts, up to a deadline.

use core::time::Duration;

use synod_engine::Instant;

const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Backoff {
    deadline: Instant,
    pause: Duration,
}

impl Backoff {
    pub(crate) fn until(deadline: Instant) -> Self {
        Self { deadline, pause: MIN_PAUSE }
    }

    /// The pause before the next attempt; `None` if no time would be left for that attempt.
    pub(crate) fn next_pause(&mut self, now: Instant) -> Option<Duration> {
        let pause = self.pause;
        self.pause = MAX_PAUSE.min(2 * pause);
        (now + 2 * pause < self.deadline).then_some(pause)
    }
}
