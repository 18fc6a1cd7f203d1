//! The core's input from other threads: disk progress, stop requests, and news of peers. The
//! requests of an engine that runs beside logs wait here too.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

use synod_engine::{Engine, Input, NodeId, Position, SmallMap, TaskId, Token};
use synod_io::sync::lock;
use tokio::sync::Notify;

use crate::core::inbox::Stop;

/// Input that waits for the core.
pub(crate) struct Mail<E: Engine> {
    waiting: Mutex<Waiting<E>>,
    pub(crate) wake: Notify,
    max_requests: usize,
}

pub(crate) struct Waiting<E: Engine> {
    /// The position up to which records are durable.
    pub(crate) durable: Position,
    pub(crate) requests: VecDeque<Asked<E>>,
    /// New peers that have been recorded.
    pub(crate) met: Vec<NodeId>,
    /// The latest addresses of each node whose name was resolved again.
    pub(crate) resolved: SmallMap<NodeId, Vec<SocketAddr>>,
    pub(crate) stop: Option<Stop>,
}

/// Input from the local user.
pub(crate) enum Asked<E: Engine> {
    Request(Token, E::Request),
    Cancel(Token),
    /// The output is behind a function, so that only engines with tasks need one that crosses threads.
    Done(TaskId, Box<dyn FnOnce() -> E::Output + Send>),
}

impl<E: Engine> Asked<E> {
    pub(crate) fn into_input(self) -> Input<E> {
        match self {
            Self::Request(token, request) => Input::Request { token, request },
            Self::Cancel(token) => Input::Cancel(token),
            Self::Done(id, output) => Input::TaskDone { id, output: output() },
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("too many requests wait; nothing was changed; try again")]
pub struct Busy;

impl<E: Engine> Default for Waiting<E> {
    fn default() -> Self {
        let durable = Position::default();
        let requests = VecDeque::new();
        Self { durable, requests, met: Vec::new(), resolved: SmallMap::new(), stop: None }
    }
}

impl<E: Engine> Mail<E> {
    pub(crate) fn new(max_requests: usize) -> Self {
        Self { waiting: Mutex::default(), wake: Notify::new(), max_requests }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting<E>> {
        lock(&self.waiting)
    }

    /// Adds input and wakes the core.
    pub(crate) fn put(&self, leave: impl FnOnce(&mut Waiting<E>)) {
        leave(&mut self.lock());
        self.wake.notify_one();
    }

    /// Queues a request, if there is room.
    pub(crate) fn ask(&self, asked: Asked<E>) -> Result<(), Busy> {
        let mut waiting = self.lock();
        if waiting.requests.len() >= self.max_requests {
            return Err(Busy);
        }
        waiting.requests.push_back(asked);
        drop(waiting);
        self.wake.notify_one();
        Ok(())
    }

    /// The node shall stop; the first reason stays, but nothing stays graceful after a failure.
    pub(crate) fn stop(&self, stop: Stop) {
        self.put(|waiting| match &waiting.stop {
            None | Some(Stop::Gracefully) => waiting.stop = Some(stop),
            Some(Stop::Abruptly | Stop::Damaged(_) | Stop::Fatal(_)) => {}
        });
    }

    /// Moves all input into `taken`. Requests move only after the previous ones are handled, so
    /// that a backlog stays here, where it is bounded.
    pub(crate) fn take(&self, taken: &mut Waiting<E>) {
        let mut waiting = self.lock();
        taken.durable = waiting.durable;
        taken.met.append(&mut waiting.met);
        taken.resolved.extend(std::mem::take(&mut waiting.resolved));
        taken.stop = waiting.stop.take().or(taken.stop.take());
        if taken.requests.is_empty() {
            taken.requests.append(&mut waiting.requests);
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::basic::{Paxos, Request};

    use super::*;

    fn ask(mail: &Mail<Paxos>, token: u64) -> Result<(), Busy> {
        mail.ask(Asked::Request(Token(token), Request::Propose("v".into())))
    }

    #[test]
    fn a_backlog_stays_in_the_bounded_queue() {
        let mail = Mail::new(2);
        let mut taken = Waiting::default();
        assert_eq!([1, 2, 3].map(|token| ask(&mail, token)), [Ok(()), Ok(()), Err(Busy)]);
        mail.take(&mut taken);
        assert_eq!([4, 5, 6].map(|token| ask(&mail, token)), [Ok(()), Ok(()), Err(Busy)]);
        mail.put(|waiting| waiting.durable = Position(7));
        mail.take(&mut taken);
        assert_eq!((taken.requests.len(), taken.durable), (2, Position(7)), "the core is behind");
        assert_eq!(ask(&mail, 7), Err(Busy));
        taken.requests.clear();
        mail.take(&mut taken);
        assert_eq!((taken.requests.len(), ask(&mail, 8)), (2, Ok(())));
    }

    #[test]
    fn the_first_reason_to_stop_stays_unless_it_was_graceful() {
        let mail = Mail::<Paxos>::new(1);
        let mut taken = Waiting::default();
        mail.stop(Stop::Gracefully);
        mail.stop(Stop::Fatal("first".into()));
        mail.stop(Stop::Fatal("second".into()));
        mail.take(&mut taken);
        assert_eq!(taken.stop, Some(Stop::Fatal("first".into())));
    }
}
