//! The settings of a client.

use std::time::Duration;

use synod_api::limits::MAX_UNANSWERED;
use synod_engine::ClusterId;
use tokio::sync::Semaphore;

/// The settings of a client. The defaults suit a cluster on one continent.
#[derive(Clone, Debug)]
pub struct Options {
    /// The expected cluster. `None` stands for that of the connector, or else for any.
    pub cluster: Option<ClusterId>,
    /// Timeout of a call, after which it fails as not done or unknown. The default of 5 s covers
    /// several leader changes.
    pub timeout_ms: u64,
    /// Timeout for opening a connection to any server, including the handshake. Several servers are
    /// tried concurrently. The default is 1 s: a slower attempt is better restarted.
    pub open_timeout_ms: u64,
    /// Time for which a server with calls in flight may be silent before the client switches
    /// servers. The default of 2 s abandons a suspended leader before calls time out.
    pub stall_timeout_ms: u64,
    /// Maximum calls in flight over all clones of the client, at least 1. Further calls wait. The
    /// default of 2,048 is the store's window of unanswered writes per session.
    pub max_in_flight: usize,
    /// Session lease after the client's last command, in replicated time. With the default of 60 s,
    /// the session survives a process suspension of that length. A write in flight still ends after
    /// `timeout_ms`.
    pub lease_ms: u64,
}

/// Caps a duration so that adding it to an instant cannot overflow.
pub(crate) fn bounded(time: Duration) -> Duration {
    const YEAR: Duration = Duration::from_secs(365 * 86_400);
    time.min(YEAR)
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cluster: None,
            timeout_ms: 5_000,
            open_timeout_ms: 1_000,
            stall_timeout_ms: 2_000,
            max_in_flight: MAX_UNANSWERED as usize,
            lease_ms: 60_000,
        }
    }
}

impl Options {
    pub(crate) fn timeout(&self) -> Duration {
        bounded(Duration::from_millis(self.timeout_ms))
    }

    pub(crate) fn open_timeout(&self) -> Duration {
        bounded(Duration::from_millis(self.open_timeout_ms))
    }

    pub(crate) fn stall_timeout(&self) -> Duration {
        bounded(Duration::from_millis(self.stall_timeout_ms))
    }

    pub(crate) fn max_in_flight(&self) -> usize {
        self.max_in_flight.clamp(1, Semaphore::MAX_PERMITS)
    }
}
