//! Phase 0: the embedded fast leader election. This engine wraps the election's messages and
//! timers, starts it whenever the node looks for a leader, and follows its result.
//!
//! The result is only a hint (the paper's leader oracle). A node may also find its leader through a
//! ping or a leadership transfer.

use core::convert::Infallible;

use synod_consensus::Epoch;
use synod_election::fle;
use synod_engine::{Context, Embeds, Input, LinkState, NodeId, Token};

use crate::role::{Becomes, Role};
use crate::{Message, Record, Rules, Timer, Zab};

impl<R: Rules> Zab<R> {
    /// Starts an election. A node that knows no group waits for a leader's ping instead.
    pub(crate) fn look(&mut self, context: &mut Context<'_, Self>) {
        let voters = self.state.electorate();
        if voters.is_empty() {
            return;
        }

        // Fewer than half of the voters can have the entry that is in the way. Each of them takes two
        // timeouts to find that out, and this node must stay away until all have.
        if self.abstains() {
            let timeouts = self.state.quorum().iter().count() as u32;
            return context.set_timer(Timer::Limit, self.state.config.init_limit() * timeouts);
        }

        context.set_timer(Timer::Limit, self.state.config.init_limit());

        // Votes compare the current epoch and the last zxid, as discovery does (step l.1.2). The
        // winner therefore has no history to fetch from its quorum.
        let zxid = self.state.zxid(self.state.log.last());
        let epoch = half(self.state.epochs.current);
        self.ask_election(context, fle::Request::Look { epoch, zxid, voters });
    }

    fn abstains(&self) -> bool {
        matches!(&self.role, Role::Looking(looking) if looking.abstains)
    }

    /// Starts an election, unless a leader pinged this node before it knew its group.
    pub(crate) fn look_unless_led(&mut self, context: &mut Context<'_, Self>) {
        if matches!(self.role, Role::Looking(_)) {
            self.look(context);
        }
    }

    /// This leader is established: ends the backoff, and lets nodes that look learn of the leader.
    pub(crate) fn set_election_leader(&mut self, context: &mut Context<'_, Self>, leader: NodeId) {
        self.state.backoff.reset(self.state.epoch());
        let epoch = half(self.state.epoch());
        self.ask_election(context, fle::Request::Settle { leader, epoch });
    }

    fn ask_election(&mut self, context: &mut Context<'_, Self>, request: fle::Request) {
        self.elect(context, Input::Request { token: Token(0), request });
    }

    pub(crate) fn election_message(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        message: fle::Notification,
    ) {
        self.elect(context, Input::Message { from, message });
        if self.is_surpassed_by(from, message) {
            self.become_(context, Becomes::Looking);

            // The new election has not seen this vote yet.
            self.elect(context, Input::Message { from, message });
        }

        // Another voter's election is a second sign that the leader has failed.
        let looks = message.state == fle::State::Looking && self.state.quorum().contains(from);
        if let Role::Follower(follower) = &mut self.role
            && looks
        {
            let becomes = follower.peer_is_looking();
            self.become_(context, becomes);
        }
    }

    /// Whether a looking node outside the known electorate is a better candidate than the one
    /// elected here, while that election has led to no epoch yet. The sender may know a newer
    /// membership and need this node's vote. It is not notified of this node's elections, which are
    /// brief.
    fn is_surpassed_by(&self, from: NodeId, notification: fle::Notification) -> bool {
        let is_open = match &self.role {
            Role::Looking(_) | Role::Leader(_) => false,
            Role::Discovery(discovery) => discovery.epoch().is_none(),
            Role::Follower(follower) => !follower.takes_part(),
        };
        let is_better = notification.vote.is_some_and(|vote| vote.leader == from)
            && notification.vote > self.election.vote()
            && notification.state == fle::State::Looking;
        is_open && is_better && self.election.is_polled() && !self.state.electorate().contains(from)
    }

    /// Whether this node currently votes for `leader`. Its own election may never end: it counts by
    /// the membership that it knows, and others may know a newer one.
    fn votes_for(&self, leader: NodeId) -> bool {
        self.election.vote().is_some_and(|vote| vote.leader == leader)
    }

    /// Whether to follow a node that claims to be elected. This node must be looking, and either
    /// vote for that node or have no vote.
    pub(crate) fn heeds(&self, leader: NodeId) -> bool {
        let is_free = self.election.vote().is_none() || self.votes_for(leader);
        matches!(self.role, Role::Looking(_)) && is_free && !self.abstains()
    }

    pub(crate) fn election_timer(&mut self, context: &mut Context<'_, Self>, timer: fle::Timer) {
        self.elect(context, Input::Timer(timer));
    }

    /// Passes a link change to the election.
    pub(crate) fn election_link(
        &mut self,
        context: &mut Context<'_, Self>,
        peer: NodeId,
        state: LinkState,
    ) {
        self.elect(context, Input::Link { peer, state });
    }

    fn elect(&mut self, context: &mut Context<'_, Self>, input: Input<fle::Fle>) {
        // Any answer would carry this node's vote for itself, which the others would adopt.
        if self.abstains() {
            return;
        }

        for fle::Event::Elected { vote, .. } in context.embed(&mut self.election, input) {
            self.elected(context, vote.leader);
        }
    }

    /// Handles an election timeout. If no reachable node has a newer history, this node starts
    /// discovery anyway. Each node counts by the membership that it knows, so one that missed a
    /// change may withhold a vote that the newest membership needs.
    pub(crate) fn election_failed(&mut self, context: &mut Context<'_, Self>) -> Becomes {
        if self.votes_for(self.state.me()) {
            return Becomes::Discovery;
        }

        context.set_timer(Timer::Limit, self.state.config.init_limit());
        Becomes::Same
    }

    /// Handles the election's result. Ignored if the node has found a leader in the meantime.
    fn elected(&mut self, context: &mut Context<'_, Self>, leader: NodeId) {
        let seeks = match &self.role {
            Role::Looking(_) => true,
            // Discovery is abandoned only while it has proposed no epoch.
            Role::Discovery(discovery) => discovery.epoch().is_none() && leader != self.state.me(),
            // This node followed an elected node's ping, and the election then chose another.
            Role::Follower(follower) => !follower.takes_part() && follower.leader != leader,
            Role::Leader(_) => false,
        };
        if seeks {
            let is_me = leader == self.state.me();
            let becomes = if is_me { Becomes::Discovery } else { Becomes::Follower { leader } };
            self.become_(context, becomes);
        }
    }
}

impl<R: Rules> Embeds<fle::Fle> for Zab<R> {
    fn wrap_message(message: fle::Notification) -> Message {
        Message::Election(message)
    }

    fn wrap_record(record: Infallible) -> Record {
        match record {}
    }

    fn wrap_timer(timer: fle::Timer) -> Timer {
        Timer::Election(timer)
    }
}

/// An epoch as the 32-bit half of a zxid.
fn half(epoch: Epoch) -> u32 {
    u32::try_from(epoch.0).unwrap_or(u32::MAX)
}
