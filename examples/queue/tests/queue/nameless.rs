//! An injected bug: a queue whose offers name the task and not the attempt. Any worker that reports
//! on a task counts as its current worker.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_queue::{Answer, Command, Done, Offer, Query, Queue, Response, Watch};
use synod_replica::{Duties, Orders};

#[derive(Clone, Default)]
pub(crate) struct Nameless(Queue);

impl Nameless {
    /// The current offer of `task`.
    fn offer(&self, task: u64) -> Option<&Offer> {
        self.0.offers().find(|offer| offer.task == task)
    }
}

impl StateMachine for Nameless {
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Frozen = Queue;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        let command = match synod_codec::decode(command).expect("a command of the queue") {
            Command::Done(done) => {
                let attempt = self.offer(done.attempt).map_or(0, |offer| offer.attempt);
                Command::Done(Done { attempt, ..done })
            }
            command => command,
        };
        match self.0.apply(index, &command.encode()) {
            Response::Offered(offer) => Response::Offered(Offer { attempt: offer.task, ..offer }),
            response => response,
        }
    }

    fn read(&self, query: &Query) -> Answer {
        self.0.read(query)
    }

    fn freeze(&self) -> Queue {
        self.0.freeze()
    }

    fn chunks(frozen: &Queue) -> impl Iterator<Item = Bytes> {
        Queue::chunks(frozen)
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        self.0.restore(chunks).map(Self)
    }
}

/// The duties of that queue, otherwise like [`Watch`].
#[derive(Default)]
pub(crate) struct NamelessWatch {
    silent: BTreeSet<u64>,
}

fn restart_timer(offer: &Offer, orders: &mut Orders<u64>) {
    orders.set_timer(offer.task, Duration::from_millis(offer.silence_ms));
}

impl Duties<Nameless> for NamelessWatch {
    type Timer = u64;

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Watch::begin(epoch)
    }

    fn has_begun(queue: &Nameless, epoch: Epoch) -> bool {
        Watch::has_begun(&queue.0, epoch)
    }

    fn start(queue: &Nameless, orders: &mut Orders<u64>) -> Self {
        queue.0.offers().for_each(|offer| restart_timer(offer, orders));
        Self::default()
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<u64>) {
        if let Response::Offered(offer) = response {
            self.silent.remove(&offer.task);
            restart_timer(offer, orders);
        }
    }

    fn fired(&mut self, queue: &Nameless, task: u64, orders: &mut Orders<u64>) {
        if let Some(offer) = queue.offer(task) {
            self.silent.insert(task);
            orders.propose(Command::Expire(orders.epoch(), offer.attempt).encode());
            orders.set_timer(task, Duration::from_secs(1));
        }
    }

    fn asked(
        &mut self,
        queue: &Nameless,
        query: &Query,
        orders: &mut Orders<u64>,
    ) -> Option<Answer> {
        let Query::Working(task) = query else { return None };
        let offer = queue.offer(*task).filter(|_| !self.silent.contains(task));
        offer.inspect(|offer| restart_timer(offer, orders));
        Some(if offer.is_some() { Answer::GoOn } else { Answer::Stop })
    }
}
