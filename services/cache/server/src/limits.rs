//! The limits on clients, and the budget that bounds the memory of all connections together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::resp::RequestLimits;

/// Memory that each connection may use even if the budget is exhausted, so that large clients
/// cannot lock out small ones.
const FREE_BYTES: usize = 64 << 10;

/// The limits on clients. Tests lower them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub request: RequestLimits,
    /// Maximum size of the requests that wait while the client reads no replies. Many clients send
    /// a whole pipeline before they read.
    pub pipeline_bytes: usize,
    /// Maximum size of a transaction's commands and watched keys.
    pub transaction_bytes: usize,
    /// Maximum size of a transaction's replies. Also that of its new data and its effects together.
    pub transaction_output_bytes: usize,
    /// The size of the [`Budget`].
    pub budget_bytes: usize,
    /// Time for the TLS handshake and authentication. Also the time in which a client must transfer
    /// 64 KiB while a request is incomplete or a reply is unsent.
    pub stall_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        let budget_bytes = (synod_io::capacity::own_memory_bytes() / 8).min(1 << 30);
        Self {
            request: RequestLimits { bytes: (64 << 20) + (64 << 10), arguments: 1 << 20 },
            pipeline_bytes: 128 << 20,
            transaction_bytes: 128 << 20,
            transaction_output_bytes: budget_bytes.min(256 << 20),
            budget_bytes,
            stall_timeout: Duration::from_secs(10),
        }
    }
}

impl Limits {
    /// The limits on a client that has not authenticated. `HELLO` with all options fits.
    pub(crate) fn unauthenticated(self) -> Self {
        let request = RequestLimits { bytes: 16 << 10, arguments: 10 };
        Self { request, pipeline_bytes: request.bytes, ..self }
    }
}

/// The memory that the buffers of all connections of a node share.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    used: Arc<AtomicUsize>,
    limit: usize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Self {
        Self { used: Arc::default(), limit }
    }

    /// Opens an empty charge.
    pub(crate) fn charge(&self) -> Charge {
        Charge { budget: self.clone(), bytes: 0 }
    }

    /// The sum of all charges.
    pub(crate) fn used_bytes(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

/// A share of the [`Budget`], which is returned when dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Budget,
    bytes: usize,
}

impl Charge {
    /// Changes the share to cover `bytes`. Returns `false`, and changes nothing, if they do not fit.
    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) -> bool {
        let (old, new) = (self.bytes, bytes.saturating_sub(FREE_BYTES));
        if new == old {
            return true;
        }
        let Budget { used, limit } = &self.budget;
        let change = |used: usize| (used - old).checked_add(new).filter(|sum| sum <= limit);
        let fits = used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, change).is_ok();
        if fits {
            self.bytes = new;
        }
        fits
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
