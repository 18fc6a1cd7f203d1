//! The state of the disk that the monitor, the sync thread and the core exchange.
//!
//! As a disk fills, the log is first trimmed, and then its largest writer is slowed. Below the
//! reserve, ordinary writes are refused. When the reserve is used up too, only votes and checkpoints
//! are written.

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use synod_consensus::Membership;
use synod_engine::{GroupId, NodeId, SmallSet};
use synod_io::sync::lock;
use synod_wal::Log;

use super::budget::Budget;
use super::disk::FloorLoan;
use super::space::{Need, SHORT_SEGMENT_BYTES};
use crate::core::inbox::Inbox;
use crate::{Disk, FreeSpace, Limits, NodeConfig};

/// Segments that even the shortest log keeps: the current one, the prepared one and a spare.
const SHORTEST_LOG_SEGMENTS: u64 = 3;

/// The pressure on a node's disk. One thread sets each field.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// The size above which the log is trimmed. 0 leaves it to the node's limits.
    pub(super) log_target_bytes: AtomicU64,
    /// The size at which the log would have taken all unused room. 0 if that is unknown.
    pub(super) log_limit_bytes: AtomicU64,
    /// Whether the services leave the log no room to borrow.
    pub(super) is_tight: AtomicBool,
    /// Whether the free space is below what is kept for votes and snapshots.
    pub(super) is_below_floor: AtomicBool,
    /// The size of the log's files.
    pub(super) log_bytes: AtomicU64,
    /// The part of `log_bytes` that snapshots could free.
    surplus_log_bytes: AtomicU64,
    /// Whether the sync thread has reported a low disk. The monitor resets it.
    pub(super) has_log_entered_reserve: AtomicBool,
    /// Whether the log is in the last part of its last segment.
    is_log_ending: AtomicBool,
    /// Whether a record waits for a segment.
    pub(super) is_log_blocked: AtomicBool,
    /// Whether the log needs syncs in order to shrink or to get a segment. The core resets it.
    pub(crate) wants_sync: AtomicBool,
    /// The group whose writes must wait until its log is trimmed.
    slowed: Mutex<Option<GroupId>>,
    low_peers: Mutex<SmallSet<NodeId>>,
    /// The node whose low disk makes this node refuse ordinary writes.
    low_node: Mutex<Option<NodeId>>,
    /// Whether every reachable quorum has a member with a low disk.
    pub(crate) is_majority_low: AtomicBool,
}

impl Pressure {
    /// Whether even the commands that may use the reserve are refused.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_below_floor.load(Relaxed) || self.is_log_ending.load(Relaxed)
    }

    /// The part of the floor that a snapshot of this node may use.
    pub(crate) fn snapshot_loan(&self) -> FloorLoan {
        // Deletions are refused below the floor, so a snapshot takes only what the log will give
        // back. Once they are refused anyway, only a snapshot can make room.
        let surplus_bytes = self.surplus_log_bytes.load(Relaxed);
        FloorLoan { bytes: if self.is_exhausted() { u64::MAX } else { surplus_bytes } }
    }

    /// Whether the disk is low, or leaves the log no room to grow.
    pub(crate) fn lacks_room(&self) -> bool {
        self.is_tight.load(Relaxed) || self.low_node().is_some()
    }

    pub(crate) fn is_slowed(&self, group: GroupId) -> bool {
        *lock(&self.slowed) == Some(group)
    }

    pub(super) fn slows_any(&self) -> bool {
        lock(&self.slowed).is_some()
    }

    pub(crate) fn low_node(&self) -> Option<NodeId> {
        *lock(&self.low_node)
    }

    pub(crate) fn is_peer_low(&self, peer: NodeId) -> bool {
        lock(&self.low_peers).contains(&peer)
    }

    pub(super) fn set_peer_low(&self, peer: NodeId, is_low: bool) {
        let mut low_peers = lock(&self.low_peers);
        match is_low {
            true => low_peers.insert(peer),
            false => low_peers.remove(&peer),
        };
    }

    /// Decides whether ordinary writes are refused. `own` is this node, if its disk is low.
    pub(crate) fn update_low_node(
        &self,
        own: Option<NodeId>,
        members: &Membership,
        is_reachable: impl Fn(NodeId) -> bool,
    ) {
        // Followers cannot pick among entries. If a commit needs one with a low disk, ordinary writes
        // would use up the reserve that deletions need.
        let low_peers = lock(&self.low_peers);
        let low = own.or_else(|| low_peers.iter().copied().find(|peer| members.contains(*peer)));
        let has_room = |node| own != Some(node) && !low_peers.contains(&node) && is_reachable(node);
        let is_majority_low = low.is_some() && !members.quorum().is_quorum(has_room);
        self.is_majority_low.store(is_majority_low, Relaxed);
        *lock(&self.low_node) = if is_majority_low { low } else { own };
    }
}

