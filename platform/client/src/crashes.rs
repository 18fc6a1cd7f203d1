//! Keeps one request from ending one server after another.
//!
//! A server that crashes closes its connections without a goodbye. A request that meets this once is
//! repeated, as in any failover. If it meets it at a second server, it may be the cause, and is given
//! up at the next connection. A server that is back at once has not crashed, and does not count.

use std::time::Duration;

use synod_engine::{NodeId, SmallMap};
use tokio::time::Instant;

/// Time that a server needs at least to restart.
const RESTART_TIME: Duration = Duration::from_secs(1);

/// The time at which each server last broke off.
#[derive(Debug, Default)]
pub(crate) struct Breaks(SmallMap<NodeId, Instant>);

impl Breaks {
    pub(crate) fn record(&mut self, server: NodeId) {
        self.0.insert(server, Instant::now());
    }

    /// Returns `server`, which has just accepted a connection, if it has survived its last break.
    pub(crate) fn survivor(&mut self, server: NodeId) -> Option<NodeId> {
        self.0.remove(&server).filter(|at| at.elapsed() < RESTART_TIME).map(|_| server)
    }
}

/// The servers that broke off while they had one request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Crashes([Option<NodeId>; 2]);

impl Crashes {
    pub(crate) fn record(&mut self, server: NodeId) {
        if !self.0.contains(&Some(server))
            && let Some(free) = self.0.iter_mut().find(|entry| entry.is_none())
        {
            *free = Some(server);
        }
    }

    /// Forgets the break of `survivor`. Returns whether the request must be given up.
    pub(crate) fn are_too_many(&mut self, survivor: Option<NodeId>) -> bool {
        self.0 = self.0.map(|entry| entry.filter(|_| entry != survivor));
        self.0.iter().all(Option::is_some)
    }
}
