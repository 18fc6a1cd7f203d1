//! The limits on clients.

use std::time::Duration;

use crate::resp::RequestLimits;

/// The limits on clients. Tests lower them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub request: RequestLimits,
    /// Maximum size of the requests that wait while the client reads no replies. Many clients send
    /// a whole pipeline before they read.
    pub pipeline_bytes: usize,
    /// Maximum size of a transaction's commands and watched keys.
    pub transaction_bytes: usize,
    /// Maximum size of a reply.
    pub reply_bytes: usize,
    /// Maximum size of a transaction's replies. Also that of its new data and its effects together.
    pub transaction_output_bytes: usize,
    /// The size of the [`Budget`](crate::budget::Budget).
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
            reply_bytes: budget_bytes.min(256 << 20),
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
