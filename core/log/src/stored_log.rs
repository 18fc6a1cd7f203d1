//! The log of Raft and ZAB together with its records: replay, appends, commits and compaction.
//!
//! The engine persists the records. Multi-Paxos accepts instances in any order, and has its own log.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Deref;

use synod_consensus::{Batch, Index, Membership, Snapshot, Task};
use synod_engine::{Corrupt, TaskId, Token};

use crate::{Bounds, Effects, EntryId, Log, Replica, Written};

/// A [`Log`] that changes only together with its map of records and the node's memberships.
#[derive(Clone, Hash, Debug)]
pub struct StoredLog {
    log: Log,
    written: Written,
    /// The commit index known from before a restart. Used once, at the start.
    recalled: Index,
}

impl Deref for StoredLog {
    type Target = Log;

    fn deref(&self) -> &Log {
        &self.log
    }
}

impl StoredLog {
    pub fn new(bounds: &Bounds) -> Self {
        let written = Written::new(bounds.stretch_bytes());
        Self { log: Log::default(), written, recalled: Index::ZERO }
    }

    /// The number of records that were replayed or persisted.
    pub fn records(&self) -> u64 {
        self.written.count()
    }

    /// Counts a record that neither adds nor truncates entries.
    pub fn count_record(&mut self) {
        self.written.other();
    }

    /// Replays a record with entries.
    /// Fails with [`Corrupt`], if they leave a gap or their epoch is lower than the one before.
    pub fn replay_entries(&mut self, replica: &mut Replica, batch: Batch) -> Result<(), Corrupt> {
        let is_first = self.written.is_empty();
        replica.members.replaced_by(&batch);
        replica.fresh_bytes += batch.size_bytes();
        self.written.entries(&batch);
        self.log.replay(batch, is_first)
    }

    /// Replays a checkpoint that keeps the `keeps` records before it.
    pub fn replay_checkpoint(
        &mut self,
        replica: &mut Replica,
        snapshot: Option<Snapshot>,
        members: Arc<Membership>,
        keeps: u64,
    ) {
        self.written.other();

        // A snapshot holds only applied entries, so everything up to its end is committed.
        replica.snapshot = snapshot;
        let end = replica.snapshot_id();
        replica.commit = end.index;
        replica.applied = end.index;
        replica.members.rebase(end.index, members);

        if keeps == 0 {
            self.restart_after(replica, end);
        } else if self.log.base().index <= end.index {
            // A log that starts later belongs to a newer checkpoint, which will settle its base.
            self.log.settle_base(end);
        }

        replica.fresh_bytes = self.written.bytes_beyond(end.index);
        self.evict(replica, end.index);
    }

    /// Replaces the log from the batch's first index on, and counts the record. Returns whether the
    /// current membership changed.
    pub fn store(&mut self, replica: &mut Replica, batch: &Batch) -> bool {
        let committed = replica.commit.min(self.log.last().index);
        assert!(batch.first() > committed, "committed entries are never replaced");

        self.log.truncate(batch.first());
        self.log.append(batch.clone());
        self.written.entries(batch);
        replica.fresh_bytes += batch.size_bytes();

        // A node uses the newest membership in its log, committed or not (Raft §6). Replacing that
        // entry therefore restores the previous membership.
        replica.members.replaced_by(batch)
    }

    /// Removes the entries after `last`, and counts the record. Returns whether the current
    /// membership changed.
    pub fn truncate_after(&mut self, replica: &mut Replica, last: Index) -> bool {
        self.log.truncate(last.next());
        self.written.truncated(last);
        replica.members.truncate(last.next())
    }

    /// Advances the commit index to `to` and reports the entries to the state machine. `own`
    /// returns the tokens of local proposals up to a given index.
    pub fn commit_to(
        &self,
        replica: &mut Replica,
        effects: &mut dyn Effects,
        to: Index,
        own: &mut dyn FnMut(Index) -> Vec<(Index, Token)>,
    ) {
        // A delayed message, or a new leader, may name a lower index than this node knows.
        if to <= replica.commit {
            return;
        }
        assert!(to <= self.log.last().index, "only entries of the log are committed");

        for batch in self.log.range(replica.commit.next(), to) {
            let tokens = own(batch.last());
            replica.deliver(effects, batch, tokens);
        }
        replica.commit = to;
    }

