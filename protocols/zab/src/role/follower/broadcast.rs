//! A follower stores its leader's proposals, and delivers the committed ones (phase 3). The entries
//! of a synchronisation arrive in the same form.

use synod_consensus::{Batch, Index};
use synod_log::EntryId;

use super::Follower;
use crate::state::{Context, State};
use crate::{Message, Phase, Rules};

impl Follower {
    /// PROPOSE and INFORM: accepts the entries if they continue the history. Ignores entries that
    /// would replace committed ones or make epochs decrease, since no correct leader sends those.
    pub(crate) fn propose<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        previous: EntryId,
        entries: &Batch,
        commit: Index,
    ) {
        // The paper assumes ordered, lossless channels. Here the previous entry reveals a gap. A
        // compacted entry is committed, so it matches without a check.
        let fits = state.log.holds(previous)
            || previous.index < state.log.base().index
            || !state.rules().sync_never_skips();
        if state.replica.applying_lags() || !fits || previous.index > state.log.last().index {
            return self.resync.lacks();
        }

        let end = entries.last();
        if let Some(new_entries) = new_entries(state, entries) {
            if !state.log.may_store(&state.replica, &new_entries) {
                return;
            }
            state.store(context, new_entries);
            self.resync.took_in();
        }

        // The message proves agreement only up to its own end. A duplicate is acknowledged too,
        // because the first reply may have been lost.
        self.shared = self.shared.max(end);
        self.acknowledge = self.acknowledge.max(Some(end));
        self.commit(state, context, commit);
    }

    /// Answers the leader's ping, and applies its commit index.
    pub(crate) fn ping<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        established: bool,
        commit: Index,
        round: u64,
    ) {
        self.resync.pinged(self.phase);
        context.send_now(self.leader, Message::Pong { epoch: state.epoch(), round });

        // The ping says as much as UPTODATE, which may have been lost.
        if established && self.phase == Phase::Synchronisation {
            self.established(state, context, commit);
        } else {
            self.commit(state, context, commit);
        }
    }

    /// COMMIT: delivers the entries up to `commit` that this node shares with the leader. They are
    /// committed even if the synchronisation is not complete.
    pub(crate) fn commit<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        commit: Index,
    ) {
        let last = state.log.last().index;

        // Entries after `shared` may be left over from another leader, and differ from the
        // committed ones.
        let known = if state.rules().commit_in_order() { self.shared } else { last };
        let to = commit.min(known).min(last);
        let own = &mut |last| self.requests.committed(last);
        state.log.commit_to(&mut state.replica, context, to, own);
        self.requests.answer_reads(&state.replica, context);
    }
}

/// The part of `entries` that the history lacks, from the first difference on.
fn new_entries<R: Rules>(state: &State<R>, entries: &Batch) -> Option<Batch> {
    if state.rules().trunc_before_diff() {
        return state.log.lacking(entries);
    }

    // The injected bug keeps diverging entries, and only appends.
    let first = entries.first().max(state.log.last().index.next());
    entries.slice(first..=entries.last())
}
