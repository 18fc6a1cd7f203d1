//! Counts the records that only unread responses keep in memory.
//!
//! A response shares its records with the store, and later with the history, so it costs nearly
//! nothing. Once the history has dropped the response's revision, the response counts in full.

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use synod_http::{BufferCharge, Buffers};
use synod_io::sync::lock;
use synod_kv_core::message::Revision;
use synod_kv_server::Feed;
use tokio::sync::Notify;

/// Interval between checks of the history.
const INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a response may wait for room before it is charged regardless.
const GRACE_TIME: Duration = Duration::from_secs(10);

/// The records of one response. Keep this as long as any of them.
pub(crate) struct Retained {
    /// The history holds the records while it has all events after this revision.
    revision: Revision,
    bytes: usize,
    buffers: Buffers,
    /// The time at which the history dropped the revision.
    unshared_at: OnceLock<Instant>,
    charge: OnceLock<BufferCharge>,
}

impl Retained {
    /// Counts the records, and returns whether that has succeeded.
    fn try_charge(&self) -> bool {
        // Most records are usually still in the store. Charging all responses at once would disconnect
        // prompt readers at each compaction. Meanwhile the full share holds back further large reads.
        let is_overdue = self.unshared_at.get_or_init(Instant::now).elapsed() > GRACE_TIME;
        let reserved = self.buffers.try_reserve_input(self.bytes);
        let charge = reserved.or_else(|| is_overdue.then(|| self.buffers.charge(self.bytes)));
        charge.is_some_and(|charge| self.charge.set(charge).is_ok())
    }
}

/// The responses of a node whose records are not counted yet.
#[derive(Default)]
pub(crate) struct Uncounted {
    responses: Mutex<Vec<Weak<Retained>>>,
    added: Notify,
}

impl Uncounted {
    pub(crate) fn add(&self, buffers: Buffers, revision: Revision, bytes: usize) -> Arc<Retained> {
        let retained = Arc::new(Retained {
            revision,
            bytes,
            buffers,
            unshared_at: OnceLock::new(),
            charge: OnceLock::new(),
        });
        lock(&self.responses).push(Arc::downgrade(&retained));
        self.added.notify_one();
        retained
    }

    /// Charges the responses that outlive their history. Never returns.
    pub(crate) async fn run(&self, feed: &Feed) {
        loop {
            // An idle node has no responses, and should not wake up.
            if lock(&self.responses).is_empty() {
                self.added.notified().await;
            }
            tokio::time::sleep(INTERVAL).await;
            lock(&self.responses).retain(|response| {
                let Some(response) = response.upgrade() else { return false };
                // The feed keeps compacted events for a moment, for watchers that keep up.
                feed.retains(response.revision) || !response.try_charge()
            });
        }
    }
}
