//! Writes snapshots in the background, and limits how many are written at once. Each holds a frozen
//! state and shares the disk with the log.
//!
//! Next: [`crate::blobs::file`], their format.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use synod_consensus::{Index, Output, Snapshot};
use synod_engine::TaskId;
use synod_wal::pace::{Activity, Pacer};
use tracing::{error, info, warn};

use crate::api::groups::GroupSlot;
use crate::blobs::{BlobPin, Store, file};
use crate::core::inbox::{Control, Inbox};
use crate::metrics::Metrics;
use crate::requests::queue::Published;
use crate::resources::budget::StateSize;
use crate::startup::service::NodeResources;
use crate::startup::threads::spawn;
use crate::{Disk, Frozen, MemoryQuota};

/// Pause before a snapshot is retried on a full disk.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// Gives a snapshot thread a third of a competing thread's CPU share, since requests are more urgent.
/// With less, a busy machine's log would reach its limit before the snapshot is written.
const SNAPSHOT_NICENESS: i32 = 5;

/// Snapshots that are written at the same time.
const AT_A_TIME: usize = 2;

/// Maximum size of the entries that a leader keeps for a peer that catches up with a state on disk. It is
/// below the size at which the log refuses writes.
const MAX_HELD_BYTES: u64 = 768 << 20;
/// Interval at which a waiting snapshot looks at the peers.
const POLL: Duration = Duration::from_millis(20);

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

    /// Whether a snapshot of this group waits, or is being written. With `only`, other tasks do not count.
    pub(crate) fn has(&self, slot: GroupSlot, only: Option<TaskId>) -> bool {
        let mut all = self.writing.iter().chain(&self.waiting);
        all.any(|(other, id)| *other == slot && only.is_none_or(|only| only == *id))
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
    published: Arc<Published>,
    /// The size of all entries that were applied since the start.
    applied_bytes: Arc<AtomicU64>,
    /// The part of that size which the newest snapshot covers.
    covered_bytes: Arc<AtomicU64>,
}

impl GroupSnapshots {
    pub(crate) fn new(
        slot: GroupSlot,
        memory: MemoryQuota,
        published: Arc<Published>,
        resources: &NodeResources,
    ) -> Self {
        let writer = Writer {
            slot,
            memory,
            inbox: resources.common.inbox.clone(),
            store: resources.store.clone(),
            metrics: resources.common.metrics.clone(),
            log_activity: resources.log_activity.clone(),
            stopped: resources.stopped.clone(),
            published,
            applied_bytes: Arc::default(),
            covered_bytes: Arc::default(),
        };
        Self { writer, threads: Vec::new() }
    }

    /// Writes `frozen` on a new thread, which reports the result of task `id` to the core. With
    /// `is_empty`, the snapshot only records that a state on disk is durable.
    pub(crate) fn write(&mut self, id: TaskId, frozen: Frozen, is_empty: bool) {
        let writer = self.writer.clone();
        let state = writer.memory.account().state();
        self.threads.retain(|thread| !thread.is_finished());
        let frozen_bytes = writer.applied_bytes.load(Relaxed);
        let run = move || {
            while is_empty && writer.keeps_log_for_peer(frozen.index) {
                thread::sleep(POLL);
            }
            writer.run(id, &frozen, state, frozen_bytes);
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

    /// Counts entries that were applied.
    pub(crate) fn applied(&self, size_bytes: usize) {
        self.writer.applied_bytes.fetch_add(size_bytes as u64, Relaxed);
    }

    /// The pace for another write of the whole state, which begins now.
    pub(crate) fn pacer(&self) -> Pacer {
        self.writer.log_activity.pacer()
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
    /// Whether a peer still needs the entries up to `index`. If they were cut, it would need the whole state
    /// again, and under load it would never catch up.
    fn keeps_log_for_peer(&self, index: Index) -> bool {
        let status = self.published.status();
        let held_bytes =
            self.applied_bytes.load(Relaxed).saturating_sub(self.covered_bytes.load(Relaxed));
        let can_wait =
            held_bytes < MAX_HELD_BYTES && status.disk != Disk::Low && !self.stopped.load(Relaxed);
        can_wait && status.log.peers.iter().any(|peer| peer.heard && peer.matched < index)
    }

    fn run(&self, id: TaskId, frozen: &Frozen, state: StateSize, frozen_bytes: u64) {
        synod_io::priority::lower_thread(SNAPSHOT_NICENESS);

        // A disk that lacks room needs the snapshot soon, in order to trim the log.
        let budget = self.memory.account().budget();
        let room_bytes =
            if budget.pressure().lacks_room() { 0 } else { budget.snapshot_room_bytes() };
        let pacer = self.log_activity.pacer().within(room_bytes);
        let loan = budget.pressure().snapshot_loan();
        let started = Instant::now();
        match file::write_paced(&self.store, frozen, &self.stopped, pacer, loan) {
            Ok((blob, claim)) => {
                let index = frozen.index;
                self.memory.report_snapshot(blob.size_bytes, state);
                self.metrics.snapshots.inc();
                self.metrics.snapshot_us.inc_by(started.elapsed().as_micros() as u64);
                self.covered_bytes.fetch_max(frozen_bytes, Relaxed);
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

    fn report(&self, id: TaskId, output: Output, claim: Option<BlobPin>) {
        self.inbox.control(Control::TaskDone { slot: self.slot, id, output, claim });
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
