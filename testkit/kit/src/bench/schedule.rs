//! The open load: requests are due at a fixed rate, regardless of earlier responses.
//!
//! A closed load waits for each response, so a stalled server gets fewer requests and the stall
//! shows in only one (coordinated omission). Here each request has a due time. Its latency counts
//! from then, even if it had to wait for a free slot.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use crate::bench::Stop;

/// Minimum interval between clock checks. Requests that become due in between start together, and
/// their latency includes the delay.
const TICK: Duration = Duration::from_micros(50);

/// Maximum interval between clock checks, so that a stop request is noticed.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Requests that become due one after the other.
#[derive(Debug)]
pub(crate) struct Schedule {
    begin: Instant,
    /// Interval between two requests, in nanoseconds.
    every_ns: f64,
    /// Holds one permit for each request that is due and not yet taken.
    due: Semaphore,
    made: AtomicU64,
    taken: AtomicU64,
}

impl Schedule {
    /// `per_second` requests from `begin` on.
    pub(crate) fn new(begin: Instant, per_second: f64) -> Self {
        let every_ns = 1e9 / per_second;
        let (made, taken) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { begin, every_ns, due: Semaphore::new(0), made, taken }
    }

    /// Waits for a request that is due; returns since when it is. `None` once the time is over.
    pub(crate) async fn next(&self) -> Option<Instant> {
        self.due.acquire().await.ok()?.forget();
        Some(self.at(self.taken.fetch_add(1, Ordering::Relaxed)))
    }

    /// Lets requests become due until `end` or until it is to `stop`, on a thread of its own.
    pub(crate) fn run(&self, end: Instant, stop: &Stop) {
        let mut made = 0;
        while self.at(made) < end && !*stop.borrow() {
            let now = Instant::now();
            let first = made;
            while self.at(made) <= now && self.at(made) < end {
                made += 1;
            }
            self.due.add_permits((made - first) as usize);
            let pause = self.at(made).min(end).saturating_duration_since(now);
            thread::sleep(pause.clamp(TICK, LONGEST_PAUSE));
        }
        self.made.store(made, Ordering::Relaxed);
        self.due.close();
    }

    /// Counts the requests due at or after `from` that were never taken. Call after the run.
    pub(crate) fn dropped(&self, from: Instant) -> u64 {
        let (taken, made) = (self.taken.load(Ordering::Relaxed), self.made.load(Ordering::Relaxed));
        (taken..made).filter(|request| self.at(*request) >= from).count() as u64
    }

    /// The due time of the request with this number.
    fn at(&self, request: u64) -> Instant {
        self.begin + Duration::from_nanos((request as f64 * self.every_ns) as u64)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[test]
    fn requests_are_due_at_the_rate_and_what_nobody_takes_is_dropped() {
        let begin = Instant::now();
        let schedule = Schedule::new(begin, 10_000.0);
        let end = begin + Duration::from_millis(20);
        schedule.run(end, &watch::channel(false).1);
        assert_eq!(schedule.due.available_permits(), 200);
        assert_eq!(schedule.dropped(begin), 200);
        assert_eq!(schedule.dropped(begin + Duration::from_millis(10)), 100);
    }

    #[tokio::test]
    async fn a_request_is_due_when_it_should_have_started() {
        let begin = Instant::now();
        let schedule = Schedule::new(begin, 1_000.0);
        schedule.run(begin + Duration::from_millis(3), &watch::channel(false).1);
        assert_eq!(schedule.next().await, None, "the time is over");
        let schedule = Schedule::new(begin, 1_000.0);
        schedule.due.add_permits(2);
        assert_eq!(schedule.next().await, Some(begin));
        assert_eq!(schedule.next().await, Some(begin + Duration::from_millis(1)));
    }
}
