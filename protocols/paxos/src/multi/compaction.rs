//! Log compaction, after a snapshot was built locally or received from a peer.

use alloc::sync::Arc;

use synod_consensus::{Event, Index, Membership, Snapshot, Task};
use synod_engine::{Blob, TaskId};
use synod_log::{Behind, Built, Cause, Wanted};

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
        self.fresh_bytes = self.written.bytes_beyond(index);
        if let Some(given_up) = given_up {
            self.slots.compact(given_up);
        }
        let checkpoint = Checkpoint {
            promised: self.promised,
            members: self.members.at(index).clone(),
            snapshot: self.snapshot,
            base: self.slots.base(),
            keeps,
        };
        self.persist(context, Record::Checkpoint(checkpoint));
    }

    /// Starts a snapshot, or drops the entries that the newest snapshot covers, if `cause` requires
    /// it.
    pub(crate) fn snapshot_for(&mut self, context: &mut Context<'_, R>, cause: Cause) {
        assert!(self.applied <= self.commit, "only committed entries are applied");
        let is_member = !self.members.at(self.applied).is_empty();
        match self.snapshots.wanted(cause, self.behind(), is_member) {
            Wanted::Nothing => {}
            Wanted::Checkpoint => self.write_checkpoint_with(context, 0),
            Wanted::Snapshot => {
                let id = self.new_task();
                self.snapshots.begin(id);
                context.start_task(id, Task::Snapshot);
            }
        }
    }

    /// Whether the entries not covered by a snapshot exceed `max_log_bytes`.
    pub(crate) fn is_log_full(&self) -> bool {
        self.snapshots.is_full(self.behind())
    }

    fn behind(&self) -> Behind {
        let Self { snapshot, applied, fresh_bytes, .. } = *self;
        Behind { snapshot, applied, fresh_bytes }
    }

    /// Handles the end of a snapshot task. On success, writes a checkpoint and compacts the log.
    pub(crate) fn snapshot_done(
        &mut self,
        context: &mut Context<'_, R>,
        id: TaskId,
        built: Option<(Index, Blob)>,
    ) {
        let Some(built) = self.snapshots.ended(id, built, self.behind()) else { return };
        let Built { index, blob, was_asked } = built;
        let epoch = self.slots.epoch_at(index).expect("applied values are in the log");
        self.snapshot = Some(Snapshot { index, epoch, blob });
        self.members.rebase(index, self.members.at(index).clone());
        let keep_log_bytes = if was_asked { 0 } else { self.config.bounds.keep_log_bytes };
        self.write_checkpoint_with(context, keep_log_bytes);
    }

    /// Installs a peer's snapshot. Values accepted after it are kept.
    pub(crate) fn install(
        &mut self,
        context: &mut Context<'_, R>,
        snapshot: Snapshot,
        members: Arc<Membership>,
    ) {
        assert!(snapshot.index > self.commit, "an installed snapshot is beyond the commit index");
        self.members.rebase(snapshot.index, members);
        self.slots.compact(snapshot.index);
        self.snapshot = Some(snapshot);
        self.write_checkpoint_with(context, 0);
        self.emit_members(context);
        self.commit = snapshot.index;
        context.emit_now(Event::Install(snapshot));
    }
}
