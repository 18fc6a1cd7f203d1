//! Runs the blocking calls of a [`Store`] for async tasks.

use std::sync::Arc;
use std::time::Duration;

use synod_fs_client::threads::Threads;
use synod_fs_namespace::chunks::Fault;
use tokio::time::sleep;

use crate::Store;

/// Interval at which work that waits for the disk checks whether that hangs.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A store with its threads. Clones share both.
///
/// One disk takes a bounded number of threads. While it hangs, no work begins and no caller waits.
#[derive(Clone)]
pub(crate) struct DiskQueue {
    store: Arc<Store>,
    threads: Arc<Threads>,
}

impl DiskQueue {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self { store, threads: Arc::default() }
    }

    /// The store, for calls that touch no file.
    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Does `work` on a thread that may block.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        self.run_while(Store::require_answering_disk, work).await
    }

    /// Like `run`, for a read that a client waits for.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        self.run_while(Store::require_readable_disk, work).await
    }

    /// Waits for `work` until `check` fails.
    async fn run_while<T: Send + 'static>(
        &self,
        check: fn(&Store) -> Result<(), Fault>,
        work: impl FnOnce(&Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        // Writers turn to other servers at once, also those whose work is under way.
        let hung = async {
            loop {
                check(&self.store)?;
                sleep(HANG_CHECK_INTERVAL).await;
            }
        };
        let store = self.store.clone();
        let done = async { self.threads.run(move || work(&store)).await };
        tokio::select! {
            biased;
            refused = hung => refused,
            done = done => done.map_err(|error| Fault::Io(error.to_string()))?,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use super::*;

    pub(crate) fn open(dir: &Path) -> DiskQueue {
        DiskQueue::new(Arc::new(crate::journal::tests::start(dir)))
    }

    #[tokio::test]
    async fn no_work_begins_on_a_disk_that_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(dir.path());
        assert_eq!(disk.run(|_| Ok(7)).await, Ok(7));
        let refused = disk.run_while::<()>(|_| Err(Fault::Busy), |_| panic!("the work has begun"));
        assert_eq!(refused.await, Err(Fault::Busy));
    }
}
