//! Limits the threads that work for transfers.
//!
//! Each thread maps about 8 MiB for its stack and its heap. One for each of a few hundred transfers
//! would exhaust the memory of a small node.

use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};

/// A bound on the concurrent blocking calls of one kind. A hung disk delays no other kind.
#[derive(Debug)]
pub struct Threads(Semaphore);

impl Default for Threads {
    fn default() -> Self {
        let count = synod_io::capacity::own_memory_bytes() / (256 << 20);
        Self(Semaphore::new(count.clamp(6, 64)))
    }
}

impl Threads {
    /// Runs `work` once a thread is free.
    ///
    /// # Errors
    /// If `work` panics, or the runtime stops.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let _permit = self.0.acquire().await;
        spawn_blocking(work).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn work_beyond_the_limit_waits() {
        let threads = Threads(Semaphore::new(1));
        let resource = Arc::new(Semaphore::new(1));
        let work = move || {
            resource
                .try_acquire()
                .map(|_held| std::thread::sleep(Duration::from_millis(20)))
                .is_ok()
        };
        let (first, second) = tokio::join!(threads.run(work.clone()), threads.run(work));
        assert!(first.unwrap() && second.unwrap());
    }
}
