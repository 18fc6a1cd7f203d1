//! The chunk servers that a client prefers or avoids.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use synod_engine::{Instant, NodeId};

/// Time for which a failed server is avoided. By then the master knows if it is down.
const SUSPICION: Duration = Duration::from_secs(10);

/// A client's knowledge of the chunk servers, which all its operations share.
#[derive(Default)]
pub struct Peers {
    pub(crate) near: Option<NodeId>,
    failed_at: BTreeMap<NodeId, Instant>,
}

impl Peers {
    /// Reads and pushes go to the server `near` first, if it has the chunk.
    #[must_use]
    pub fn new(near: Option<NodeId>) -> Self {
        Self { near, failed_at: BTreeMap::new() }
    }

    /// Records that `server` has failed.
    pub fn suspect(&mut self, server: NodeId, now: Instant) {
        self.failed_at.insert(server, now);
    }

    /// The servers that have failed recently, the latest first.
    pub fn suspects(&mut self, now: Instant) -> Vec<NodeId> {
        self.failed_at.retain(|_, failed_at| now - *failed_at < SUSPICION);
        let mut suspects: Vec<NodeId> = self.failed_at.keys().copied().collect();
        suspects.sort_by_key(|server| Reverse(self.failed_at[server]));
        suspects
    }
}
