//! Limits the threads that work for transfers, and their share of the processor.
//!
//! Each thread maps about 8 MiB for its stack and its heap. One for each of a few hundred transfers
//! would exhaust the memory of a small node.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinError;

/// Gives a thread a ninth of the usual share. A commit passes through about ten threads, and at equal
/// priority each of them would queue for a processor behind all running transfers.
const NICENESS: i32 = 10;

/// Only the blocking threads of this runtime are used. A lowered priority cannot be raised again, so
/// transfers cannot share threads with other work.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .thread_name("synod-transfer")
        .on_thread_start(|| synod_io::priority::lower_thread(NICENESS))
        // Each `Threads` has its own bound, so that hung disks cannot take all threads.
        .max_blocking_threads(1 << 16)
        .thread_keep_alive(Duration::from_secs(1))
        .build()
        .expect("a runtime without drivers needs no resources")
});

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
    /// Fails if `work` panics.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let _permit = self.0.acquire().await;
        POOL.spawn_blocking(work).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn transfers_run_below_the_priority_of_their_caller() {
        fn niceness() -> i32 {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse().unwrap()
        }

        let before = niceness();
        let lowered = Threads::default().run(niceness).await.unwrap();
        assert_eq!((niceness(), lowered), (before, (before + NICENESS).min(19)));
    }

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
