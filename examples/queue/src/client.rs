//! The rules for clients of the queue, independent of the transport.

use alloc::sync::Arc;
use core::time::Duration;

use synod_engine::Instant;

use crate::{Done, Offer, Push, Take};

/// Numbers the requests of one client, which sends one at a time. An unanswered request is sent
/// again unchanged, to any node.
#[derive(Clone, Debug)]
pub struct Client {
    id: u64,
    number: u64,
}

impl Client {
    /// Creates a client. The id must be unique, so choose it at random.
    #[must_use]
    pub fn new(id: u64) -> Self {
        Self { id, number: 0 }
    }

    fn next(&mut self) -> (Option<u64>, u64) {
        self.number += 1;
        (Some(self.id), self.number)
    }

    /// Builds a request that adds a task.
    pub fn push(&mut self, work: impl Into<Arc<str>>) -> Push {
        let (client, number) = self.next();
        Push { client, number, work: work.into() }
    }

    /// Builds a request for a task.
    pub fn take(&mut self, silence: Duration) -> Take {
        let (client, number) = self.next();
        Take { client, number, silence_ms: silence.as_millis() as u64 }
    }

    /// Builds a request that reports a task as done.
    pub fn done(&mut self, attempt: u64) -> Done {
        let (client, number) = self.next();
        Done { client, number, attempt }
    }
}

/// A worker's lease on a task.
#[derive(Clone, Debug)]
pub struct Hold {
    /// The task.
    pub offer: Offer,
    until: Instant,
}

impl Hold {
    /// Starts the lease for an offer whose request was first sent at `asked`.
    #[must_use]
    pub fn new(offer: Offer, asked: Instant) -> Self {
        let until = asked + Duration::from_millis(offer.silence_ms);
        Self { offer, until }
    }

    /// Extends the lease after a report sent at `asked` was answered with [`GoOn`](crate::Answer::GoOn).
    pub fn go_on(&mut self, asked: Instant) {
        self.until = self.until.max(asked + Duration::from_millis(self.offer.silence_ms));
    }

    /// The time at which the worker must stop. A worker should report three times per lease.
    #[must_use]
    pub fn until(&self) -> Instant {
        self.until
    }
}
