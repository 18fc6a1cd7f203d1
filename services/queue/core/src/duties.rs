//! The leader's duties: they end the attempts of silent workers, and the delays that have passed.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_replica::{Duties, Orders};

use crate::clock::{Ticker, UNLOGGED_REPORTS_S};
use crate::{Answer, Command, Query, Question, Queues, Response, State};

/// Interval at which a command is proposed again until it is applied.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum number of timers for which a sweep is started.
const MIN_SWEPT: usize = 1_000;
/// Maximum number of delays that one command ends.
const MAX_BATCH: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Timer {
    /// Fires at once after a change. Duties see the state only when a timer fires.
    Review,
    /// The silence of this attempt.
    Attempt(u64),
    /// The delay with this number.
    Delay(u64),
    /// The next tick of the replicated clock.
    Tick,
}

/// Keeps one timer for each attempt and for each delay.
#[derive(Default)]
pub struct Watch {
    /// The attempts and the delays that have a timer.
    timed: BTreeSet<Timer>,
    /// Attempts whose expiry was proposed. Their leases must not be extended any more.
    silent: BTreeSet<u64>,
    /// The number of the newest delay that got a timer.
    newest_delay: u64,
    /// Delays that have passed since the last review.
    passed: Vec<u64>,
    ticker: Ticker,
}

impl Watch {
    fn set_timer(&mut self, timer: Timer, after: Duration, orders: &mut Orders<Timer>) {
        self.timed.insert(timer);
        orders.set_timer(timer, after);
    }

    fn review(&mut self, queues: &Queues, orders: &mut Orders<Timer>) {
        // Only new delays get a timer, so a repeated request extends none.
        for (delay, address) in queues.tasks.delays().range(self.newest_delay + 1..) {
            let timeout = queues.tasks.indexed(address, State::Delayed).timeout;
            self.set_timer(Timer::Delay(*delay), queues.remaining(timeout, 0), orders);
        }
        self.newest_delay = queues.delays;
        self.ticker.review(queues, orders);

        // A new leader may find many delays that end together.
        for delays in core::mem::take(&mut self.passed).chunks(MAX_BATCH) {
            orders.propose(Command::EndDelays(orders.epoch(), delays.to_vec()).encode());
        }

        // Responses do not name the attempts and delays that they end. With long timeouts, their
        // timers would pile up, so they are swept once they are half of all.
        let needed = queues.tasks.attempts().len() + queues.tasks.delays().len();
        if self.timed.len() >= MIN_SWEPT.max(2 * needed) {
            let ended = self.timed.iter().copied().filter(|timer| !is_needed(queues, *timer));
            for timer in Vec::from_iter(ended) {
                self.forget(timer);
                orders.cancel_timer(timer);
            }
        }
    }

    fn forget(&mut self, timer: Timer) {
        self.timed.remove(&timer);
        if let Timer::Attempt(attempt) = timer {
            self.silent.remove(&attempt);
        }
    }
}

fn is_needed(queues: &Queues, timer: Timer) -> bool {
    match timer {
        Timer::Review | Timer::Tick => true,
        Timer::Attempt(attempt) => queues.tasks.attempts().contains_key(&attempt),
        Timer::Delay(delay) => queues.tasks.delays().contains_key(&delay),
    }
}

impl Duties<Queues> for Watch {
    type Timer = Timer;

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(Command::Begin(epoch).encode())
    }

    fn has_begun(queues: &Queues, epoch: Epoch) -> bool {
        queues.counters.duties_epoch == epoch
    }

    fn start(queues: &Queues, orders: &mut Orders<Timer>) -> Self {
        let mut watch = Self::default();
        for (attempt, address) in queues.tasks.attempts() {
            let timeout = queues.tasks.indexed(address, State::Taken).timeout;
            let remaining = queues.remaining(timeout, UNLOGGED_REPORTS_S);
            watch.set_timer(Timer::Attempt(*attempt), remaining, orders);
        }
        watch.review(queues, orders);
        watch
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<Timer>) {
        match response {
            Response::Offered(offer) if !self.silent.contains(&offer.attempt) => {
                let silence = Duration::from_millis(offer.silence_ms);
                self.set_timer(Timer::Attempt(offer.attempt), silence, orders);
            }
            Response::Pushed(_)
            | Response::Done
            | Response::Failed(_)
            | Response::Purged(_)
            | Response::Noted => {}
            _ => return,
        }
        orders.set_timer(Timer::Review, Duration::ZERO);
    }

    fn fired(&mut self, queues: &Queues, timer: Timer, orders: &mut Orders<Timer>) {
        match timer {
            Timer::Review => return self.review(queues, orders),
            Timer::Tick => return self.ticker.fired(queues, orders),
            _ if !is_needed(queues, timer) => return self.forget(timer),
            Timer::Attempt(attempt) => {
                self.silent.insert(attempt);
                orders.propose(Command::Expire(orders.epoch(), attempt).encode());
            }
            Timer::Delay(delay) => {
                self.passed.push(delay);
                orders.set_timer(Timer::Review, Duration::ZERO);
            }
        }
        // The proposal may get lost.
        orders.set_timer(timer, RETRY_INTERVAL);
    }

    fn asked(
        &mut self,
        queues: &Queues,
        query: &Query,
        orders: &mut Orders<Timer>,
    ) -> Option<Answer> {
        let Query::About(name, Question::Working { attempt }) = query else { return None };
        let running = queues.attempted(name, *attempt).filter(|_| !self.silent.contains(attempt));
        let Some(address) = running else { return Some(Answer::Stop) };
        let timeout = queues.tasks.indexed(&address, State::Taken).timeout;
        let silence = Duration::from_millis(timeout.duration_ms);
        self.set_timer(Timer::Attempt(*attempt), silence, orders);

        // The next leader knows only the log, and must not end the attempt before the promised time.
        if queues.elapsed_s(timeout) > UNLOGGED_REPORTS_S {
            orders.propose(Command::Renew(*attempt).encode());
            return Some(Answer::AskLeader);
        }
        Some(Answer::GoOn)
    }
}
