//! The time for which a node may serve a session, because no other node can end it.
//!
//! The leader expires a session in two steps, each longer than half its timeout: it waits for a renewal,
//! commits a probe, and waits again. A linearizable read needs no disk, and shows that the node has
//! applied every entry that was committed when the read began. If no probe for the session is among
//! them, the session outlives the start of that read by half its timeout.

/// A connection's knowledge of its session. Times are of the node's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    timeout_ms: u64,
    /// The last applied renewal was committed after this time.
    renewed_ms: u64,
    /// A probe that may concern the session was committed after this time. Later reads do not count.
    probed_ms: Option<u64>,
}

impl Lease {
    /// The lease of a connection whose handshake is proposed now.
    pub(super) fn new(timeout_ms: i32, now_ms: u64) -> Self {
        Self { timeout_ms: timeout_ms.unsigned_abs().into(), renewed_ms: now_ms, probed_ms: None }
    }

    /// Records an applied renewal. `confirmed_ms` is the start of the last completed read.
    pub(super) fn renew(&mut self, confirmed_ms: u64) {
        self.renewed_ms = self.renewed_ms.max(confirmed_ms);
        self.probed_ms = None;
    }

    /// Records an applied probe.
    pub(super) fn probe(&mut self, now_ms: u64, confirmed_ms: u64) {
        // An earlier probe is for other sessions. `Expiry` does not count it, even if it lags.
        if now_ms >= self.renewed_ms + self.timeout_ms / 2 {
            self.probed_ms.get_or_insert(confirmed_ms);
        }
    }

    /// Whether the connection must close.
    pub(super) fn is_over(&self, now_ms: u64, confirmed_ms: u64) -> bool {
        // A renewal is good for the whole timeout, but the client needs time to find another server.
        let after_renewal_ms = self.renewed_ms + self.timeout_ms * 2 / 3;
        let after_read_ms = self.probed_ms.unwrap_or(confirmed_ms) + self.timeout_ms / 2;
        now_ms > after_renewal_ms.max(after_read_ms)
    }
}
