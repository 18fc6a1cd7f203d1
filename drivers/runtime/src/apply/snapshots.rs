//! Writes snapshots in the background, and limits how many are written at once. Each holds a frozen
//! state and shares the disk with the log.
//!
//! Next: [`crate::blobs::file`], their format.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use synod_consensus::{Output, Snapshot};
use synod_engine::TaskId;
use synod_wal::pace::Activity;
use tracing::{error, info, warn};

use crate::api::groups::GroupSlot;
use crate::blobs::{Claim, Store, file};
use crate::core::inbox::{Control, Inbox};
use crate::metrics::Metrics;
use crate::resources::budget::StateSize;
use crate::startup::service::NodeResources;
use crate::startup::threads::spawn;
use crate::{Frozen, MemoryQuota};

/// Pause before a snapshot is retried on a full disk.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// The nice value of snapshot threads. Each step costs a fifth of a thread's CPU share.
#[cfg(target_os = "linux")]
const SNAPSHOT_NICENESS: i32 = 5;

/// Snapshots that are written at the same time.
const AT_A_TIME: usize = 2;

/// Time for which a snapshot for a peer stays the newest. Within it, the engine offers it to the peer again.
const OFFER_TIME: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);

/// What a snapshot holds.
#[derive(Clone, Copy)]
pub(crate) enum Contents {
    /// A state in memory.
    State,
    /// Nothing, because the state on disk is durable up to the snapshot's index.
    Empty,
    /// A state on disk, which a peer needs.
    StateForPeer,
}

/// The queue of groups that want to write a snapshot.
#[derive(Default)]
pub(crate) struct Snapshots {
    waiting: VecDeque<(GroupSlot, TaskId)>,
    writing: Vec<(GroupSlot, TaskId)>,
}

impl Snapshots {
    /// Queues a request of the group at `slot`. Returns the request that may begin now.
    pub(crate) fn ask(&mut self, slot: GroupSlot, id: TaskId) -> Option<(GroupSlot, TaskId)> {
        self.waiting.push_back((slot, id));
        self.begin()
    }

    /// Records that a snapshot finished or failed. Returns the request that may begin now.
    pub(crate) fn done(&mut self, slot: GroupSlot, id: TaskId) -> Option<(GroupSlot, TaskId)> {
        let place = self.writing.iter().position(|request| *request == (slot, id));
        self.writing.remove(place.expect("only a snapshot that has begun can finish"));
        self.begin()
    }

    /// Whether a snapshot of this group waits, or is being written.
    pub(crate) fn has(&self, slot: GroupSlot) -> bool {
        self.writing.iter().chain(&self.waiting).any(|(other, _)| *other == slot)
    }

    fn begin(&mut self) -> Option<(GroupSlot, TaskId)> {
        if self.writing.len() == AT_A_TIME {
            return None;
        }
        let next = self.waiting.pop_front()?;
        self.writing.push(next);
        Some(next)
    }
}

/// The snapshot handling of one group, as far as it does not depend on the state machine's type.
pub(crate) struct GroupSnapshots {
    writer: Writer,
    /// The threads that write snapshots. A repair may run beside the log's own snapshot.
    threads: Vec<JoinHandle<()>>,
}

/// The resources of a thread that writes a snapshot.
#[derive(Clone)]
struct Writer {
    slot: GroupSlot,
    inbox: Arc<Inbox>,
    store: Store,
    memory: MemoryQuota,
    metrics: Arc<Metrics>,
    log_activity: Activity,
    /// Set when the node stops, to abort a running snapshot.
    stopped: Arc<AtomicBool>,
    /// Number of snapshots for peers that are being written or offered.
    offers: Arc<AtomicUsize>,
}

impl GroupSnapshots {
    pub(crate) fn new(slot: GroupSlot, memory: MemoryQuota, resources: &NodeResources) -> Self {
        let writer = Writer {
            slot,
            memory,
            inbox: resources.common.inbox.clone(),
            store: resources.store.clone(),
            metrics: resources.common.metrics.clone(),
            log_activity: resources.log_activity.clone(),
            stopped: resources.stopped.clone(),
            offers: Arc::default(),
        };
        Self { writer, threads: Vec::new() }
    }

