//! The counters of replication, for `INFO` and the metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Totals since the start of the host.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(super) full_copies: Counter,
    pub(super) resumed: Counter,
    pub(super) not_resumed: Counter,
    pub(super) sent_bytes: Counter,
    pub(super) received_bytes: Counter,
    pub(super) imports: Counter,
    pub(super) failed_imports: Counter,
    /// Asks the supervisor for a report before the next is due.
    pub(super) report_now: Notify,
}

#[derive(Debug, Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }
}

impl Counters {
    /// The name, description and value of each counter. The first five have Redis's names.
    pub(crate) fn rows(&self) -> [(&'static str, &'static str, u64); 7] {
        [
            ("sync_full", "Full copies that primaries began to send", &self.full_copies),
            ("sync_partial_ok", "Streams that resumed without a full copy", &self.resumed),
            ("sync_partial_err", "Full copies for replicas that had data", &self.not_resumed),
            ("total_net_repl_output_bytes", "Bytes sent to other hosts' copies", &self.sent_bytes),
            ("total_net_repl_input_bytes", "Bytes of data from other hosts", &self.received_bytes),
            ("slot_imports", "Ranges of slots that were received completely", &self.imports),
            ("slot_imports_failed", "Transfers of slots that broke off", &self.failed_imports),
        ]
        .map(|(name, help, counter)| (name, help, counter.0.load(Ordering::Relaxed)))
    }
}
