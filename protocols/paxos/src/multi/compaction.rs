//! Log compaction, after a snapshot was built locally or received from a peer.

use alloc::sync::Arc;

use synod_consensus::{Index, Membership, Snapshot};
use synod_engine::{Blob, TaskId};
use synod_log::Cause;

use crate::multi::Rules;
use crate::multi::record::{Checkpoint, Record};
use crate::multi::state::{Context, State};

impl<R: Rules> State<R> {
    /// Persists a checkpoint of the whole durable state. Its log starts a little before the newest
    /// snapshot.
    pub(crate) fn write_checkpoint(&mut self, context: &mut Context<'_, R>) {
        self.write_checkpoint_with(context, self.config.bounds.keep_log_bytes);
    }

    /// Persists a checkpoint whose log starts at most `keep_log_bytes` before the snapshot.
    fn write_checkpoint_with(&mut self, context: &mut Context<'_, R>, keep_log_bytes: usize) {
        let index = self.snapshot_index();
        let (keeps, given_up) = self.written.keep(index, keep_log_bytes);
        self.replica.fresh_bytes = self.written.bytes_beyond(index);
        if let Some(given_up) = given_up {
            self.slots.compact(given_up);
        }

        let checkpoint = Checkpoint {
            promised: self.promised,
            members: self.replica.members.at(index).clone(),
            snapshot: self.replica.snapshot,
            base: self.slots.base(),
            keeps,
        };
        self.persist(context, Record::Checkpoint(checkpoint));
    }

    /// Starts a snapshot, or drops the entries that the newest snapshot covers, if `cause` requires
    /// it.
    pub(crate) fn snapshot_for(&mut self, context: &mut Context<'_, R>, cause: Cause) {
        let needs_checkpoint = self.replica.snapshot_for(context, cause);
        if needs_checkpoint {
            self.write_checkpoint_with(context, 0);
        }
    }

    /// Handles the end of a snapshot task. On success, writes a checkpoint and compacts the log.
    pub(crate) fn snapshot_done(
        &mut self,
        context: &mut Context<'_, R>,
        id: TaskId,
        built: Option<(Index, Blob)>,
    ) {
        let Some(built) = self.replica.snapshot_ended(id, built) else { return };
        let epoch = match self.replica.snapshot {
            // The last value of a rewritten snapshot may be compacted.
            Some(old) if old.index == built.index => old.epoch,
            _ => self.slots.epoch_at(built.index).expect("applied values are in the log"),
        };
        let keep_log_bytes = self.replica.adopt_snapshot(built, epoch);
        self.write_checkpoint_with(context, keep_log_bytes);
    }

    /// Installs a peer's snapshot. Values accepted after it are kept.
    pub(crate) fn install(
        &mut self,
        context: &mut Context<'_, R>,
        snapshot: Snapshot,
        members: Arc<Membership>,
    ) {
        assert!(
            snapshot.index > self.replica.commit,
            "an installed snapshot is beyond the commit index"
        );
        self.replica.members.rebase(snapshot.index, members);

        // Instances are independent, and a later acceptance may be part of a majority. Unlike in
        // Raft, a snapshot never invalidates the rest of the log.
        self.slots.compact(snapshot.index);
        self.replica.snapshot = Some(snapshot);

        // The log may have had gaps before the snapshot, so those records are of no use to other
        // nodes.
        self.write_checkpoint_with(context, 0);
        self.replica.commit = snapshot.index;
        self.replica.emit_restored(context);
    }
}