    /// Writes `frozen` on a new thread, which reports the result of task `id` to the core.
    pub(crate) fn write(&mut self, id: TaskId, frozen: Frozen, contents: Contents) {
        let writer = self.writer.clone();
        let state = writer.memory.account().state();
        self.threads.retain(|thread| !thread.is_finished());
        let run = move || match contents {
            Contents::State => writer.run(id, &frozen, state),
            Contents::StateForPeer => {
                writer.offers.fetch_add(1, Relaxed);
                writer.run(id, &frozen, state);
                drop(frozen);
                let end = Instant::now() + OFFER_TIME;
                writer.wait_while(|| Instant::now() < end);
                writer.offers.fetch_sub(1, Relaxed);
            }
            // An empty snapshot would overtake the one for a peer each time, and make it obsolete.
            Contents::Empty => {
                writer.wait_while(|| writer.offers.load(Relaxed) > 0);
                writer.run(id, &frozen, state);
            }
        };
        match spawn("synod-snapshot", run) {
            Ok(thread) => self.threads.push(thread),
            Err(error) => {
                // The task must still end, or it would count against `AT_A_TIME` forever.
                error!("no thread for a snapshot: {error}");
                self.refuse(id);
            }
        }
    }

    /// The flag that is set when the node stops.
    pub(crate) fn stopped(&self) -> &AtomicBool {
        &self.writer.stopped
    }

    /// Ends task `id` without a snapshot.
    pub(crate) fn refuse(&self, id: TaskId) {
        self.writer.report(id, Output::SnapshotFailed, None);
    }

    /// Counts and logs a snapshot that the state machine has installed.
    pub(crate) fn installed(&self, snapshot: Snapshot) {
        self.writer.metrics.installs.inc();
        info!(%snapshot, "installed");
    }

    /// Waits for the threads that write snapshots.
    pub(crate) fn finish(&mut self) {
        for _panic in self.threads.drain(..).filter_map(|thread| thread.join().err()) {
            warn!("the thread that wrote a snapshot panicked");
        }
    }
}

impl Writer {
    fn wait_while(&self, holds: impl Fn() -> bool) {
        while holds() && !self.stopped.load(Relaxed) {
            thread::sleep(POLL);
        }
    }

    fn run(&self, id: TaskId, frozen: &Frozen, state: StateSize) {
        yield_to_others();

        // A disk that lacks room needs the snapshot soon, in order to trim the log.
        let budget = self.memory.account().budget();
        let room_bytes =
            if budget.pressure().lacks_room() { 0 } else { budget.snapshot_room_bytes() };
        let pacer = self.log_activity.pacer().within(room_bytes);
        match file::write_paced(&self.store, frozen, &self.stopped, pacer) {
            Ok((blob, claim)) => {
                let index = frozen.index;
                self.memory.report_snapshot(blob.size_bytes, state);
                self.metrics.snapshots.inc();
                info!(%index, %blob, "snapshot written");

                // No record names the blob yet. Without the claim, the disk monitor would remove it.
                self.report(id, Output::Snapshot { index, blob }, Some(claim));
            }
            Err(error) => {
                // The failure is not fatal: the log still holds the entries since the last snapshot.
                warn!("cannot write a snapshot: {error}; the log is not compacted");

                // The engine tries again only after the report, so a late report spaces the attempts.
                if error.kind() == io::ErrorKind::StorageFull {
                    thread::sleep(FULL_PAUSE);
                }
                self.report(id, Output::SnapshotFailed, None);
            }
        }
    }

    fn report(&self, id: TaskId, output: Output, claim: Option<Claim>) {
        self.inbox.control(Control::TaskDone { slot: self.slot, id, output, claim });
    }
}

/// Lowers this thread to a third of a competing thread's CPU share (Linux only), since requests are
/// more urgent than snapshots. With less, a busy machine's log would reach its limit before the
/// snapshot is written.
fn yield_to_others() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::setpriority_process(None, SNAPSHOT_NICENESS) {
        warn!("cannot lower the priority of the snapshot thread: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_snapshots_are_bounded_and_start_in_order() {
        let mut snapshots = Snapshots::default();
        let wanted: Vec<_> = (0..5).map(|group| (GroupSlot(group), TaskId(7))).collect();
        let begun: Vec<_> =
            wanted.iter().filter_map(|(slot, id)| snapshots.ask(*slot, *id)).collect();
        assert_eq!(begun, wanted[..AT_A_TIME]);
        let mut rest = Vec::new();
        for (slot, id) in &wanted {
            rest.extend(snapshots.done(*slot, *id));
        }
        assert_eq!(rest, wanted[AT_A_TIME..]);
        assert_eq!(snapshots.ask(GroupSlot(9), TaskId(1)), Some((GroupSlot(9), TaskId(1))));
    }
}