/// The sync thread's part: keeps the log at its size, and reports on it.
pub(crate) struct LogSizer {
    pub(crate) budget: Budget,
    pub(crate) limits: Limits,
    dir: PathBuf,
    free: FreeSpace,
    inbox: Arc<Inbox>,
}

impl LogSizer {
    pub(crate) fn new(config: &NodeConfig, budget: Budget, inbox: Arc<Inbox>) -> Self {
        let (dir, free) = (config.dir.clone(), config.free_space.clone());
        Self { budget, limits: config.limits.clone(), dir, free, inbox }
    }

    /// Runs after each attempt to sync. `need` is that of a segment, if the log cannot make one.
    pub(crate) fn update(&self, log: &mut Log, need: Need) {
        let pressure = self.budget.pressure();
        let segment_bytes = self.limits.log_segment_bytes;
        let target_bytes = pressure.log_target_bytes.load(Relaxed);
        if target_bytes > 0 {
            log.trim_above(target_bytes);
        }
        let log_bytes = log.allocated_bytes();
        let surplus_bytes = log_bytes.saturating_sub(SHORTEST_LOG_SEGMENTS * segment_bytes);
        pressure.surplus_log_bytes.store(surplus_bytes, Relaxed);
        if pressure.log_bytes.swap(log_bytes, Relaxed) < log_bytes {
            self.check_reserve();
        }
        pressure.is_log_blocked.store(need == Need::Compaction, Relaxed);

        // Half a segment is kept for votes, and for the checkpoints that free older segments.
        let small_bytes = segment_bytes.min(SHORT_SEGMENT_BYTES);
        let last_bytes = log.last_room_bytes();
        pressure
            .is_log_ending
            .store(last_bytes.is_some_and(|left| left < small_bytes / 2), Relaxed);
        if let (Some(_), Some(space)) = (last_bytes, self.budget.space()) {
            space.release(small_bytes + (1 << 20), need);
        }

        // A writer that is faster than its snapshots would push the log into the reserve. Groups
        // that hold less than a segment are not the cause.
        let is_overgrown =
            pressure.is_tight.load(Relaxed) && log_bytes > target_bytes + 3 * segment_bytes;

        // The log can take the last room before the next measurement shows that the disk is tight.
        let is_beyond_room = (1..log_bytes).contains(&pressure.log_limit_bytes.load(Relaxed));
        let largest = (is_overgrown || is_beyond_room).then(|| log.largest_group()).flatten();
        let largest = largest.filter(|(_, live_bytes)| *live_bytes > segment_bytes);
        *lock(&pressure.slowed) = largest.map(|(group, _)| group);
    }

    /// Reports a low disk at once if a new segment has taken part of the reserve.
    fn check_reserve(&self) {
        // A fast writer could use up the reserve between two of the monitor's measurements, and leave
        // no room for a snapshot. A budget holds that room in advance, and slows the writer instead.
        let is_low = |free_bytes| free_bytes < self.limits.disk_reserve_bytes;
        if self.budget.space().is_none() && self.free.measure(&self.dir).is_ok_and(is_low) {
            // Under the inbox's lock, the monitor's answer to the flag cannot overtake this report.
            self.inbox.put(|arrivals| {
                arrivals.disk = Some(Disk::Low);
                self.budget.pressure().has_log_entered_reserve.store(true, Relaxed);
            });
        }
    }
}
