//! Congestion control: the window of blocks in flight, and the retransmission timeout.
//!
//! Constant loss, as on a radio link or with injected faults, does not slow the sender. The window
//! grows while loss stays at its usual level, and shrinks when overflowing queues raise it. On
//! loopback the only queues are the receivers' buffers, whose sizes are known.

use std::time::Duration;

/// Minimum retransmission timeout.
const MIN_TIMEOUT: Duration = Duration::from_millis(4);
const INITIAL_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_TIMEOUT: Duration = Duration::from_secs(1);

/// Initial and minimum window, in blocks.
const MIN_WINDOW: u64 = 256;

/// The congestion state of a sender.
pub(crate) struct Congestion {
    is_local: bool,
    window: u64,
    /// Whether congestion has occurred. The window then grows more slowly.
    was_congested: bool,
    reduced_at: Duration,
    /// The baseline loss of the network, in thousandths.
    baseline_loss: Option<u64>,
    /// The smoothed round-trip time and its variation, as in TCP (RFC 6298).
    trip: Option<(Duration, Duration)>,
}

impl Congestion {
    pub(crate) fn new(is_local: bool) -> Self {
        let (window, reduced_at) = (MIN_WINDOW, Duration::ZERO);
        Self { is_local, window, was_congested: false, reduced_at, baseline_loss: None, trip: None }
    }

    /// Maximum number of blocks in flight.
    pub(crate) fn window(&self) -> u64 {
        if self.is_local { u64::MAX } else { self.window }
    }

    /// Records a round-trip sample.
    pub(crate) fn answered_after(&mut self, trip: Duration) {
        self.trip = Some(match self.trip {
            None => (trip, trip / 2),
            Some((mean, varies)) => ((mean * 7 + trip) / 8, (varies * 3 + trip.abs_diff(mean)) / 4),
        });
    }

    /// Adjusts the window after a receiver lost `lost` of `sent` consecutive blocks.
    pub(crate) fn lost(&mut self, now: Duration, lost: u64, sent: u64) {
        let share = lost * 1_000 / sent.max(1);
        let baseline_loss =
            self.baseline_loss.map_or(share, |baseline_loss| baseline_loss.min(share));
        // Let the baseline rise slowly, in case the network has become permanently worse.
        self.baseline_loss = Some(baseline_loss + share.saturating_sub(baseline_loss) / 64);
        if share <= baseline_loss * 2 + 100 {
            let more = if self.was_congested { sent / 16 } else { sent };
            self.window = (self.window + more).min(1 << 20);
        } else if now > self.reduced_at + self.wait() {
            (self.was_congested, self.reduced_at) = (true, now);
            self.window = (self.window * 7 / 10).max(MIN_WINDOW);
        }
    }

    /// The number of copies to send of an important datagram, given the baseline loss.
    pub(crate) fn copies(&self) -> usize {
        match self.baseline_loss.unwrap_or(0) {
            0..20 => 1,
            20..100 => 2,
            _ => 3,
        }
    }

    /// The timeout after which a query is repeated.
    pub(crate) fn wait(&self) -> Duration {
        let wait = self.trip.map_or(INITIAL_TIMEOUT, |(mean, varies)| mean + varies * 4);
        wait.clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_alone_slows_nothing_down_and_a_queue_that_overflows_does() {
        let second = Duration::from_secs(1);
        let mut congestion = Congestion::new(false);
        (0..9).for_each(|_| congestion.lost(second, 200, 1_000));
        let wide = congestion.window();
        assert!(
            (wide, congestion.copies()) == (MIN_WINDOW + 9_000, 3),
            "a link that loses a fifth"
        );
        congestion.lost(second, 600, 1_000);
        congestion.lost(second, 600, 1_000);
        assert_eq!(congestion.window(), wide * 7 / 10, "a queue that overflows, once");
        congestion.answered_after(second / 10);
        assert!(congestion.wait() > second / 10);
        assert_eq!(Congestion::new(true).window(), u64::MAX);
    }
}
