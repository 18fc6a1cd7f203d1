//! Makes the periodic timers of all logs on a node fire together.
//!
//! The heartbeats of idle groups then share one wake-up of the leader, one write to each link, and one
//! wake-up of each follower. Timers only fire later than they were set to, which every engine must
//! tolerate. Election timeouts are random, so they are not periodic and stay as they are.

use std::time::Duration;

use synod_engine::Instant;

/// The common ticks are a period and this fraction of it apart. The margin absorbs the delay between
/// a tick and the step that sets the timer again.
const MARGIN_DIVISOR: u64 = 16;

/// A timer is postponed by at most this fraction of its period, so it reaches the ticks gradually.
const MAX_DELAY_DIVISOR: u64 = 8;

/// The duration with which each timer was set again when it last fired.
pub(crate) struct Cadence<T> {
    periods: Vec<(T, Duration)>,
}

impl<T: Copy + Eq> Cadence<T> {
    pub(crate) fn new() -> Self {
        Self { periods: Vec::new() }
    }

    /// Returns the deadline for `timer`, which has fired at `now` and was set again to `deadline`.
    pub(crate) fn adjust(&mut self, timer: T, now: Instant, deadline: Instant) -> Instant {
        let period = deadline.since(now);
        let earlier = self.periods.iter().position(|(other, _)| *other == timer);
        let last_period = earlier.map(|index| self.periods.swap_remove(index).1);
        self.periods.push((timer, period));
        if last_period != Some(period) || period.is_zero() {
            return deadline;
        }

        // All groups of a node share the clock, so equal periods have equal ticks.
        let period_ns = deadline.as_nanos() - now.as_nanos();
        let spacing_ns = period_ns.saturating_add(period_ns / MARGIN_DIVISOR);
        let tick_ns = deadline.as_nanos().checked_next_multiple_of(spacing_ns).unwrap_or(u64::MAX);
        let latest_ns = deadline.as_nanos().saturating_add(period_ns / MAX_DELAY_DIVISOR);
        Instant::from_nanos(tick_ns.min(latest_ns))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const PERIOD: Duration = Duration::from_millis(50);

    #[test]
    fn timers_of_one_period_meet_and_are_never_early() {
        let end = Instant::START + Duration::from_secs(2);
        let first_after_end = |phase_ms| {
            let mut cadence = Cadence::new();
            let mut deadline = Instant::START + Duration::from_millis(phase_ms);
            while deadline < end {
                // The core wakes a little late.
                let now = deadline + Duration::from_micros(30 * phase_ms);
                deadline = cadence.adjust((), now, now + PERIOD);
                assert!((PERIOD..=PERIOD + PERIOD / 8).contains(&deadline.since(now)));
            }
            deadline
        };
        assert_eq!((0..50).map(first_after_end).collect::<BTreeSet<_>>().len(), 1);
    }

    #[test]
    fn a_timer_of_varying_durations_is_not_postponed() {
        let mut cadence = Cadence::new();
        let mut now = Instant::START;
        for after_ms in [300, 417, 599, 301, 0, 0] {
            let deadline = now + Duration::from_millis(after_ms);
            assert_eq!(cadence.adjust((), now, deadline), deadline);
            now = deadline;
        }
    }
}
