//! Pings silent clients. That finds dead ones, and keeps idle connections open through proxies.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::frame::{self, Kind};

/// The longest wait. A longer one could overflow the clock.
const MAX_WAIT: Duration = Duration::from_hours(24 * 365);

/// The timing of a server's pings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keepalive {
    /// The silence after which a client is pinged.
    pub(crate) interval: Duration,
    /// The time in which the client must then send anything.
    pub(crate) timeout: Duration,
}

impl Keepalive {
    /// The values of etcd.
    pub(crate) const DEFAULT: Self =
        Self { interval: Duration::from_hours(2), timeout: Duration::from_secs(20) };
}

/// The timer of one connection.
pub(super) struct Pinger {
    keepalive: Keepalive,
    timer: Pin<Box<Sleep>>,
    last_input: Instant,
    awaits_answer: bool,
}

impl Pinger {
    pub(super) fn new(Keepalive { interval, timeout }: Keepalive) -> Self {
        let keepalive =
            Keepalive { interval: interval.min(MAX_WAIT), timeout: timeout.min(MAX_WAIT) };
        let timer = Box::pin(sleep(keepalive.interval));
        Self { keepalive, timer, last_input: Instant::now(), awaits_answer: false }
    }

    pub(super) fn received(&mut self) {
        // A busy connection leaves its timer alone until that fires.
        self.last_input = Instant::now();
        if std::mem::take(&mut self.awaits_answer) {
            self.timer.as_mut().reset(self.last_input + self.keepalive.interval);
        }
    }

    /// Appends a ping when one is due. Ready once the client has missed its time to answer.
    pub(super) fn poll_dead(
        &mut self,
        context: &mut Context<'_>,
        output: &mut Vec<u8>,
    ) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(context));
            if self.awaits_answer {
                return Poll::Ready(());
            }

            let now = Instant::now();
            let mut next = self.last_input + self.keepalive.interval;
            if next <= now {
                frame::put(Kind::PING, 0, 0, &[0; 8], output);
                self.awaits_answer = true;
                next = now + self.keepalive.timeout;
            }
            self.timer.as_mut().reset(next);
        }
    }
}
