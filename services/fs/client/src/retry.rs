//! Retries with backoff, up to a deadline.

use std::time::Duration;

use tokio::time::{Instant, sleep};

const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Growing pauses until a deadline.
#[derive(Clone, Copy)]
pub(crate) struct Retry {
    deadline: Instant,
    pause: Duration,
}

impl Retry {
    pub(crate) fn within(time: Duration) -> Self {
        Self { deadline: Instant::now() + time, pause: MIN_PAUSE }
    }

    /// The timeout of an attempt: `most`, capped at the time left.
    pub(crate) fn left(&self, most: Duration) -> Duration {
        most.min(self.deadline - Instant::now())
    }

    /// Pauses; `false` if no time would be left for another attempt.
    pub(crate) async fn again(&mut self) -> bool {
        if Instant::now() + 2 * self.pause >= self.deadline {
            return false;
        }
        sleep(self.pause).await;
        self.pause = MAX_PAUSE.min(2 * self.pause);
        true
    }
}
