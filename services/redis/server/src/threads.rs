//! The data threads. Each has a runtime of its own, so a connection never changes its thread.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::{io, mem};

use synod_io::panic::tolerate_future;
use synod_io::sync::lock;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Maximum default number of threads. A host normally leads one shard, whose lock limits the gain
/// of more.
const MAX_DEFAULT_THREADS: usize = 4;

/// The threads that run connections and replication.
pub(crate) struct DataThreads {
    runtimes: Vec<Handle>,
    /// Dropping a sender ends its thread.
    running: Mutex<Vec<(oneshot::Sender<()>, JoinHandle<()>)>>,
    turn: AtomicUsize,
}

impl DataThreads {
    /// Starts `count` threads, or one for every two cores if `count` is 0.
    pub(crate) fn start(count: usize) -> io::Result<Self> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let count = if count == 0 { (cores / 2).clamp(1, MAX_DEFAULT_THREADS) } else { count };
        let (mut runtimes, mut running) = (Vec::new(), Vec::new());
        for _ in 0..count {
            let ((stop, stopped), (ready, started)) = (oneshot::channel(), mpsc::channel());
            let run = move || match synod_io::task::runtime() {
                Ok(runtime) => {
                    ready.send(Ok(runtime.handle().clone())).ok();
                    runtime.block_on(stopped).ok();
                    runtime.shutdown_background();
                }
                Err(error) => drop(ready.send(Err(error))),
            };
            running.push((stop, thread::Builder::new().name("synod-cache".into()).spawn(run)?));
            runtimes.push(started.recv().map_err(io::Error::other)??);
        }
        Ok(Self { runtimes, running: Mutex::new(running), turn: AtomicUsize::new(0) })
    }

    /// The thread of the listeners and of background work.
    pub(crate) fn first(&self) -> &Handle {
        &self.runtimes[0]
    }

    /// Runs a connection on the next thread, and drops its result. A panic ends only this task.
    pub(crate) fn serve(&self, connection: impl Future<Output: Send> + Send + 'static) {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.runtimes[turn % self.runtimes.len()].spawn(tolerate_future(Box::pin(connection)));
    }

    /// Drops all tasks, and waits for the threads. Must not be called on one of them.
    pub(crate) fn stop(&self) {
        let running = mem::take(&mut *lock(&self.running));
        for (stop, thread) in running {
            drop(stop);
            thread.join().ok();
        }
    }
}
