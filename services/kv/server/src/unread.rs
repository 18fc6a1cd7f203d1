//! Bounds the replies that all clients of a node together have not read.
//!
//! While the bound is exceeded, the node is *congested*. Small replies are still sent. A large reply
//! is replaced by one that makes the client repeat its request, watches pause, and connections that
//! do not drain are closed.

use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use synod_consensus::Refusal;
use synod_kv_core::message::{Answer, Event, Response, Written};
use synod_kv_core::wire::Outcome;
use tokio::time::Instant;

/// Bytes of each connection that do not count, so that small replies touch no shared counter.
const ALLOWANCE_BYTES: usize = 16 << 10;
/// The lowest bound, which is what one connection can hold by default.
const MIN_BOUND_BYTES: usize = 32 << 20;
/// Time that a connection of a congested node has to send one batch of replies.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// One connection's part in the unread replies of the node.
#[derive(Debug)]
pub(crate) struct Unread {
    node_bytes: Gauge,
    max_node_bytes: usize,
    /// This connection's part of `node_bytes`.
    charged_bytes: usize,
    /// The size of the batch that is being sent.
    sending_bytes: usize,
    /// The time since which the connection is charged without having finished a batch.
    since: Option<Instant>,
}

impl Unread {
    pub(crate) fn new(node_bytes: Gauge, quota_bytes: usize) -> Self {
        let max_node_bytes = (quota_bytes / 4).max(MIN_BOUND_BYTES);
        Self { node_bytes, max_node_bytes, charged_bytes: 0, sending_bytes: 0, since: None }
    }

    /// Records that the previous batch is sent, and the size of the next.
    pub(crate) fn begin_batch(&mut self, size_bytes: usize) {
        self.sending_bytes = size_bytes;
        self.since = None;
    }

    /// Charges the current batch, and the `waiting_bytes` of replies behind it.
    pub(crate) fn charge(&mut self, waiting_bytes: usize) {
        let bytes = (self.sending_bytes + waiting_bytes).saturating_sub(ALLOWANCE_BYTES);
        if bytes != self.charged_bytes {
            self.node_bytes.inc_by(bytes as i64 - self.charged_bytes as i64);
            self.charged_bytes = bytes;
        }
        if bytes > 0 && self.sending_bytes > 0 {
            self.since.get_or_insert_with(Instant::now);
        }
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.node_bytes.get() as usize > self.max_node_bytes
    }

    pub(crate) fn is_charged(&self) -> bool {
        self.charged_bytes > 0
    }

    /// Whether the connection must be closed to make room for others.
    pub(crate) fn is_overdue(&self) -> bool {
        self.is_congested() && self.since.is_some_and(|since| since.elapsed() >= DRAIN_TIMEOUT)
    }

    /// The reply to send instead of `outcome`, if that has no room behind `waiting_bytes`.
    pub(crate) fn substitute(&self, outcome: &Outcome, waiting_bytes: usize) -> Option<Outcome> {
        /// Size up to which a substitute would save little.
        const SMALL_BYTES: usize = 256;
        let room_bytes = ALLOWANCE_BYTES.saturating_sub(waiting_bytes).max(SMALL_BYTES);
        if !self.is_congested() || content_bytes(outcome) <= room_bytes {
            return None;
        }
        Some(match outcome {
            // The write is applied. Its repetition gets the response that the session has kept.
            Outcome::Written(_) => Outcome::Unknown,
            _ => Outcome::Refused { refusal: Refusal::Busy, leader: None },
        })
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.node_bytes.dec_by(self.charged_bytes as i64);
    }
}

/// The size of the keys and values in a reply.
fn content_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Read(Answer::Value { entry: Some(entry), .. }) => entry.value.len(),
        Outcome::Read(Answer::Range { entries, .. }) => {
            entries.iter().map(|(key, entry)| key.len() + entry.value.len()).sum()
        }
        Outcome::Read(Answer::Changes { events, .. }) => events.iter().map(Event::size_bytes).sum(),
        Outcome::Written(Response::Written(Written::Txn(done))) => done.size_bytes(),
        Outcome::Written(Response::Mvcc(Ok(done))) | Outcome::Evaluated(Ok(done)) => {
            done.output.size_bytes()
        }
        _ => 0,
    }
}
