//! Compaction of the history, after a snapshot was built locally or received from a leader. Core's
//! [`Snapshotting`](synod_log::Snapshotting) decides when a snapshot is due.

use alloc::sync::Arc;

use synod_consensus::{Index, Membership, Snapshot};
use synod_engine::{Blob, TaskId};
use synod_log::{Cause, EntryId};

use crate::Rules;
use crate::record::{Checkpoint, Record};
use crate::state::{Context, State};

impl<R: Rules> State<R> {
    /// Persists a checkpoint of the whole durable state. Its log starts a little before the newest
    /// snapshot.
    pub(crate) fn write_checkpoint(&mut self, context: &mut Context<'_, R>) {
        self.write_checkpoint_with(context, self.config.bounds.keep_log_bytes);
    }

    /// Persists a checkpoint whose log starts at most `keep_log_bytes` before the snapshot.
    fn write_checkpoint_with(&mut self, context: &mut Context<'_, R>, keep_log_bytes: usize) {
        let index = self.replica.snapshot_id().index;
        let keeps = self.log.compact(&mut self.replica, keep_log_bytes);

        // The checkpoint names the members as of the snapshot. Later changes may still be
        // truncated, and are replayed from their entries.
        let members = self.replica.members.at(index).clone();
        let epochs = self.epochs;
        let snapshot = self.replica.snapshot;
        let began = self.snapshot_began;
        let checkpoint = Checkpoint { epochs, members, snapshot, began, keeps };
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
        let index = built.index;
        let epoch = self.log.epoch_at(index).expect("applied entries are in the log");

        // Compaction may drop the epoch's first entry, from which zxids are counted.
        self.snapshot_began = self.began(EntryId { epoch, index });
        let keep_log_bytes = self.replica.adopt_snapshot(built, epoch);
        self.write_checkpoint_with(context, keep_log_bytes);
    }

    /// Installs a leader's snapshot. Keeps the entries after it if the log contains its last entry.
    pub(crate) fn install(
        &mut self,
        context: &mut Context<'_, R>,
        snapshot: Snapshot,
        began: Index,
        members: Arc<Membership>,
    ) {
        self.log.install(&mut self.replica, snapshot, members);
        self.snapshot_began = began;
        self.write_checkpoint(context);
        self.replica.emit_restored(context);
    }
}
