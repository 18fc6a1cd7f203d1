//! The leader's duties: expire the attempts of workers that are silent for too long.

use alloc::collections::BTreeSet;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_replica::{Duties, Orders};

use crate::{Answer, Command, Offer, Query, Queue, Response};

/// Interval at which an expiry is proposed again until it is applied.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the workers, with one timer per attempt.
#[derive(Default)]
pub struct Watch {
    /// Attempts whose expiry was proposed. Their leases must not be extended any more.
    silent: BTreeSet<u64>,
}

fn restart_timer(offer: &Offer, orders: &mut Orders<u64>) {
    orders.set_timer(offer.attempt, Duration::from_millis(offer.silence_ms));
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
        queue.offers().for_each(|offer| restart_timer(offer, orders));
        Self::default()
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<u64>) {
        if let Response::Offered(offer) = response
            && !self.silent.contains(&offer.attempt)
        {
            restart_timer(offer, orders);
        }
    }

    fn fired(&mut self, queue: &Queue, attempt: u64, orders: &mut Orders<u64>) {
        if queue.offer(attempt).is_none() {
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
        held.inspect(|offer| restart_timer(offer, orders));
        Some(if held.is_some() { Answer::GoOn } else { Answer::Stop })
    }
}
