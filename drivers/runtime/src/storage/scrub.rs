//! The scrub thread: verifies the log and the snapshots, and has damaged ones replaced.
//!
//! Every state is in memory, so a repair needs no peer. A new snapshot replaces a damaged one, and
//! also the records in a damaged segment of the log.

use std::fs::File;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use synod_engine::{Blob, GroupId, SmallMap};
use synod_io::sync::lock;
use synod_wal::disk::DiskFile;
use synod_wal::scrub::{Scrubber, is_lost};
use tracing::{error, info};

use crate::blobs::Store;
use crate::core::inbox::{Control, Inbox};
use crate::offline::repair::check_paced;
use crate::resources::budget::Budget;

/// The scrub pauses after this many bytes, and so reads at most 32 MiB a second.
const STEP_BYTES: u64 = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(32);
/// Minimum pause between two passes.
const MIN_REST: Duration = Duration::from_secs(30);
/// The pause after a long pass, as a multiple of its duration.
const REST_FACTOR: u32 = 20;
/// Minimum pause between two passes, if a failed read has raised a suspicion.
const SUSPICIOUS_REST: Duration = Duration::from_secs(2);
/// Interval between the syncs that copy records out of a damaged log.
const COPY_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between requests for the snapshots of a repair.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(2);

/// The state that the scrub shares with the other threads.
#[derive(Default)]
pub(crate) struct Scrub {
    state: Mutex<ScrubState>,
    closed: Condvar,
}

#[derive(Default)]
pub(crate) struct ScrubState {
    /// The newest snapshot of each group.
    pub(crate) snapshots: SmallMap<GroupId, Blob>,
    /// Set when a read has failed. The next pass then starts early.
    pub(crate) is_suspicious: bool,
    pub(crate) unrepaired: Vec<String>,
    pub(crate) repaired: Option<(String, Instant)>,
    is_closed: bool,
}

impl Scrub {
    pub(crate) fn state(&self) -> MutexGuard<'_, ScrubState> {
        lock(&self.state)
    }

    pub(crate) fn close(&self) {
        self.state().is_closed = true;
        self.closed.notify_one();
    }

    /// Sleeps, and returns whether the node still runs.
    fn pause(&self, time: Duration) -> bool {
        let woken = self.closed.wait_timeout_while(self.state(), time, |state| !state.is_closed);
        !woken.unwrap_or_else(PoisonError::into_inner).0.is_closed
    }
}

/// The parts of a node that the thread works with.
pub(crate) struct ScrubThread {
    pub(crate) scrub: Arc<Scrub>,
    pub(crate) log: Scrubber,
    pub(crate) store: Store,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) budget: Budget,
}

struct DamagedSnapshot {
    group: GroupId,
    blob: Blob,
    description: String,
}

impl ScrubThread {
    pub(crate) fn run(&self) {
        // The start of the node has verified everything.
        let mut ended = Instant::now();
        let mut took = Duration::ZERO;
        let mut snapshots = Vec::new();
        while self.scrub.pause(SUSPICIOUS_REST) {
            let rest = match self.scrub.state().is_suspicious {
                true => took,
                false => MIN_REST.max(REST_FACTOR * took),
            };
            if ended.elapsed() >= rest {
                let began = Instant::now();
                snapshots = self.verify();
                ended = Instant::now();
                took = ended - began;
            }

            // The log also finds damage by itself, when it copies records forward.
            self.repair(&mut snapshots);
        }
    }

    /// Makes one pass. The log keeps its own findings.
    fn verify(&self) -> Vec<DamagedSnapshot> {
        self.scrub.state().is_suspicious = false;
        let mut read_bytes = 0;
        let mut pace = |bytes: u64| {
            read_bytes += bytes;
            let steps = (read_bytes / STEP_BYTES) as u32;
            read_bytes %= STEP_BYTES;
            steps == 0 || self.scrub.pause(steps * STEP_PAUSE)
        };
        self.log.verify(&mut pace);

        let snapshots = self.scrub.state().snapshots.clone();
        let verify = |(group, blob): (GroupId, Blob)| {
            let claim = self.store.whole(blob.id)?;
            let checked = File::open(claim.path()).and_then(|file| {
                // A replaced snapshot must give back its space at once.
                let mut pace = |bytes| pace(bytes) && self.is_newest(group, blob);
                file.evict(blob.size_bytes);
                check_paced(file, blob, &mut pace)
            });

            // The next pass tries an inaccessible file again.
            let why = checked.err().filter(is_lost)?;
            let description = format!("{}: {why}", claim.path().display());
            Some(DamagedSnapshot { group, blob, description })
        };
        snapshots.into_iter().filter_map(verify).collect()
    }

    fn is_newest(&self, group: GroupId, blob: Blob) -> bool {
        self.scrub.state().snapshots.get(&group) == Some(&blob)
    }

    /// Works on the known damage, for a limited time. A stuck repair must not hide further damage.
    fn repair(&self, snapshots: &mut Vec<DamagedSnapshot>) {
        let began = Instant::now();
        let mut next_request = began;
        while began.elapsed() < MIN_REST {
            // The store keeps a snapshot until the record of the next one is durable.
            snapshots.retain(|snapshot| self.store.whole(snapshot.blob.id).is_some());
            let log = self.log.damage();
            let descriptions = snapshots.iter().map(|snapshot| &snapshot.description);
            self.publish(
                descriptions.chain(log.iter().map(|log| &log.description)).cloned().collect(),
            );
            if snapshots.is_empty() && log.is_none() {
                return;
            }

            if log.is_some() {
                self.inbox.put(|_| self.budget.pressure().wants_sync.store(true, Relaxed));
            }

            // A snapshot can fail, and cannot replace entries that are not committed yet.
            if Instant::now() >= next_request {
                next_request = Instant::now() + SNAPSHOT_INTERVAL;
                let groups = log.into_iter().flat_map(|log| log.groups);
                self.inbox.put(|arrivals| arrivals.crowding.extend(groups));
                for &DamagedSnapshot { group, blob, .. } in &*snapshots {
                    if self.is_newest(group, blob) {
                        self.inbox.control(Control::RewriteSnapshot { group });
                    }
                }
            }
            if !self.scrub.pause(COPY_INTERVAL) {
                return;
            }
        }
    }

    fn publish(&self, unrepaired: Vec<String>) {
        let state = &mut *self.scrub.state();
        for what in unrepaired.iter().filter(|what| !state.unrepaired.contains(what)) {
            error!("a damaged file is being replaced from memory: {what}");
        }
        if let (Some(what), true) = (state.unrepaired.pop(), unrepaired.is_empty()) {
            info!("all damaged files are replaced");
            state.repaired = Some((what, Instant::now()));
        }
        state.unrepaired = unrepaired;
    }
}
