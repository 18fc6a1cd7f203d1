//! A leader replicates its log to its followers (§5.3, §7; thesis §10.2.1), and checks that a
//! majority still follows (thesis §6.2).

use synod_consensus::{Batch, Index};
use synod_engine::NodeId;
use synod_log::Followers;

use crate::progress::{Mode, Progress};
use crate::role::leader::old_log::read_for;
use crate::role::{Becomes, Leader};
use crate::state::{Context, State};
use crate::{AppendResult, EntryId, Message, Rules, Timer};

/// Heartbeats after which a snapshot that was not acknowledged is sent again; a driver that is still
/// streaming it ignores the second one.
const INSTALL_TIMEOUT_HEARTBEATS: u32 = 20;

impl Leader {
    /// Handles an `AppendReply` from a follower, or from this node for its own disk.
    pub(crate) fn append_answered<R: Rules>(
        &mut self,
        state: &State<R>,
        from: NodeId,
        result: AppendResult,
    ) {
        if from == state.me() {
            if let AppendResult::Matches(index) = result {
                self.stored = self.stored.max(index.min(state.log.last().index));
                self.acknowledged = true;
            }
            return;
        }

        let Some(progress) = self.followers.get_mut(&from) else { return };
        progress.presence.record_response();

        // An arbiter receives no entries, and must never count towards a commit.
        if progress.is_arbiter() {
            return;
        }

        match result {
            AppendResult::Matches(index) => {
                self.acknowledged |= progress.matches(index.min(state.log.last().index));
            }
            AppendResult::Conflict { previous, last, hint } => {
                // Damage that passed for a torn write can cost a follower acknowledged entries. It
                // then rejects the probe that follows its restart. A lower `matched` is always safe.
                let is_probed =
                    matches!(progress.mode, Mode::Probe { .. }) && previous.next() == progress.next;
                if is_probed && last < progress.matched {
                    progress.matched = Index::ZERO;
                }

                // Only the answer to the current probe moves `next` back. Delayed or reordered
                // rejections would otherwise each cause the whole window to be resent.
                let is_stale = previous <= progress.matched
                    || match progress.mode {
                        Mode::Probe { .. } => previous.next() != progress.next,
                        Mode::Replicate => progress.asked != Some(previous),
                        Mode::Install { .. } | Mode::Arbiter => true,
                    };
                if !is_stale {
                    progress.probe(agreement_after(state, previous, last, hint));
                }
            }
        }
    }

    /// Handles a closed link to a follower. Messages in flight may be lost.
    pub(crate) fn link_closed(&mut self, peer: NodeId) {
        if let Some(progress) = self.followers.get_mut(&peer) {
            progress.lost();
        }
    }

    /// Handles a new session of the link to a follower. No message of the previous session will
    /// arrive.
    pub(crate) fn link_opened(&mut self, peer: NodeId) {
        self.link_closed(peer);
    }

    /// Sends a heartbeat to all followers, and retries messages that seem lost.
    pub(crate) fn heartbeat<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        context.set_timer(Timer::Heartbeat, state.config.timing.heartbeat());
        let term = state.term();
        let commit = state.replica.commit;
        let round = Some(self.requests.heartbeat_round(context.now()));
        self.followers.retain(|_, progress| !progress.has_left(commit));

        let last = state.log.last().index;
        let last_before = core::mem::replace(&mut self.last_at_heartbeat, last);
        for (peer, progress) in &mut self.followers {
            progress.catch_up.heartbeat(progress.matched, last_before, last);
            progress.is_unread = false;
            let matched = progress.matched;
            context.send_now(*peer, Message::Heartbeat { term, commit, matched, round });
            progress.sent_commit = commit;

            // Heartbeats are also the clock for retransmissions, which a leader never gives up
            // (§5.3).
            match &mut progress.mode {
                Mode::Probe { .. } => progress.probe_is_unanswered(),
                Mode::Install { age, .. } if *age >= INSTALL_TIMEOUT_HEARTBEATS => {
                    progress.probe(progress.matched.next());
                }
                Mode::Install { age, .. } => *age += 1,
                Mode::Replicate => ask_again(state, context, *peer, progress),
                Mode::Arbiter => {}
            }
            progress.matched_at_heartbeat = progress.matched;
        }