    /// Records that entries up to `committed` were known to be committed before the restart.
    pub fn recall(&mut self, committed: Index) {
        self.recalled = committed.min(self.log.last().index);
    }

    /// Reports the entries known to be committed before the restart to the state machine.
    pub fn commit_recalled(&mut self, replica: &mut Replica, effects: &mut dyn Effects) {
        let recalled = core::mem::take(&mut self.recalled);
        self.commit_to(replica, effects, recalled, &mut |_| Vec::new());
    }

    /// Evicts applied entries up to `to` while the cache exceeds its limit.
    pub fn evict(&mut self, replica: &Replica, to: Index) {
        assert!(to <= replica.commit, "only committed entries are evicted from memory");
        self.log.evict(to, replica.settings.bounds.max_cached_log_bytes);
    }

    /// Drops the entries that the newest snapshot covers, except about `keep_log_bytes`. Returns the
    /// number of records that the checkpoint must keep.
    pub fn compact(&mut self, replica: &mut Replica, keep_log_bytes: usize) -> u64 {
        let index = replica.snapshot_id().index;
        let (keeps, last_dropped) = self.written.keep(index, keep_log_bytes);
        replica.fresh_bytes = self.written.bytes_beyond(index);
        if let Some(last_dropped) = last_dropped {
            self.log.compact(last_dropped);
        }
        keeps
    }

    /// Adopts a leader's snapshot. The engine must then write a checkpoint.
    pub fn install(&mut self, replica: &mut Replica, snapshot: Snapshot, members: Arc<Membership>) {
        assert!(
            snapshot.index > replica.commit,
            "an installed snapshot is beyond the commit index"
        );
        replica.snapshot = Some(snapshot);
        replica.commit = snapshot.index;
        replica.members.rebase(snapshot.index, members);

        // If the log holds the snapshot's last entry, the later entries stay: this node may have
        // acknowledged them. Any other log is too short or has diverged (Raft §7, figure 13).
        let end = replica.snapshot_id();
        if !self.log.holds(end) {
            self.restart_after(replica, end);
        }
    }

    /// Starts reading about one message's worth of entries from disk, beginning at `from`. Returns
    /// `None` if no record holds them.
    pub fn read_back(
        &self,
        replica: &mut Replica,
        effects: &mut dyn Effects,
        from: Index,
    ) -> Option<TaskId> {
        let (first, last) = self.written.holding(from, replica.settings.bounds.max_append_bytes)?;
        Some(replica.start_task(effects, Task::ReadLog { first, last }))
    }

    /// The entries of `batch`, which was read from disk, from `from` on that are still in the log.
    pub fn still_held(&self, batch: &Batch, from: Index) -> Option<Batch> {
        // A record stays on disk after its entries are replaced. Index and epoch identify an entry,
        // so comparing them is enough (Raft's Log Matching, figure 3).
        if batch.first() > from || self.log.epoch_at(from) != Some(batch.epoch()) {
            return None;
        }

        let end = self.log.last_of_epoch(batch.epoch())?;
        batch.slice(from..=end.index)
    }

    /// The part of `entries` that the log lacks, from the first difference on.
    pub fn lacking(&self, entries: &Batch) -> Option<Batch> {
        // Compacted entries are committed, so they cannot differ.
        let mut first = entries.first().max(self.log.base().index.next());

        // Only a conflict may truncate the log (Raft's figure 2). Storing a delayed duplicate
        // would remove later entries that are already acknowledged.
        while first <= entries.last() && self.log.epoch_at(first) == Some(entries.epoch()) {
            first = first.next();
        }
        entries.slice(first..=entries.last())
    }

    /// Whether storing `entries` replaces no committed entry, and keeps the epochs in order.
    pub fn may_store(&self, replica: &Replica, entries: &Batch) -> bool {
        let previous = self.entry_before(entries.first());
        let is_in_order = previous.is_none_or(|previous| previous.epoch <= entries.epoch());
        entries.first() > replica.commit && is_in_order
    }

    /// The entry before `next`, or `None` if it is compacted or beyond the log.
    pub fn entry_before(&self, next: Index) -> Option<EntryId> {
        let index = next.previous()?;
        self.log.epoch_at(index).map(|epoch| EntryId { epoch, index })
    }

    /// Discards all entries, and the memberships after `base`.
    fn restart_after(&mut self, replica: &mut Replica, base: EntryId) {
        self.log = Log::after(base);
        self.written.clear();
        replica.members.truncate(base.index.next());
    }
}
