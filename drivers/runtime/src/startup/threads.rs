//! The threads that work for the core: one makes the log durable, some apply, one watches the disk, one reads
//! old log, one scrubs, and one computes digests.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use synod_wal::{Log, Reader};
use tokio::runtime::Runtime;
use tracing::warn;

use crate::Disk;
use crate::apply::pool::Pool;
use crate::compare::worker::{Job, Worker};
use crate::core::inbox::{Backlog, Inbox, Stop};
use crate::metrics::Metrics;
use crate::resources::disk::DiskMonitor;
use crate::resources::pressure::LogSizer;
use crate::storage::commit_marks::CommitMarks;
use crate::storage::old_log::{self, Counted, OldLog};
use crate::storage::scrub::{Scrub, ScrubThread};
use crate::storage::sync::{self, Handover, SyncReport, Synced};

/// The threads that work for the core.
pub(crate) struct Workers {
    handover: Arc<Handover>,
    pool: Arc<Pool>,
    inbox: Arc<Inbox>,
    /// Stops the disk monitor by a message, or by being dropped.
    unwatch: Option<mpsc::Sender<()>>,
    old_log: Option<Arc<OldLog>>,
    scrub: Option<Arc<Scrub>>,
    compare_jobs: Option<mpsc::Sender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    /// Starts the sync thread, which takes batches from `handover`.
    pub(crate) fn start(
        handover: Arc<Handover>,
        mut log: Log,
        sizer: LogSizer,
        pool: Arc<Pool>,
        inbox: Arc<Inbox>,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let batches = handover.clone();
        let core_inbox = inbox.clone();
        let report = move |sync_report| report(&core_inbox, &metrics, sync_report);
        let sync =
            spawn("synod-sync", move || sync::run(&mut log, Some(&sizer), &batches, report))?;
        Ok(Self {
            handover,
            pool,
            inbox,
            unwatch: None,
            old_log: None,
            scrub: None,
            compare_jobs: None,
            threads: vec![sync],
        })
    }

    /// The threads that apply.
    pub(crate) fn apply(mut self, threads: usize) -> io::Result<Self> {
        for _ in 0..threads {
            let pool = self.pool.clone();
            self.threads.push(spawn("synod-apply", move || pool.run())?);
        }
        Ok(self)
    }

    /// The thread that watches the disk.
    pub(crate) fn watch(
        mut self,
        watch: DiskMonitor,
        marks: CommitMarks,
        disk: Disk,
    ) -> io::Result<Self> {
        let (unwatch, unwatched) = mpsc::channel();
        self.unwatch = Some(unwatch);
        self.threads.push(spawn("synod-disk", move || watch.run(marks, disk, &unwatched))?);
        Ok(self)
    }

    /// The threads that read old log, for followers and for the scrub.
    pub(crate) fn read(
        mut self,
        old_log: Arc<OldLog>,
        mut reader: Reader,
        counted: Vec<Counted>,
        scrub_thread: ScrubThread,
    ) -> io::Result<Self> {
        let scrub = self.scrub.insert(scrub_thread.scrub.clone()).clone();
        self.threads.push(spawn("synod-scrub", move || scrub_thread.run())?);

        let reads = old_log.clone();
        let inbox = self.inbox.clone();
        self.old_log = Some(old_log);
        let read = move || old_log::run(&reads, &mut reader, &counted, &inbox, &scrub);
        self.threads.push(spawn("synod-read", read)?);
        Ok(self)
    }

    /// The thread that computes digests. `jobs` leads to `worker`.
    pub(crate) fn compare(mut self, jobs: mpsc::Sender<Job>, worker: Worker) -> io::Result<Self> {
        self.compare_jobs = Some(jobs);
        self.threads.push(spawn("synod-compare", move || worker.run())?);
        Ok(self)
    }

    /// Stops all threads and waits for them.
    pub(crate) fn end(self, backlog: Backlog) {
        self.handover.close(backlog);
        self.pool.close(backlog);

        // A message makes the monitor save the commit marks. After a failure, the sender is only
        // dropped, so that nothing more is written.
        if let Some(unwatch) = self.unwatch.filter(|_| backlog == Backlog::Finish) {
            // The monitor ends even if this fails.
            unwatch.send(()).ok();
        }
        self.old_log.iter().for_each(|old_log| old_log.close());
        self.scrub.iter().for_each(|scrub| scrub.close());
        self.compare_jobs.iter().for_each(|jobs| drop(jobs.send(Job::Stop)));

        for thread in self.threads {
            if thread.join().is_err() {
                warn!("a thread of the node panicked");
            }
        }

        // Apply threads start the snapshot threads, so those can be awaited only now.
        self.pool.finish();
    }
}

/// Passes a report of the sync thread to the core.
fn report(inbox: &Inbox, metrics: &Metrics, sync_report: SyncReport) {
    match sync_report {
        SyncReport::Full => inbox.put(|arrivals| arrivals.log_full = Some(true)),
        SyncReport::Durable(Synced { position, records, bytes, took, waited, crowding }) => {
            metrics.synced(took, records, bytes);
            inbox.put(|arrivals| {
                arrivals.crowding.extend(crowding);
                arrivals.durable = position;
                if waited {
                    arrivals.log_full = Some(false);
                }
            });
        }
        SyncReport::Failed(why) => inbox.stop(Stop::Fatal(why)),
    }
}

pub(crate) fn spawn(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    // With the box, the code that starts a thread is compiled once and not for each closure.
    fn erased(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        thread::Builder::new().name(name.into()).spawn(work)
    }
    erased(name, Box::new(work))
}

/// Runs a node's core on this thread until it stops.
pub(crate) fn run_core(
    runtime: &Runtime,
    core: Pin<Box<dyn Future<Output = Stop> + Send>>,
) -> Stop {
    // As a task, the core returns a panic as an error, and the caller's cleanup still runs.
    let stop = synod_io::task::block_on(runtime, runtime.spawn(core));
    stop.unwrap_or_else(|error| Stop::Fatal(format!("the core panicked, which is a bug: {error}")))
}
