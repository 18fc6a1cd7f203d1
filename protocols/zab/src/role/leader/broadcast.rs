//! A leader proposes entries, commits those that a quorum has acknowledged (phase 3), and checks
//! that a quorum still follows.
//!
//! A follower receives one ordered stream: its missing entries, NEWLEADER, and later proposals. The
//! published specification sends proposals to every node that was sent NEWLEADER, and commits to
//! every node that has acknowledged it (its issues 1 and 3). Here a commit names its index, so that
//! none is missed.

use synod_consensus::{Batch, Index};
use synod_engine::NodeId;
use synod_log::Followers;

use crate::progress::{Progress, Stage};
use crate::role::leader::old_log::read_for;
use crate::role::leader::synchronisation::send_snapshot;
use crate::role::{Becomes, Leader};
use crate::state::{Context, State};
use crate::{Message, Rules, Timer};

impl Leader {
    /// Handles an `Ack` from a follower, or from this node for its own disk (step l.3.2).
    pub(crate) fn acked<R: Rules>(&mut self, state: &State<R>, from: NodeId, index: Index) {
        let index = index.min(state.log.last().index);
        if from == state.me() {
            self.stored = self.stored.max(index);
            self.acknowledged = true;
        } else if let Some(progress) = self.followers.get_mut(&from) {
            progress.presence.record_response();
            self.acknowledged |= progress.matches(index);
        }
    }

    /// Commits the entries that a quorum has. Only nodes that acknowledged NEWLEADER count. The
    /// others may still have an old current epoch, so their history could lose against another.
    pub(super) fn commit<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        let counts = |synced: bool| synced || !state.rules().proposals_before_newleader_wait();
        let matched = |node: NodeId| {
            if node == state.me() {
                Some(self.stored).filter(|_| counts(self.synced))
            } else {
                let progress = self.followers.get(&node)?;
                Some(progress.matched).filter(|_| counts(progress.synced))
            }
        };

        let reached = state.quorum().reached(matched).flatten();
        let reached =
            if state.rules().commit_after_quorum() { reached } else { matched(state.me()) };
        let Some(reached) = reached else { return };

        // A quorum for NEWLEADER commits the whole initial history (step l.2.2). Raft needs a no-op
        // for this. Here the quorum's current epoch outranks every older history.
        self.established |= reached >= self.began;
        let own = &mut |last| self.requests.proposals.committed(last);
        state.log.commit_to(&mut state.replica, context, reached, own);

        // Committed entries count as open until the local disk has them, so that a stalled disk
        // slows proposals instead of filling the memory.
        let closed = state.replica.commit.min(self.stored.max(self.began));
        self.requests.open_bytes = state.log.size_behind(closed);
    }

    /// Sends a heartbeat to all followers, and asks those with overdue answers for their position.
    pub(crate) fn heartbeat<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        context.set_timer(Timer::Ping, state.config.heartbeat());
        let epoch = state.epoch();
        let commit = state.replica.commit;
        self.followers.retain(|_, progress| !progress.has_left(commit));

        let last = state.log.last().index;
        let last_before = core::mem::replace(&mut self.last_at_heartbeat, last);
        let ping = super::ping(state, self.established, self.requests.reads.newest_round());
        for (peer, progress) in &mut self.followers {
            let votes = state.quorum().contains(*peer);

            // An observer receives only committed entries, so it is measured against those.
            let end = if votes { last } else { last.min(commit) };
            progress.catch_up.heartbeat(progress.matched, last_before.min(end), end);
            progress.is_unread = false;
            context.send_now(*peer, ping.clone());

            // The follower answers NEWEPOCH with a summary, from which the synchronisation
            // restarts.
            if progress.is_stuck() {
                context.send_now(*peer, Message::NewEpoch { epoch });
            }
        }
        self.requests.heartbeat(&state.replica, context, &self.followers);
    }

    /// Starts a new election unless a quorum responded since the last check.
    pub(crate) fn check_quorum<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        context.set_timer(Timer::Limit, state.config.sync_limit());

        // A leader without a quorum can commit nothing, and its pings would keep the remaining
        // followers out of the next election.
        if self.followers.check_quorum(&state.replica) { Becomes::Same } else { Becomes::Looking }
    }
}

/// Sends a follower its missing entries, as far as its window allows, with NEWLEADER at its
/// position among them. Sends the snapshot if they are compacted. Evicted entries are read from
/// disk first. An observer receives only committed entries.
pub(super) fn send_entries<R: Rules>(
    state: &mut State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
    began: Index,
) {
    let votes = state.quorum().contains(peer);
    let end = if votes { state.log.last().index } else { state.replica.commit };
    while progress.is_sent_entries() && has_room(state, progress) {
        let before = state.log.entry_before(progress.next);

        // The entries that the follower needs are compacted.
        let Some(last) = before else {
            return send_snapshot(state, context, peer, progress);
        };

        // NEWLEADER travels in the stream of entries, so the follower has the whole history when it
        // arrives (step l.2.1). Later proposals follow without a pause.
        if let Stage::Syncs(whole) = progress.stage
            && progress.next > whole
        {
            let epoch = state.epoch();
            context.send_now(peer, Message::NewLeader { epoch, last, began });
            progress.stage = Stage::Announced;
        }

        if progress.next > end {
            return;
        }

        let Some(run) = state.log.run_from(progress.next, state.config.bounds.max_append_bytes)
        else {
            return read_for(state, context, peer, progress);
        };
        let Some(run) = run.slice(progress.next..=end) else { return };
        send_run(state, context, peer, progress, &run);
    }
}

/// Whether one more message with entries may be sent to a follower.
pub(super) fn has_room<R: Rules>(state: &State<R>, progress: &Progress) -> bool {
    let config = &state.config;
    progress.window.has_room(config.bounds.max_in_flight_appends, config.bounds.max_in_flight_bytes)
}

/// Sends entries from `progress.next` on, as many as fit into one message.
pub(super) fn send_run<R: Rules>(
    state: &State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
    run: &Batch,
) {
    assert!(progress.is_sent_entries(), "entries follow a DIFF or a TRUNC");
    assert_eq!(run.first(), progress.next, "the stream to a follower has no gaps");

    let previous = state.log.entry_before(progress.next);
    let previous = previous.expect("the log holds the previous entry");
    let entries = run.head(state.config.bounds.max_append_bytes);
    let epoch = state.epoch();
    let commit = state.replica.commit;

    progress.sent(entries.last(), entries.size_bytes());

    // The message replaces a COMMIT, but not the UPTODATE that `None` still waits for.
    if let Some(sent_commit) = &mut progress.sent_commit {
        *sent_commit = commit;
    }

    let message = if state.quorum().contains(peer) {
        Message::Propose { epoch, previous, entries, commit }
    } else {
        Message::Inform { epoch, previous, entries, commit }
    };
    context.send_now(peer, message);
}

/// Sends a synchronised follower UPTODATE once, and afterwards each new commit index.
pub(super) fn send_commit<R: Rules>(
    state: &State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
) {
    if progress.stage != Stage::Follows || progress.sent_commit == Some(state.replica.commit) {
        return;
    }

    let epoch = state.epoch();
    let commit = state.replica.commit;
    let message = match progress.sent_commit.replace(commit) {
        None => Message::UpToDate { epoch, commit },
        Some(_) => Message::Commit { epoch, index: commit },
    };
    context.send_now(peer, message);
}