        self.requests.heartbeat(&state.replica, context, &self.followers);
        self.rest_if_idle(state, context, last_before);
    }

    /// Whether a responsive follower is installing a snapshot.
    pub(crate) fn installs(&self) -> bool {
        self.followers.values().any(|progress| {
            progress.presence.is_responsive() && matches!(progress.mode, Mode::Install { .. })
        })
    }

    /// Steps down unless a majority responded since the last check.
    pub(crate) fn check_quorum<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        context.set_timer(Timer::Election, state.config.timing.election_timeout_min());

        // A leader without a majority can commit nothing. Stepping down sends its clients to
        // another node instead of leaving them waiting (thesis §6.2).
        if self.followers.check_quorum(&state.replica) {
            Becomes::Same
        } else {
            Becomes::Follower { leader: None }
        }
    }
}

/// The next entry to try after a conflict: no further than the last entry of the hinted term in the
/// leader's log, or, if it has none, the first of that term in the follower's (end of §5.3).
fn agreement_after<R: Rules>(
    state: &State<R>,
    previous: Index,
    last: Index,
    hint: EntryId,
) -> Index {
    // The next probe must lie before the rejected one, so that the search ends, and within the
    // follower's log.
    let bound = previous.min(last.next());
    let next = state.log.last_of_epoch(hint.epoch).map_or(hint.index, |own| own.index.next());
    next.min(bound).max(Index(1))
}

/// Sends a follower its missing entries, as far as its window allows, or the snapshot instead.
/// Evicted entries are read from disk first.
pub(super) fn send_entries<R: Rules>(
    state: &mut State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
) {
    while has_room(state, progress) {
        // A probe is useful even without entries, because only its consistency check matters.
        let is_probe = matches!(progress.mode, Mode::Probe { .. });
        if !is_probe && progress.next > state.log.last().index {
            return;
        }

        // Without the previous entry's term, no consistency check is possible (§7).
        if state.log.entry_before(progress.next).is_none() {
            return send_snapshot(state, context, peer, progress);
        }

        let entries = state.log.run_from(progress.next, state.config.bounds.max_append_bytes);
        if !is_probe && entries.is_none() {
            return read_for(state, context, peer, progress);
        }
        send_append(state, context, peer, progress, entries);
    }
}

/// Whether one more append may be sent to a follower.
pub(super) fn has_room<R: Rules>(state: &State<R>, progress: &Progress) -> bool {
    let config = &state.config;
    progress.has_room(config.bounds.max_in_flight_appends, config.bounds.max_in_flight_bytes)
}

/// Sends entries from `progress.next` on, as many as fit into one append.
pub(super) fn send_append<R: Rules>(
    state: &State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
    entries: Option<Batch>,
) {
    assert!(has_room(state, progress), "appends stay within the follower's window");

    let previous = state.log.entry_before(progress.next).expect("the log holds the previous entry");
    let entries = entries.map(|run| run.head(state.config.bounds.max_append_bytes));
    let (end, size_bytes) = entries
        .as_ref()
        .map_or((previous.index, 0), |entries| (entries.last(), entries.size_bytes()));
    let term = state.term();
    let commit = state.replica.commit;

    // The append does not wait for the leader's own disk (thesis §10.2.1).
    context.send_now(peer, Message::Append { term, previous, entries, commit });
    progress.sent_commit = commit;
    progress.sent(end, size_bytes);
}

pub(super) fn send_snapshot<R: Rules>(
    state: &State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
) {
    assert!(!progress.is_arbiter(), "an arbiter holds no data");

    let snapshot = state.replica.snapshot.expect("a compacted log has a snapshot");
    let term = state.term();
    let members = state.replica.members.at(snapshot.index).clone();

    // The message is held until the checkpoint that names the snapshot is durable.
    context.send(peer, Message::Install { term, snapshot, members });
    progress.installing(snapshot.index);
}

/// Probes a follower that made no progress since the last heartbeat. A lost append yields a
/// conflict, and a lost reply is repeated. If the sent entries are compacted by now, no probe is
/// possible and the window may be full, so replication starts over.
fn ask_again<R: Rules>(
    state: &State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
) {
    let waits = progress.matched.next() < progress.next;
    if !waits || progress.matched != progress.matched_at_heartbeat {
        return;
    }

    match state.log.entry_before(progress.next) {
        Some(previous) => {
            let term = state.term();
            let commit = state.replica.commit;
            context.send_now(peer, Message::Append { term, previous, entries: None, commit });
            progress.asked = Some(previous.index);
        }
        None => progress.probe(progress.matched.next()),
    }
}
