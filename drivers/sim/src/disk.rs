//! A node's simulated disk: written records, syncs, and the records that survive a crash.

use std::ops::Range;

use synod_engine::{Blob, Position, Record};

/// The answers of a record's [`Record`] methods. The disk needs nothing else of its contents.
#[derive(Clone, Copy)]
pub(crate) struct RecordInfo {
    checkpoint: Option<u64>,
    pub(crate) blob: Option<Blob>,
}

impl RecordInfo {
    pub(crate) fn of(record: &impl Record) -> Self {
        Self { checkpoint: record.checkpoint(), blob: record.blob() }
    }
}

/// Records in write order, starting with the oldest that the newest safe checkpoint keeps.
///
/// Positions count all records ever written to this disk and not lost. They continue across
/// restarts.
pub(crate) struct Disk {
    records: Vec<RecordInfo>,
    /// The position of the first of `records`.
    first: u64,
    /// The position before the record that the running engine numbers 1.
    counted_from: u64,
    /// The position up to which the disk has reported records as durable.
    reported_synced: u64,
    /// The position up to which records survive a crash. Less than `reported_synced` only after a false sync.
    safe: u64,
    /// The position that the sync in progress covers; `None` if there is none.
    syncing: Option<u64>,
    /// Number of the current or last sync. Completions of earlier syncs are ignored.
    pub(crate) sync: u32,
    /// Positions of the checkpoints that are not yet safe.
    checkpoints: Vec<u64>,
    /// This node's usual time for a sync, in nanoseconds.
    pub(crate) latency: u64,
    /// No sync completes before this virtual time.
    pub(crate) stalled_until: u64,
    /// The disk is nearly full until this virtual time. Messages that would fill it are dropped.
    pub(crate) full_until: u64,
    /// Whether syncs never complete.
    pub(crate) never_syncs: bool,
    /// Share of syncs that report success without making data durable, in parts per million.
    pub(crate) lie_ppm: u32,
}

/// The effect of a crash on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Loss {
    /// Records written and not reported durable.
    pub(crate) unsynced: u64,
    /// Records lost, including those falsely reported durable.
    pub(crate) lost: u64,
}

impl Disk {
    pub(crate) fn new(latency: u64, lie_ppm: u32) -> Self {
        Self {
            records: Vec::new(),
            first: 0,
            counted_from: 0,
            reported_synced: 0,
            safe: 0,
            syncing: None,
            sync: 0,
            checkpoints: Vec::new(),
            latency,
            stalled_until: 0,
            full_until: 0,
            never_syncs: false,
            lie_ppm,
        }
    }

    /// All records, starting with the oldest that the newest safe checkpoint keeps.
    pub(crate) fn records(&self) -> &[RecordInfo] {
        &self.records
    }

    /// Restarts record numbering for a new engine, which counts from the first retained record.
    pub(crate) fn count(&mut self) {
        self.counted_from = self.first;
    }

    /// The offsets of the durable records from `first` to `last`, in the running engine's numbering.
    /// `None` if any is missing.
    pub(crate) fn counted(&self, first: u64, last: u64) -> Option<Range<usize>> {
        let from = (self.counted_from + first - 1).checked_sub(self.first)?;
        let to = self.counted_from + last;
        (to <= self.reported_synced).then(|| from as usize..(to - self.first) as usize)
    }

    pub(crate) fn write(&mut self, record: RecordInfo) {
        if record.checkpoint.is_some() {
            self.checkpoints.push(self.written().0);
        }
        self.records.push(record);
    }

    /// The position after all written records.
    #[inline]
    pub(crate) fn written(&self) -> Position {
        Position(self.first + self.records.len() as u64)
    }

    /// The position up to which records are reported durable.
    #[inline]
    pub(crate) fn durable(&self) -> Position {
        Position(self.reported_synced)
    }

    #[inline]
    pub(crate) fn is_clean(&self) -> bool {
        self.reported_synced == self.written().0
    }

    /// Begins a sync of everything written, unless one is under way or nothing is to do.
    #[inline]
    pub(crate) fn begin_sync(&mut self) -> bool {
        if self.is_clean() || self.syncing.is_some() {
            return false;
        }
        self.syncing = Some(self.written().0);
        self.sync += 1;
        true
    }

    /// Whether the sync of this number is under way.
    pub(crate) fn is_syncing(&self, sync: u32) -> bool {
        self.syncing.is_some() && self.sync == sync
    }

    /// The offsets of the records that become durable when the current sync ends, or when
    /// `survivors` at-risk records survive a crash.
    pub(crate) fn to_come(&self, survivors: Option<u64>) -> Range<usize> {
        let upto = match survivors {
            Some(survivors) => (self.safe + survivors).min(self.written().0),
            None => self.syncing.unwrap_or(self.reported_synced),
        };
        let place = |position: u64| (position - self.first) as usize;
        place(self.reported_synced)..place(upto)
    }

    /// Completes the sync and reports its records durable. With `lie`, a crash can still lose them.
    /// Returns the blobs that no record refers to after a durable checkpoint dropped older records.
    pub(crate) fn end_sync(&mut self, lie: bool) -> Vec<Blob> {
        self.reported_synced = self.syncing.take().expect("a sync that ends was begun");
        if lie {
            return Vec::new();
        }
        self.safe = self.reported_synced;
        self.drop_before_checkpoint()
    }

    fn drop_before_checkpoint(&mut self) -> Vec<Blob> {
        let safe = self.checkpoints.partition_point(|&at| at < self.safe);
        let Some(newest) = self.checkpoints.drain(..safe).next_back() else {
            return Vec::new();
        };
        let keeps = self.records[(newest - self.first) as usize].checkpoint.unwrap_or(0);
        let oldest = newest.saturating_sub(keeps).max(self.first);
        let dead = (oldest - self.first) as usize;
        self.first = oldest;
        let dropped: Vec<Blob> =
            self.records.drain(..dead).filter_map(|record| record.blob).collect();
        let kept = |blob: &Blob| self.records.iter().any(|record| record.blob == Some(*blob));
        dropped.into_iter().filter(|blob| !kept(blob)).collect()
    }

    /// Drops the records that are not safe, except for a prefix of at most `survivors`. The
    /// remaining records count as durable, because a log is synced before its node starts.
    pub(crate) fn crash(&mut self, survivors: u64) -> Loss {
        let written = self.written().0;
        let unsynced = written - self.reported_synced;
        let kept = (self.safe + survivors).min(written);
        self.records.truncate((kept - self.first) as usize);
        self.checkpoints.retain(|&at| at < kept);
        self.reported_synced = kept;
        self.safe = kept;
        self.syncing = None;
        self.drop_before_checkpoint();
        Loss { unsynced, lost: written - kept }
    }

    /// Erases the disk. The completion of an earlier sync is ignored.
    pub(crate) fn lose_all(&mut self) {
        self.records.clear();
        self.checkpoints.clear();
        (self.first, self.reported_synced, self.safe, self.full_until) = (0, 0, 0, 0);
        self.counted_from = 0;
        self.syncing = None;
    }

    /// Whether a sync can end at this time.
    pub(crate) fn works(&self, now: u64) -> bool {
        !self.never_syncs && self.stalled_until <= now
    }

    /// Whether the disk is so full that only records needed for voting may be written.
    #[inline]
    pub(crate) fn is_full(&self, now: u64) -> bool {
        self.full_until > now
    }

    /// The number of records that a crash may lose.
    pub(crate) fn at_risk(&self) -> u64 {
        self.written().0 - self.safe
    }
}
