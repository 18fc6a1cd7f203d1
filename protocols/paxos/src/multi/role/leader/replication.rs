//! A leader replicates its values to all followers (*Paxos Made Simple* §2.2), and checks that a
//! majority still follows.
//!
//! Values are sent in order as they are proposed, with many in flight. A follower accepts them in
//! any order. Values lost with a link are resent together with new ones. A follower itself requests
//! older values, and those no longer in memory (`serving.rs`).

use synod_consensus::{Batch, Index};
use synod_engine::NodeId;
use synod_log::Followers;

use crate::Ballot;
use crate::multi::progress::Progress;
use crate::multi::role::{Becomes, Leader};
use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules, Timer};

impl Leader {
    /// Handles `Accepted` from a follower, or from this node for its own disk.
    pub(crate) fn accepted<R: Rules>(
        &mut self,
        state: &mut State<R>,
        from: NodeId,
        prefix: Index,
        beyond: Option<(Index, Index)>,
        chosen: Index,
    ) {
        let last = self.last;
        if from == state.me() {
            self.stored = self.stored.max(prefix.min(last));
            self.noted = self.noted.max(chosen);
            self.acknowledged = true;
            return;
        }

        let Some(progress) = self.followers.get_mut(&from) else { return };
        progress.record_response();

        // Only instances that this leader has proposed can count in its ballot.
        let beyond = beyond.filter(|(_, end)| *end <= last);
        self.acknowledged |= progress.accepted(prefix.min(last), beyond);
        if chosen > progress.chosen {
            progress.chosen = chosen;

            // A pending membership change may be waiting for exactly this knowledge.
            self.acknowledged |= self.closed.is_some();
        }
        state.serving.has(from, prefix);
    }

    /// Handles a follower's request for the values from `from` on. Chosen values are served. Others
    /// are proposed to it again.
    pub(crate) fn learn_asked<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        node: NodeId,
        ballot: Ballot,
        from: Index,
    ) {
        let Some(progress) = self.followers.get_mut(&node) else { return };
        progress.record_response();
        if progress.ignores_request(from, state.serving.served_bytes(node, from)) {
            return;
        }

        if from > state.replica.commit {
            progress.lacks(from);
        }
        state.serve(context, node, ballot, from);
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

    pub(crate) fn heartbeat<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) {
        context.set_timer(Timer::Heartbeat, state.config.timing.heartbeat());
        let ballot = state.promised;
        let chosen = self.announced_chosen(state);
        let round = Some(self.requests.heartbeat_round(context.now()));

        let serving = &mut state.serving;
        self.followers.retain(|node, progress| {
            let stays = !progress.has_left();
            if !stays {
                serving.forget(*node);
            }
            stays
        });

        let last = self.last;
        let last_before = core::mem::replace(&mut self.last_at_heartbeat, last);
        let awaited = self.since.max(chosen.min(self.closed.unwrap_or_default()));
        for (peer, progress) in &mut self.followers {
            progress.catch_up.heartbeat(progress.prefix, last_before, last);

            // A prefix of 0 makes the follower acknowledge again. The reply shows whether it knows
            // the newest membership.
            let is_awaited = progress.chosen < awaited;
            let prefix = if is_awaited { Index::ZERO } else { progress.prefix };
            let last = Some(last);
            context.send_now(*peer, Message::Heartbeat { ballot, chosen, prefix, last, round });
            progress.announced_chosen = chosen;
        }
        self.requests.heartbeat(&state.replica, context, &self.followers);
    }

    /// Whether a responsive follower is installing a snapshot.
    pub(crate) fn installs<R: Rules>(&self, state: &State<R>) -> bool {
        let mut responsive =
            self.followers.iter().filter(|(_, progress)| progress.presence.is_responsive());
        responsive.any(|(node, _)| state.serving.installs(*node))
    }

    /// Steps down unless a majority responded since the last check.
    pub(crate) fn check_quorum<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        context.set_timer(Timer::Election, state.config.timing.election_timeout_min());

        // A leader without a majority gets nothing chosen, and its heartbeats would keep the
        // remaining followers from promising another ballot.
        if self.followers.check_quorum(&state.replica) {
            Becomes::Same
        } else {
            Becomes::Follower { leader: None }
        }
    }
}

/// Sends a follower its unsent values that are still in memory, as far as its window allows.
pub(super) fn send_values<R: Rules>(
    state: &State<R>,
    context: &mut Context<'_, R>,
    peer: NodeId,
    progress: &mut Progress,
    chosen: Index,
    last: Index,
) {
    let config = &state.config;

    // Evicted values are chosen. The follower notices the gap, and requests them with `Learn`.
    progress.skip(state.slots.evicted());
    while progress.next <= last
        && progress.has_room(config.bounds.max_in_flight_appends, config.bounds.max_in_flight_bytes)
    {
        let run = state.slots.run_from(progress.next, config.bounds.max_append_bytes);
        let run = run.expect("a leader's log has no gaps");
        let end = run.last();
        let size_bytes = run.size_bytes();

        // The follower accepted this run after a gap, so only the gap is resent.
        if progress.has(run.first(), end) {
            progress.next = end.next();
            continue;
        }

        let batch: Batch = run.proposed_in(state.promised.epoch());
        context.send_now(peer, Message::Accept { batch, chosen });
        progress.announced_chosen = chosen;
        progress.sent(end, size_bytes);
    }
}
