//! The follower and observer role: accepts the leader's epoch, adopts its history, then stores and
//! acknowledges its proposals (phases 1 to 3).

mod broadcast;
mod resync;
mod synchronisation;

use synod_consensus::Index;
use synod_engine::NodeId;
use synod_log::{FollowerRequests, Transfer};

use crate::role::Becomes;
use crate::role::follower::resync::Resync;
use crate::state::{Context, State};
use crate::{Message, Phase, Rules, Timer};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Follower {
    pub(crate) leader: NodeId,
    /// Never [`Phase::Election`].
    phase: Phase,
    /// Whether the leader is known to be established, so that it may be named to others.
    is_known: bool,
    /// The last index at which the history is known to match the leader's.
    shared: Index,
    /// Whether the link to the leader broke, with no answer from it since.
    is_cut: bool,
    /// Whether another voter started an election since the leader's last message.
    others_look: bool,
    /// Whether NEWLEADER came, in this session.
    is_synced: bool,
    /// Tracks the need to resynchronise, after a gap in the entries or when the state machine lags.
    /// The follower then sends its summary, and the leader restarts from there.
    resync: Resync,
    /// The index that the next flush acknowledges.
    acknowledge: Option<Index>,
    pub(crate) requests: FollowerRequests,
}

impl Follower {
    /// Starts following `leader`, and sends it a `FollowerInfo`.
    pub(crate) fn new<R: Rules>(
        state: &State<R>,
        context: &mut Context<'_, R>,
        leader: NodeId,
    ) -> Self {
        context.set_timer(Timer::Limit, state.discovery_limit());
        let follower = Self {
            leader,
            phase: Phase::Discovery,
            is_known: false,
            // Only committed entries are known to be in the new leader's history.
            shared: state.replica.commit,
            is_cut: false,
            others_look: false,
            is_synced: false,
            resync: Resync::default(),
            acknowledge: None,
            requests: FollowerRequests::default(),
        };
        follower.inform(state, context);
        follower
    }

    /// The leader, if it is known to be established.
    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        Some(self.leader).filter(|_| self.is_known)
    }

    /// Whether this node takes part in the leader's epoch, which means that discovery is over.
    pub(crate) fn takes_part(&self) -> bool {
        self.phase != Phase::Discovery
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether this node accepts reads and proposals from its user.
    pub(crate) fn serves(&self) -> bool {
        self.phase == Phase::Broadcast
    }

    /// Sends `FollowerInfo` (CEPOCH) to the leader, repeatedly until it answers.
    pub(crate) fn inform<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        if self.phase == Phase::Discovery {
            context.send_now(self.leader, Message::FollowerInfo { accepted: state.epoch() });
            context.set_timer(Timer::Inform, state.config.heartbeat());
        }
    }

    /// Records a message from the leader and resets the sync limit.
    pub(crate) fn record_contact<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        self.is_cut = false;
        self.others_look = false;
        context.set_timer(Timer::Limit, state.config.sync_limit());
    }

    /// Handles another voter's election. Joins it if this node's link to the leader is broken too.
    pub(crate) fn peer_is_looking(&mut self) -> Becomes {
        self.others_look = true;
        if self.is_cut { Becomes::Looking } else { Becomes::Same }
    }

    /// Handles a broken link to the leader. Messages may merely be lost, so phase 1 restarts with
    /// the same leader. An election starts soon if the leader does not answer, or at once if
    /// another voter is looking. This disrupts no quorum: a node that looks alone finds the leader
    /// that the others follow.
    pub(crate) fn link_closed<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        peer: NodeId,
    ) -> Becomes {
        if self.leader != peer {
            return Becomes::Same;
        }

        self.is_cut = true;
        if self.others_look {
            return Becomes::Looking;
        }

        self.requests.link_closed(context, self.known_leader());

        // The stream of proposals may have a gap now, so the histories must be compared again.
        self.phase = Phase::Discovery;
        self.is_synced = false;
        self.resync.begins();
        self.acknowledge = None;

        let soon = state.config.sync_limit() / 4;
        let timeout = context.random().duration(soon / 4, soon);
        context.set_timer(Timer::Limit, timeout);
        self.inform(state, context);
        Becomes::Same
    }

    /// Handles a new session of the link to a peer.
    pub(crate) fn link_opened<R: Rules>(
        &self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        peer: NodeId,
    ) {
        if self.leader == peer {
            self.inform(state, context);
        }
    }

    /// Acknowledges the entries accepted since the last flush, once they are durable. Also requests
    /// read indices and missing entries.
    pub(crate) fn flush<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        self.requests.flush(&mut state.replica, context, self.leader, state.epochs.accepted);
        if let Some(index) = self.acknowledge.take() {
            let ack = Message::Ack { epoch: state.epoch(), index };

            // The leader commits on this reply, so the entries must survive a crash first (§IV.C,
            // step f.3.2).
            if state.rules().proposals_are_durable() {
                context.send(self.leader, ack);
            } else {
                context.send_now(self.leader, ack);
            }
        }

        // Entries that are resent while the state machine lags would only be dropped again.
        if !state.replica.applying_lags() && self.resync.ask() {
            self.ack_epoch(state, context);
        }
    }

    /// Leaves the follower role and ends all pending requests. A pending transfer is returned
    /// instead, since it may have succeeded.
    pub(crate) fn retire<R: Rules>(
        self,
        context: &mut Context<'_, R>,
        leader: Option<NodeId>,
    ) -> Option<Transfer> {
        context.cancel_timer(Timer::Inform);
        self.requests.retire(context, leader)
    }
}
