//! The accept loop.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Delay after a failed `accept`. Without it, a process that has no free descriptors would spin.
const BACKOFF: Duration = Duration::from_millis(100);
/// Minimum interval between two warnings. All listeners share it, as they share the descriptors.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the next connection. Errors such as `EMFILE` are logged and retried. Cancel safe.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                warn(&error);
                tokio::time::sleep(BACKOFF).await;
            }
        }
    }
}

/// Like [`accept`], but first waits for a permit of `limit`. Meanwhile, new clients wait in the
/// kernel's backlog. Drop the permit when the connection no longer counts. Cancel safe.
///
/// # Panics
/// If `limit` has been closed.
pub async fn accept_limited(
    listener: &TcpListener,
    limit: &Arc<Semaphore>,
) -> (TcpStream, SocketAddr, OwnedSemaphorePermit) {
    let permit = limit.clone().acquire_owned().await.expect("the semaphore is never closed");
    let (stream, peer) = accept(listener).await;
    (stream, peer, permit)
}

/// Runs `handle` in a new task for each connection, at most `max_connections` at a time, and
/// discards the result. Never returns. Dropping the future leaves open connections running.
pub async fn serve<F: Future + Send + 'static>(
    listener: TcpListener,
    max_connections: usize,
    mut handle: impl FnMut(TcpStream) -> F,
) {
    let limit = Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS)));
    loop {
        let (stream, _, permit) = accept_limited(&listener, &limit).await;
        let connection = handle(stream);
        tokio::spawn(async move {
            connection.await;
            drop(permit);
        });
    }
}

fn warn(error: &io::Error) {
    static LAST_WARNING: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST_WARNING.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
        *last = Some(Instant::now());
        tracing::warn!(%error, "cannot accept a connection; retrying");
    }
}
