//! Runs a computation over all chunks off the async threads, and limits how often.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// A result is reused for this multiple of the time that it took, so scans use 5 % of a core at most.
const REUSE_FACTOR: u32 = 20;

/// The last result, and the time until which it is reused.
#[derive(Default)]
pub(crate) struct Scan<T>(Arc<Mutex<Option<(T, Instant)>>>);

impl<T: Clone + Send + 'static> Scan<T> {
    /// The result is stored even if the caller gives up, so the next caller gets it at once.
    pub(crate) async fn run(&self, scan: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let mut last = self.0.clone().lock_owned().await;
        if let Some((result, _)) = last.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Some(result.clone());
        }
        let work = spawn_blocking(move || {
            let start = Instant::now();
            let result = scan();
            *last = Some((result.clone(), Instant::now() + start.elapsed() * REUSE_FACTOR));
            result
        });
        work.await.ok()
    }
}
