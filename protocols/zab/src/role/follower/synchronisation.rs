//! A follower accepts its leader's epoch (phase 1) and adopts the leader's history (phase 2).
//!
//! # Why a crash in between is harmless
//!
//! A node's claim is its current epoch *c* and its history *h*. The newest claim in a quorum leads
//! next. While a node synchronises with the leader of a later epoch *e*, whose history is *H*, it
//! keeps *c* and changes *h*. It first truncates *h* where it diverges from *H*. It then appends
//! parts of *H*, or installs a snapshot, which is also a prefix of *H*. Thus *h* is a prefix of *H*
//! at every moment, and never shorter than their common part. Let an entry be committed in epoch
//! *g*.
//!
//! * If *g* >= *e*, a quorum holds the entry with a current epoch of at least *g* > *c*. One of its
//!   members is in every quorum, so this node is not the newest.
//! * If *g* < *e*, the entry is in *H*. Initially *h* held everything committed in epochs before
//!   *c*. That part is common to *h* and *H*, so it stays. If *g* = *c*, every node that
//!   acknowledged the entry claims *c*, and a history that ends with the entry or later. This node
//!   is newer only if its *h* ends later still. But *h* is a prefix of *H*, whose entries are in
//!   zxid order, so *h* holds the entry.
//!
//! The current epoch is written last, after all of *H* as it was when the leader began
//! ([`Rules::current_epoch_after_history`]). From then on the node's claim is that of the leader.

use alloc::sync::Arc;

use synod_consensus::{Epoch, Index, Membership, Snapshot};
use synod_engine::NodeId;
use synod_log::EntryId;

use super::Follower;
use crate::role::Becomes;
use crate::state::{Context, State};
use crate::{Message, Phase, Rules, Timer};

impl Follower {
    /// NEWEPOCH: accepts the epoch, unless a later one was accepted (step f.1.1). The leader
    /// repeats the message when it is missing an answer.
    pub(crate) fn new_epoch<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        epoch: Epoch,
    ) -> Becomes {
        // For a node that takes part, this is a delayed message. Otherwise its leader is outdated.
        if epoch < state.epoch() {
            return if self.takes_part() { Becomes::Same } else { Becomes::Looking };
        }

        // The same leader may start a new epoch. Nothing from the old one carries over, since its
        // history may have changed in between.
        if epoch > state.epoch() {
            state.accept(context, epoch, from);
            self.phase = Phase::Discovery;
            self.is_known = false;
            self.is_synced = false;
            self.acknowledge = None;
            self.requests.end(context, None);
        }

        if self.phase == Phase::Discovery {
            self.phase = Phase::Synchronisation;
            self.shared = state.replica.commit;
            context.cancel_timer(Timer::Inform);
        }

        self.resync.begins();
        self.is_cut = false;
        context.set_timer(Timer::Limit, state.discovery_limit());
        self.ack_epoch(state, context);
        Becomes::Same
    }

    /// Sends the leader a summary of the history.
    pub(super) fn ack_epoch<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        // An epoch may be accepted from only one leader, or two could both find a quorum for it.
        let counts = state.epochs.leader == Some(self.leader);
        let epoch = state.epoch();
        let summary = state.summary();

        // An established leader needs no more promises, only the summary. A follower whose disk
        // stalls can thus join it and serve reads. Once synchronised, the follower waits for its
        // disk again, since each summary empties the leader's window.
        if self.is_known && !self.is_synced {
            return context
                .send_now(self.leader, Message::AckEpoch { epoch, counts: false, summary });
        }

        // The reply is held until the promise and the summarized history are durable (step f.1.2).
        context.send(self.leader, Message::AckEpoch { epoch, counts, summary });
    }

    /// DIFF: the history is a prefix of the leader's.
    pub(crate) fn diff<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        after: EntryId,
    ) {
        self.begin(state, context, after);
    }

    /// TRUNC: removes the entries that diverge from the leader's history, if the history still ends
    /// with `last`. Never removes committed entries, since no correct leader asks for that.
    pub(crate) fn trunc<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        last: EntryId,
        to: EntryId,
    ) {
        // A delayed or duplicated TRUNC would remove entries that were acknowledged since.
        let is_meant =
            state.log.last() == last && state.log.holds(to) && to.index >= state.replica.commit;
        if is_meant && state.rules().trunc_before_diff() {
            state.truncate(context, to.index);
        }
        self.begin(state, context, to);
    }

    /// Starts a synchronisation in which the leader sends the entries after the shared entry
    /// `after`.
    fn begin<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        after: EntryId,
    ) {
        self.is_synced = false;
        self.resync.begins();
        if state.log.holds(after) {
            self.shared = self.shared.max(after.index);
        }

        // The injected bug claims the epoch before the history has arrived. After a crash, this
        // node could win an election without the committed entries.
        if !state.rules().current_epoch_after_history() {
            state.enter(context, after.index);
        }
    }

    /// SNAP: installs the leader's snapshot and answers with a new summary. The snapshot's data is
    /// already durable here, and its entries are committed. A snapshot with an earlier epoch than
    /// the last committed entry is ignored, since no correct leader sends one.
    pub(crate) fn snap<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        snapshot: Snapshot,
        began: Index,
        members: Arc<Membership>,
    ) {
        // An older snapshot would take the state machine back.
        if snapshot.index > state.replica.commit {
            if Some(snapshot.epoch) < state.log.epoch_at(state.replica.commit) {
                return;
            }
            state.install(context, snapshot, began, members);
            self.requests.snapshot_installed(&state.replica, context);
            self.requests.answer_reads(&state.replica, context);
        }

        self.resync.asked();
        self.ack_epoch(state, context);
    }

    /// NEWLEADER: the history now matches the leader's. Makes the history and then the current
    /// epoch durable, and acknowledges after both (step f.2.1). Entries after `last` are either
    /// from this leader or diverge from its history.
    pub(crate) fn new_leader<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        last: EntryId,
        began: Index,
    ) {
        // The current epoch claims the leader's whole initial history, so no part may be missing.
        let is_whole = state.log.holds(last) || !state.rules().sync_never_skips();
        if !is_whole || last.index < state.replica.commit {
            return self.resync.lacks();
        }

        // Leftovers of earlier epochs must go first. Under the new current epoch, they would make
        // this history seem newer than the leader's.
        let behind = state.log.epoch_at(last.index.next());
        if behind.is_some_and(|epoch| epoch < state.epoch()) && state.rules().trunc_before_diff() {
            state.truncate(context, last.index);
        }

        self.is_synced = true;
        self.shared = self.shared.max(last.index);

        // The paper writes history and epoch atomically (§IV.B). Records become durable in order,
        // so writing the epoch last is enough.
        state.enter(context, began);
        let ack = Message::AckNewLeader { epoch: state.epoch(), last: last.index };
        if state.rules().newleader_ack_after_sync_durable() {
            context.send(self.leader, ack);
        } else {
            context.send_now(self.leader, ack);
        }
    }

    /// UPTODATE: starts serving. If NEWLEADER did not arrive first, it was lost.
    pub(crate) fn up_to_date<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        commit: Index,
    ) {
        if !self.is_synced {
            self.resync.lacks();
        }
        self.established(state, context, commit);
    }

    /// Records that the leader is established. Starts serving if the history is synchronised.
    pub(super) fn established<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        commit: Index,
    ) {
        self.is_known = true;
        if self.is_synced {
            self.phase = Phase::Broadcast;
        }
        self.commit(state, context, commit);
    }
}
