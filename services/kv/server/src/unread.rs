//! Counts the replies that a client has not read in the buffers of the service.
//!
//! While they fill its share, the node is *congested*. Small replies are still sent. A large reply
//! is replaced by one that makes the client repeat its request, and watches pause.

use prometheus_client::metrics::gauge::Gauge;
use synod_consensus::Refusal;
use synod_http::{BufferCharge, Buffers};
use synod_kv_core::message::{Answer, Event, Response, Written};
use synod_kv_core::wire::Outcome;

/// Bytes of each connection that do not count, so that small replies touch no shared counter.
const ALLOWANCE_BYTES: usize = 16 << 10;
/// Replies that all connections may hold even if watches, which never drain, have filled the share.
const MIN_NODE_BYTES: i64 = 4 << 20;

/// One connection's part in the unread replies of the node.
#[derive(Debug)]
pub(crate) struct Unread {
    buffers: Buffers,
    charge: BufferCharge,
    node_bytes: Gauge,
    /// This connection's part of `node_bytes`.
    charged_bytes: usize,
    /// The size of the batch that is being sent.
    pub(crate) sending_bytes: usize,
}

impl Unread {
    pub(crate) fn new(node_bytes: Gauge, buffers: Buffers) -> Self {
        Self { charge: buffers.charge(0), buffers, node_bytes, charged_bytes: 0, sending_bytes: 0 }
    }

    /// Charges the current batch, and the `waiting_bytes` of replies behind it.
    pub(crate) fn charge(&mut self, waiting_bytes: usize) {
        let bytes = (self.sending_bytes + waiting_bytes).saturating_sub(ALLOWANCE_BYTES);
        if bytes != self.charged_bytes {
            self.node_bytes.inc_by(bytes as i64 - self.charged_bytes as i64);
            self.charged_bytes = bytes;
            self.charge.set(bytes);
        }
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.node_bytes.get() > MIN_NODE_BYTES && self.buffers.is_congested()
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
