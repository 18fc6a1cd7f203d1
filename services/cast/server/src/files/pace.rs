//! How much may be under way, and how long an answer may take.
//!
//! A network that always loses its share is no reason to wait: radio links do, and so does who tries this out. More may be
//! under way as long as no more is lost than usual; where queues overflow, less is from then on. On one machine there is no
//! queue but the receivers' own, whose room is known.

use std::time::Duration;

/// An answer is never asked for again sooner.
const LEAST_WAIT: Duration = Duration::from_millis(4);
const FIRST_WAIT: Duration = Duration::from_millis(50);
const MOST_WAIT: Duration = Duration::from_secs(1);

/// Blocks under way in the beginning, and at least.
const LEAST_WINDOW: u64 = 256;

/// See the module.
pub(crate) struct Pace {
    is_local: bool,
    window: u64,
    /// Whether a queue has overflowed: what fits is found out more slowly from then on.
    is_careful: bool,
    yielded_at: Duration,
    /// What the network loses anyway, of a thousand.
    usual: Option<u64>,
    /// Smoothed, and how much it varies, as TCP reckons it (RFC 6298).
    trip: Option<(Duration, Duration)>,
}

impl Pace {
    pub(crate) fn new(is_local: bool) -> Self {
        let (window, yielded_at) = (LEAST_WINDOW, Duration::ZERO);
        Self { is_local, window, is_careful: false, yielded_at, usual: None, trip: None }
    }

    /// So many blocks may be under way.
    pub(crate) fn window(&self) -> u64 {
        if self.is_local { u64::MAX } else { self.window }
    }

    /// A question was answered so long after it had been asked.
    pub(crate) fn answered_after(&mut self, trip: Duration) {
        self.trip = Some(match self.trip {
            None => (trip, trip / 2),
            Some((mean, varies)) => ((mean * 7 + trip) / 8, (varies * 3 + trip.abs_diff(mean)) / 4),
        });
    }

    /// Of so many blocks in a row, so many did not arrive somewhere.
    pub(crate) fn lost(&mut self, now: Duration, lost: u64, sent: u64) {
        let share = lost * 1_000 / sent.max(1);
        let usual = self.usual.map_or(share, |usual| usual.min(share));
        // It may become worse for good.
        self.usual = Some(usual + share.saturating_sub(usual) / 64);
        if share <= usual * 2 + 100 {
            let more = if self.is_careful { sent / 16 } else { sent };
            self.window = (self.window + more).min(1 << 20);
        } else if now > self.yielded_at + self.wait() {
            (self.is_careful, self.yielded_at) = (true, now);
            self.window = (self.window * 7 / 10).max(LEAST_WINDOW);
        }
    }

    /// How often to say what must not be lost: each time may be in vain.
    pub(crate) fn copies(&self) -> usize {
        match self.usual.unwrap_or(0) {
            0..20 => 1,
            20..100 => 2,
            _ => 3,
        }
    }

    /// How long to wait for an answer before asking again.
    pub(crate) fn wait(&self) -> Duration {
        let wait = self.trip.map_or(FIRST_WAIT, |(mean, varies)| mean + varies * 4);
        wait.clamp(LEAST_WAIT, MOST_WAIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_alone_slows_nothing_down_and_a_queue_that_overflows_does() {
        let second = Duration::from_secs(1);
        let mut pace = Pace::new(false);
        (0..9).for_each(|_| pace.lost(second, 200, 1_000));
        let wide = pace.window();
        assert!((wide, pace.copies()) == (LEAST_WINDOW + 9_000, 3), "a link that loses a fifth");
        pace.lost(second, 600, 1_000);
        pace.lost(second, 600, 1_000);
        assert_eq!(pace.window(), wide * 7 / 10, "a queue that overflows, once");
        pace.answered_after(second / 10);
        assert!(pace.wait() > second / 10);
        assert_eq!(Pace::new(true).window(), u64::MAX);
    }
}
