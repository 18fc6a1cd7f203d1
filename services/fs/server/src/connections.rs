//! The limits on a chunk server's connections, and their end when it stops.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};

/// Pages of listings that are being built. Further ones wait.
const MAX_LISTINGS: usize = 8;

/// At most `max` connections have a permit. `close` ends only when none has one.
pub(crate) struct Connections {
    max: u32,
    permits: Arc<Semaphore>,
    listings: Semaphore,
    is_closing: watch::Sender<bool>,
}

impl Connections {
    pub(crate) fn new(max: u32) -> Self {
        Self {
            max,
            permits: Arc::new(Semaphore::new(max as usize)),
            listings: Semaphore::new(MAX_LISTINGS),
            is_closing: watch::Sender::new(false),
        }
    }

    pub(crate) fn admit(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }

    pub(crate) async fn listing_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.listings.acquire().await.ok()
    }

    /// Becomes true when connections must end after their current request.
    pub(crate) fn closing(&self) -> watch::Receiver<bool> {
        self.is_closing.subscribe()
    }

    pub(crate) async fn close(&self) {
        self.is_closing.send_replace(true);
        drop(self.permits.acquire_many(self.max).await);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn closing_signals_the_connections_and_waits_for_them() {
        let connections = Connections::new(1);
        let permit = connections.admit();
        assert!(permit.is_some() && connections.admit().is_none());

        let mut close = pin!(connections.close());
        assert!(close.as_mut().now_or_never().is_none() && *connections.closing().borrow());
        drop(permit);
        assert!(close.now_or_never().is_some());
    }
}
