//! Leads an epoch that a quorum accepted: synchronises the followers' histories (phase 2), and
//! orders proposals once a quorum has its history (phase 3).

mod broadcast;
mod forwarded;
mod membership;
mod old_log;
mod reading;
mod synchronisation;
mod transfer;

use synod_consensus::{Batch, Index};
use synod_engine::{NodeId, SmallMap};
use synod_log::{LeaderRequests, Transfer};

use crate::message::Summary;
use crate::progress::{Progress, Stage};
use crate::role::Becomes;
use crate::role::leader::broadcast::send_entries;
use crate::state::{Context, State};
use crate::{Message, Rules, Timer};

/// The state of a leader: the progress of its followers and its own disk, and its pending requests.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    followers: SmallMap<NodeId, Progress>,
    /// The last index of the history at the start of this epoch. The leader's own entries follow.
    pub(crate) began: Index,
    /// Whether that history and this current epoch are durable locally.
    synced: bool,
    /// The last index that is durable locally. The leader counts itself only up to here.
    pub(crate) stored: Index,
    /// Whether a quorum has adopted the leader's history.
    established: bool,
    /// The last index at the previous heartbeat. A follower that has it lags by at most one
    /// heartbeat.
    last_at_heartbeat: Index,
    /// Whether an acknowledgement arrived since the commit index was last computed.
    acknowledged: bool,
    pub(crate) requests: LeaderRequests,
    /// Whether this leader was removed and has attempted a transfer.
    has_resigned: bool,
    /// Whether this node is a voter of priority 0, which should never lead.
    is_caretaker: bool,
}

impl Leader {
    /// The next index to send to each follower.
    pub(crate) fn next_indexes(&self) -> SmallMap<NodeId, Index> {
        self.followers.iter().map(|(node, progress)| (*node, progress.next)).collect()
    }

    /// Becomes leader once a quorum has accepted the epoch. `answers` are the history summaries of
    /// the nodes that accepted. All followers will adopt this node's history.
    pub(crate) fn new<R: Rules>(
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        answers: impl Iterator<Item = (NodeId, Summary)>,
    ) -> Self {
        assert_eq!(state.epochs.leader, Some(state.me()), "a leader has accepted its own epoch");
        context.set_timer(Timer::Limit, state.config.sync_limit());

        // No node in the quorum has a newer history, so this one is the epoch's initial history
        // (step l.1.2). The leader adopts it like a follower, and counts once that is durable.
        let began = state.log.last().index;
        state.enter(context, began);
        context.send(state.me(), Message::AckNewLeader { epoch: state.epoch(), last: began });

        let mut leader = Self {
            followers: SmallMap::new(),
            began,
            synced: false,
            stored: Index::ZERO,
            established: false,
            last_at_heartbeat: began,
            acknowledged: false,
            requests: LeaderRequests::new(&state.replica, state.epoch()),
            has_resigned: false,
            is_caretaker: false,
        };

        leader.follow_members(state);
        for (node, summary) in answers {
            if let Some(progress) = leader.followers.get_mut(&node) {
                progress.presence.record_response();
                progress.enter(Stage::Waits(summary));
            }
        }

        leader.heartbeat(state, context);
        leader
    }

    /// Whether a quorum has adopted the leader's history.
    pub(crate) fn is_established(&self) -> bool {
        self.established
    }

    /// Whether this leader accepts requests. A voter of priority 0 does not. It leads only until
    /// another node has its whole history, because it may be the only electable node.
    pub(crate) fn serves(&self) -> bool {
        self.established && !self.is_caretaker
    }

    /// Appends the queued proposals unless a transfer is in progress or the epoch is full, advances
    /// the commit index, and sends followers their missing entries.
    pub(crate) fn flush<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        // A successor can catch up only with a history that stops growing.
        let waits = self.requests.transfer.is_some() || self.has_resigned || self.is_caretaker;
        if !waits && !self.is_over(state) {
            self.append_gathered(state, context);
        }

        self.requests.answer_forwarded(context);

