//! The leader's duties: expire the attempts of workers that are silent for too long.

use alloc::collections::BTreeSet;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_replica::{Duties, Orders};

use crate::{Answer, Command, Offer, Query, Queue, Response};

/// Interval at which an expiry is proposed again until it is applied.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The timer that cancels those of finished attempts. No attempt has this number.
const SWEEP: u64 = 0;
/// Minimum number of finished attempts for which a sweep is started.
const MIN_SWEPT: usize = 1_000;

/// Watches the workers, with one timer per attempt.
#[derive(Default)]
pub struct Watch {
    /// The attempts that have a timer.
    timed: BTreeSet<u64>,
    /// Attempts whose expiry was proposed. Their leases must not be extended any more.
    silent: BTreeSet<u64>,
    /// Number of tasks that were reported as done since the last sweep.
    finished: usize,
}

impl Watch {
    fn restart_timer(&mut self, offer: &Offer, orders: &mut Orders<u64>) {
        self.timed.insert(offer.attempt);
        orders.set_timer(offer.attempt, Duration::from_millis(offer.silence_ms));
    }

    fn sweep(&mut self, queue: &Queue, orders: &mut Orders<u64>) {
        self.finished = 0;
        self.timed.retain(|attempt| {
            let is_running = queue.offer(*attempt).is_some();
            if !is_running {
                self.silent.remove(attempt);
                orders.cancel_timer(*attempt);
            }
            is_running
        });
    }
}

impl Duties<Queue> for Watch {
    type Timer = u64;

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(Command::Begin(epoch).encode())
    }

    fn has_begun(queue: &Queue, epoch: Epoch) -> bool {
        queue.duties_epoch() == epoch
    }

    fn start(queue: &Queue, orders: &mut Orders<u64>) -> Self {
        let mut watch = Self::default();
        queue.offers().for_each(|offer| watch.restart_timer(offer, orders));
        watch
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<u64>) {
        match response {
            Response::Offered(offer) if !self.silent.contains(&offer.attempt) => {
                self.restart_timer(offer, orders);
            }
            // This response does not name its attempt. With a long timeout, the timers of finished
            // attempts would pile up, so they are swept once they are half of all.
            Response::Done => {
                self.finished += 1;
                if self.finished >= MIN_SWEPT.max(self.timed.len() / 2) {
                    orders.set_timer(SWEEP, Duration::ZERO);
                }
            }
            _ => {}
        }
    }

    fn fired(&mut self, queue: &Queue, attempt: u64, orders: &mut Orders<u64>) {
        if attempt == SWEEP {
            return self.sweep(queue, orders);
        }
        if queue.offer(attempt).is_none() {
            self.timed.remove(&attempt);
            self.silent.remove(&attempt);
            return;
        }
        self.silent.insert(attempt);
        orders.propose(Command::Expire(orders.epoch(), attempt).encode());
        orders.set_timer(attempt, RETRY_INTERVAL);
    }

    fn asked(&mut self, queue: &Queue, query: &Query, orders: &mut Orders<u64>) -> Option<Answer> {
        let Query::Working(attempt) = query else { return None };
        let held = queue.offer(*attempt).filter(|_| !self.silent.contains(attempt));
        held.inspect(|offer| self.restart_timer(offer, orders));
        Some(if held.is_some() { Answer::GoOn } else { Answer::Stop })
    }
}
