//! Decides when a snapshot is due. The engine starts the snapshot, writes the checkpoint that names
//! it, and compacts the log.

use synod_consensus::{Index, Snapshot, Task};
use synod_engine::{Blob, TaskId};

/// Settings that limit the log's growth after a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotBounds {
    /// A snapshot is due when the entries since the last snapshot reach this multiple of its size.
    pub growth: u32,
    /// Minimum bytes of entries before a snapshot is due by size.
    pub every_bytes: usize,
    /// Number of entries after which a snapshot is due regardless of size.
    pub every: u64,
    /// Maximum bytes of entries not covered by a snapshot. Beyond it nothing is appended. A
    /// snapshot is due at half of this at the latest.
    pub max_log_bytes: usize,
}

/// The log's progress since the newest snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Behind {
    pub snapshot: Option<Snapshot>,
    /// The last index that the state machine has applied.
    pub applied: Index,
    /// Bytes of entries that were written since the snapshot.
    pub fresh_bytes: usize,
}

/// Whether a snapshot is being built, and when the next is due.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Snapshotting {
    bounds: SnapshotBounds,
    running: Option<TaskId>,
    /// Whether the driver requested the snapshot. If so, no earlier entries are kept for lagging
    /// followers.
    is_asked: bool,
    /// After a failure, the applied index required for the next attempt, unless the driver asks or
    /// the log is full.
    not_before: Index,
}