        // Committing first lets this flush's messages carry the new commit index.
        if core::mem::take(&mut self.acknowledged) {
            self.commit(state, context);
        }

        let becomes = self.settle_members(state, context);

        let round = self.start_reads(state, context);

        for (peer, progress) in &mut self.followers {
            let votes = state.quorum().contains(*peer);

            // An observer receives only committed entries, and NEWLEADER must follow the whole
            // initial history. It therefore waits until that is committed.
            if let Stage::Waits(_) = &progress.stage
                && (votes || self.established)
            {
                synchronisation::begin(state, context, *peer, progress);
            }
            send_entries(state, context, *peer, progress, self.began);

            // UPTODATE announces that a quorum has acknowledged NEWLEADER (step l.2.2).
            if self.established {
                broadcast::send_commit(state, context, *peer, progress);
            }
            if let Some(round) = round.as_ref().and_then(|round| round.for_follower(*peer)) {
                context.send_now(*peer, ping(state, self.established, round));
            }
        }

        // A single voter is its own quorum, and will get no reply.
        if round.is_some() {
            self.requests.answer_reads(&state.replica, context, &self.followers);
        }

        match becomes {
            // The zxid counter is used up. Waiting for the last commit leaves no outcome unknown.
            Becomes::Same
                if self.is_over(state) && state.replica.commit == state.log.last().index =>
            {
                Becomes::Looking
            }
            Becomes::Same => self.hand_over(state, context),
            Becomes::Looking
            | Becomes::Abstaining
            | Becomes::Discovery
            | Becomes::Leader
            | Becomes::Follower { .. } => becomes,
        }
    }

    /// Leaves the leader role and ends all pending requests as refused or unknown. A pending
    /// transfer is returned instead, since it may have succeeded. Followers are sent `Look`, unless
    /// they already have a successor.
    pub(crate) fn retire<R: Rules>(
        self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        leader: Option<NodeId>,
    ) -> Option<Transfer> {
        self.abort_reads(context);
        context.cancel_timer(Timer::Ping);
        context.cancel_timer(Timer::Transfer);

        // Without this notice, the followers would wait for a whole sync limit.
        if leader.is_none() {
            for (peer, progress) in &self.followers {
                if progress.stage != Stage::Away {
                    context.send_now(*peer, Message::Look { epoch: state.epochs.current });
                }
            }
        }
        self.requests.retire(context, leader)
    }

    /// Whether the epoch has reached `max_epoch_entries`.
    fn is_over<R: Rules>(&self, state: &State<R>) -> bool {
        state.log.last().index.0 - self.began.0 >= state.config.max_epoch_entries
    }

    /// Turns what was proposed since the last flush into entries.
    fn append_gathered<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        let epoch = state.epoch();
        let max_bytes = state.config.bounds.max_append_bytes;
        while let Some(batch) =
            self.requests.proposals.append(state.log.last().index.next(), epoch, max_bytes)
        {
            self.store(state, context, batch);
        }
    }

    /// Appends a batch to the log. A held message to this node acknowledges the batch once it is
    /// durable.
    fn store<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        batch: Batch,
    ) {
        assert_eq!(batch.first(), state.log.last().index.next(), "a leader only appends");
        assert_eq!(batch.epoch(), state.epoch(), "a leader appends entries of its own epoch");

        let last = batch.last();
        self.requests.open_bytes += batch.size_bytes();
        state.store(context, batch);

        // The leader writes in parallel with its followers, and counts like one of them: only for
        // durable entries (§IV.C, step f.3.2).
        if state.rules().proposals_are_durable() {
            context.send(state.me(), Message::Ack { epoch: state.epoch(), index: last });
        } else {
            self.stored = last;
            self.acknowledged = true;
        }
    }
}

/// Builds the leader's heartbeat.
fn ping<R: Rules>(state: &State<R>, established: bool, round: u64) -> Message {
    Message::Ping { epoch: state.epoch(), established, commit: state.replica.commit, round }
}
