//! The sender's measurements of time: when blocks were sent, and how long queries take.

use std::collections::VecDeque;
use std::time::Duration;

/// Bounds and initial value of the retransmission timeout.
const MIN_TIMEOUT: Duration = Duration::from_millis(4);
const INITIAL_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of batches whose times are kept. The oldest is forgotten first.
const MAX_BATCHES: usize = 4_096;

/// The times of recent batches and queries.
#[derive(Clone, Default)]
pub(crate) struct Timing {
    /// The stamp after each batch of blocks, and the time at which the batch was sent.
    batches: VecDeque<(u64, Duration)>,
    /// The smoothed round-trip time of queries and its variation, as in TCP (RFC 6298).
    trip: Option<(Duration, Duration)>,
}

impl Timing {
    /// Records a batch that brought the number of blocks sent to `stamp`.
    pub(crate) fn sent(&mut self, now: Duration, stamp: u64) {
        if self.batches.len() == MAX_BATCHES {
            self.batches.pop_front();
        }
        self.batches.push_back((stamp, now));
    }

    /// The time since the number of blocks sent reached `stamp`. A lower bound for a forgotten batch.
    pub(crate) fn since(&self, now: Duration, stamp: u64) -> Duration {
        let batch = self.batches.partition_point(|(after, _)| *after < stamp);
        self.batches.get(batch).map_or(Duration::ZERO, |(_, at)| now.saturating_sub(*at))
    }

    /// Records the round trip of a query.
    pub(crate) fn answered_after(&mut self, trip: Duration) {
        self.trip = Some(match self.trip {
            None => (trip, trip / 2),
            Some((mean, varies)) => ((mean * 7 + trip) / 8, (varies * 3 + trip.abs_diff(mean)) / 4),
        });
    }

    /// The timeout after which a query is repeated.
    pub(crate) fn timeout(&self) -> Duration {
        let timeout = self.trip.map_or(INITIAL_TIMEOUT, |(mean, varies)| mean + varies * 4);
        timeout.clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }
}