/// The reason to check whether a snapshot is needed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// Entries were applied, so a snapshot may be due.
    Applied {
        /// Whether a follower is installing the newest snapshot.
        installs: bool,
    },
    /// Time has passed, and the log may be full.
    Passing,
    /// The driver requests a snapshot early because disk space is low.
    Asked,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wanted {
    Nothing,
    /// Start a task that builds a snapshot, and pass its id to [`Snapshotting::begin`].
    Snapshot,
    /// Write a checkpoint that keeps no earlier entries for lagging followers. The newest snapshot
    /// is already up to date.
    Checkpoint,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Built {
    /// The last entry that the snapshot covers.
    pub index: Index,
    pub blob: Blob,
    /// Whether the driver requested the snapshot. If so, no earlier entries are kept for lagging
    /// followers.
    pub was_asked: bool,
}

impl SnapshotBounds {
    /// Bytes of entries after the snapshot `last` at which the next snapshot is due: its size times
    /// `growth`. Snapshots write the whole state, so they add 1/`growth` to the log's writes. The
    /// result is at least `every_bytes`. Otherwise it is at most half of `max_log_bytes`, which
    /// leaves room for writes during the snapshot.
    fn due_bytes(&self, last: Option<Snapshot>) -> usize {
        let size_bytes = last.map_or(0, |snapshot| snapshot.blob.size_bytes);
        let outweighs = size_bytes.saturating_mul(self.growth.into());
        let outweighs = usize::try_from(outweighs).unwrap_or(usize::MAX);
        outweighs.min(self.max_log_bytes / 2).max(self.every_bytes)
    }
}

impl Behind {
    /// The last entry that the newest snapshot contains.
    fn covered(&self) -> Index {
        self.snapshot.map_or(Index::ZERO, |snapshot| snapshot.index)
    }

    /// The number of applied entries that the newest snapshot does not cover.
    fn entries(&self) -> u64 {
        self.applied.0.saturating_sub(self.covered().0)
    }
}

impl Snapshotting {
    pub fn new(bounds: SnapshotBounds) -> Self {
        Self { bounds, running: None, is_asked: false, not_before: Index::ZERO }
    }

    /// Decides the action for `cause`. `is_member` is whether the node knows the membership at the
    /// applied index. A node that has just joined may not, and then cannot record it in a snapshot.
    pub fn wanted(&mut self, cause: Cause, behind: Behind, is_member: bool) -> Wanted {
        let holds_more = behind.entries() > 0;
        let is_time = match cause {
            Cause::Applied { installs } => self.is_due(behind, installs),
            Cause::Passing => holds_more && self.is_full(behind),
            Cause::Asked if holds_more => {
                self.ask();
                true
            }
            // A new snapshot would equal the last one. Only dropping the kept entries frees space.
            Cause::Asked if behind.applied > Index::ZERO && self.running.is_none() => {
                return Wanted::Checkpoint;
            }
            Cause::Asked => false,
        };
        if is_time && is_member && self.may_begin(behind) {
            Wanted::Snapshot
        } else {
            Wanted::Nothing
        }
    }

    /// Whether a snapshot is due. While a follower installs the newest snapshot, the entry limit
    /// doubles and the byte limit moves halfway to `max_log_bytes`, because a new snapshot would
    /// waste the partial transfer.
    fn is_due(&self, behind: Behind, installs: bool) -> bool {
        let mut max_entries = self.bounds.every;
        let mut max_bytes = self.bounds.due_bytes(behind.snapshot);
        if installs {
            max_entries = max_entries.saturating_mul(2);
            max_bytes = max_bytes.midpoint(self.bounds.max_log_bytes);
        }

        let entries = behind.entries();

        // Without newly applied entries, a snapshot would cover no more than the last one.
        entries >= max_entries || entries > 0 && behind.fresh_bytes >= max_bytes
    }

    /// Whether the log has reached its maximum size. A snapshot of any newly applied entries is
    /// then due even right after a failure, because no further entries would be applied to trigger
    /// it.
    pub fn is_full(&self, behind: Behind) -> bool {
        behind.fresh_bytes > self.bounds.max_log_bytes
    }

    fn ask(&mut self) {
        self.is_asked = true;
        self.not_before = Index::ZERO;
    }

    /// Whether a snapshot may start: none is in progress, and no backoff after a failure applies.
    fn may_begin(&self, behind: Behind) -> bool {
        let is_time = behind.applied >= self.not_before || self.is_full(behind);
        self.running.is_none() && is_time
    }

    /// Records that `task` is building a snapshot.
    ///
    /// # Panics
    /// If another snapshot is in progress.
    pub fn begin(&mut self, task: TaskId) {
        assert!(self.running.is_none(), "at most one snapshot is built at a time");
        self.running = Some(task);
    }

    /// Handles the end of a task, with its result if it succeeded. Returns the new snapshot if
    /// `task` was the running snapshot task and its snapshot covers more than the newest. After a
    /// failure, the next attempt waits for 50 % more entries.
    pub fn ended(
        &mut self,
        task: TaskId,
        built: Option<(Index, Blob)>,
        behind: Behind,
    ) -> Option<Built> {
        if task == Task::REWRITE {
            let (index, blob) = built?;
            return (index >= behind.covered()).then_some(Built { index, blob, was_asked: false });
        }

        self.running.take_if(|running| *running == task)?;
        let was_asked = core::mem::take(&mut self.is_asked);

        // An immediate retry would probably fail too, and each attempt writes the whole state.
        if built.is_none() {
            self.not_before = Index(behind.applied.0 + behind.entries() / 2 + 1);
        }

        let (index, blob) = built?;

        // A newer snapshot may have been installed while this one was built.
        (index > behind.covered()).then_some(Built { index, blob, was_asked })
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::Epoch;
    use synod_engine::Blob;

    use super::*;

    const MIB: usize = 1 << 20;
    const BOUNDS: SnapshotBounds =
        SnapshotBounds { growth: 4, every_bytes: 64, every: 100, max_log_bytes: 1024 };

    fn snapshot(index: u64, size_bytes: u64) -> Snapshot {
        let blob = Blob { id: 1, size_bytes, checksum: 0 };
        Snapshot { index: Index(index), epoch: Epoch(1), blob }
    }

    fn behind(applied: u64, fresh_bytes: usize) -> Behind {
        Behind { snapshot: Some(snapshot(10, 1)), applied: Index(applied), fresh_bytes }
    }

    fn due(snapshot_mib: Option<u64>, max_log_mib: usize) -> usize {
        let max_log_bytes = max_log_mib * MIB;
        let bounds = SnapshotBounds { every_bytes: 64 * MIB, max_log_bytes, ..BOUNDS };
        let last = snapshot_mib.map(|mib| snapshot(1, mib.saturating_mul(MIB as u64)));
        bounds.due_bytes(last) / MIB
    }

    #[test]
    fn a_snapshot_is_due_once_the_log_outweighs_the_last_one_by_far() {
        assert_eq!(due(None, 1024), 64);
        assert_eq!(due(Some(1), 1024), 64, "a small state is not written all the time");
        assert_eq!(due(Some(80), 1024), 320);
    }

    #[test]
    fn a_large_state_leaves_log_space_for_writes_during_the_snapshot() {
        assert_eq!(due(Some(300), 1024), 512);
        assert_eq!(due(Some(u64::MAX), 1024), 512);
        assert_eq!(due(Some(300), 65), 64, "below max_log_bytes in any case");
    }

    #[test]
    fn a_snapshot_is_due_by_entries_or_by_bytes_and_later_while_a_follower_installs_one() {
        let snapshots = Snapshotting::new(BOUNDS);
        let due = |applied, bytes| {
            [false, true].map(|installs| snapshots.is_due(behind(applied, bytes), installs))
        };
        assert_eq!([due(109, 63), due(110, 63)], [[false, false], [true, false]]);
        assert_eq!([due(209, 63), due(210, 63)], [[true, false], [true, true]]);
        assert_eq!(
            [due(11, 64), due(11, 543), due(11, 544)].map(|results| results[1]),
            [false, false, true]
        );
        assert_eq!(due(10, 5000), [false, false], "it would hold nothing new");
    }

    const BLOB: Blob = Blob { id: 2, size_bytes: 1, checksum: 0 };

    #[test]
    fn a_failed_snapshot_backs_off_unless_requested_or_the_log_is_full() {
        let mut snapshots = Snapshotting::new(BOUNDS);
        snapshots.begin(TaskId(1));
        assert!(!snapshots.may_begin(behind(110, 0)), "one is being built");
        assert_eq!(snapshots.ended(TaskId(2), None, behind(110, 0)), None);
        assert!(!snapshots.may_begin(behind(110, 0)), "that was another task");
        assert_eq!(snapshots.ended(TaskId(1), None, behind(110, 0)), None);
        let may = |applied, bytes| snapshots.may_begin(behind(applied, bytes));
        assert_eq!(
            [may(160, 0), may(161, 0), may(110, 1024), may(110, 1025)],
            [false, true, false, true]
        );
        snapshots.ask();
        assert!(snapshots.may_begin(behind(110, 0)));
    }

    #[test]
    fn a_built_snapshot_counts_once_and_only_if_it_is_newer() {
        let mut snapshots = Snapshotting::new(BOUNDS);
        let mut built = |task, asks, index| {
            if asks {
                snapshots.ask();
            }
            snapshots.begin(TaskId(task));
            let mut end =
                || snapshots.ended(TaskId(task), Some((Index(index), BLOB)), behind(20, 0));
            let (first, again) = (end(), end());
            assert_eq!(again, None);
            first.map(|built| (built.index.0, built.was_asked))
        };
        assert_eq!(built(1, true, 11), Some((11, true)));
        assert_eq!(built(2, false, 11), Some((11, false)));
        assert_eq!(built(3, true, 10), None, "the newest reaches as far");
        assert_eq!(built(4, false, 11), Some((11, false)));
    }

    #[test]
    fn each_cause_yields_the_appropriate_action() {
        let applied = Cause::Applied { installs: false };
        let wanted = |cause, behind| Snapshotting::new(BOUNDS).wanted(cause, behind, true);
        assert_eq!(wanted(applied, behind(109, 0)), Wanted::Nothing, "not due");
        assert_eq!(wanted(applied, behind(110, 0)), Wanted::Snapshot);
        assert_eq!(wanted(Cause::Passing, behind(110, 1024)), Wanted::Nothing, "not full");
        assert_eq!(wanted(Cause::Passing, behind(11, 1025)), Wanted::Snapshot);
        assert_eq!(wanted(Cause::Passing, behind(10, 1025)), Wanted::Nothing, "it holds no more");
        assert_eq!(wanted(Cause::Asked, behind(11, 0)), Wanted::Snapshot);
        assert_eq!(wanted(Cause::Asked, behind(10, 0)), Wanted::Checkpoint);
        let nothing = Behind { snapshot: None, ..behind(0, 0) };
        assert_eq!(wanted(Cause::Asked, nothing), Wanted::Nothing, "nothing is applied");
        let mut busy = Snapshotting::new(BOUNDS);
        assert_eq!(busy.wanted(applied, behind(110, 0), false), Wanted::Nothing, "no member yet");
        busy.begin(TaskId(1));
        for (cause, applied) in [(applied, 110), (Cause::Asked, 110), (Cause::Asked, 10)] {
            assert_eq!(busy.wanted(cause, behind(applied, 0), true), Wanted::Nothing);
        }
    }
}
