//! The replicated clock, by which a new leader continues delays and attempts instead of starting them again.
//!
//! The clock counts seconds in the log. It runs only while a leader has something to time, and no wall
//! clock affects it. It never shows more time than has passed, but for [`ERROR_S`]: a leader proposes
//! a tick no earlier than a second after the previous one was due, and only once that one is applied.

use core::time::Duration;

use synod_engine::Instant;
use synod_replica::Orders;

use crate::tasks::Timeout;
use crate::{Command, Queues, Timer};

const TICK: Duration = Duration::from_secs(1);
/// The ticks that can follow a command in the log although their time had passed before it: one that was
/// in flight, and the one that became due meanwhile.
const ERROR_S: u64 = 2;
/// Time after an attempt's logged start within which a worker's reports need no entry in the log.
pub(crate) const UNLOGGED_REPORTS_S: u64 = 10;

impl Queues {
    /// Whether [`Command::StartClock`] was applied.
    pub fn has_clock(&self) -> bool {
        self.clock_s.is_some()
    }

    /// A period that starts now.
    pub(crate) fn timeout(&self, number: u64, duration_ms: u64) -> Timeout {
        Timeout { number, duration_ms, start_s: self.clock_s.unwrap_or(0) }
    }

    /// The ticks since the start of a period.
    pub(crate) fn elapsed_s(&self, timeout: Timeout) -> u64 {
        self.clock_s.unwrap_or(0).saturating_sub(timeout.start_s)
    }

    /// The most time that is left of a period, which may have begun again up to `slack_s` after its start.
    pub(crate) fn remaining(&self, timeout: Timeout, slack_s: u64) -> Duration {
        let certain_s = self.elapsed_s(timeout).saturating_sub(ERROR_S + slack_s);
        Duration::from_millis(timeout.duration_ms).saturating_sub(Duration::from_secs(certain_s))
    }
}

/// The leader's part of the clock.
#[derive(Default)]
pub(crate) struct Ticker {
    /// The value of the next tick, and when it is due. `None` while the clock stands still.
    next: Option<(u64, Instant)>,
}

impl Ticker {
    /// Schedules the next tick, once the previous one is applied.
    pub(crate) fn review(&mut self, queues: &Queues, orders: &mut Orders<Timer>) {
        let Some(clock_s) = queues.clock_s else { return };
        let now = orders.now();
        let due = match self.next {
            Some((value_s, _)) if value_s > clock_s => return,
            // Time that a stalled log has missed is not made up for. It would count for newer commands too.
            Some((_, due)) => now.max(due + TICK),
            None if is_idle(queues) => return,
            None => now + TICK,
        };
        self.next = Some((clock_s + 1, due));
        orders.set_timer(Timer::Tick, due - now);
    }

    pub(crate) fn fired(&mut self, queues: &Queues, orders: &mut Orders<Timer>) {
        // An idle queue writes nothing.
        self.next = self.next.filter(|_| !is_idle(queues));
        if let Some((value_s, _)) = self.next {
            orders.propose(Command::Tick(orders.epoch(), value_s).encode());
            // The proposal may get lost.
            orders.set_timer(Timer::Tick, TICK);
        }
    }
}

fn is_idle(queues: &Queues) -> bool {
    queues.tasks.attempts().is_empty() && queues.tasks.delays().is_empty()
}
