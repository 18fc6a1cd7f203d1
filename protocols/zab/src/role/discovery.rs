//! Discovery (phase 1): an elected node seeks a quorum that accepts a new epoch from it.
//!
//! An election is only a hint: two nodes may both believe that they won. A node becomes leader when
//! a quorum accepts its epoch and no member of that quorum has a newer history. A node accepts each
//! epoch from only one leader, so no two nodes lead the same epoch.

use alloc::vec::Vec;

use synod_consensus::Epoch;
use synod_engine::{NodeId, SmallMap, SmallSet};

use crate::message::Summary;
use crate::role::Becomes;
use crate::state::{Context, State};
use crate::{Message, Rules, Timer};

/// A node that was elected.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Discovery {
    /// The newest epoch that each follower has accepted (CEPOCH).
    infos: SmallMap<NodeId, Epoch>,
    /// The voters that accepted the chosen epoch, with summaries of their histories (ACKEPOCH).
    accepted: SmallMap<NodeId, Summary>,
    /// The observers that accepted the epoch. They do not count towards the quorum.
    observers: SmallMap<NodeId, Summary>,
    /// The chosen epoch.
    epoch: Option<Epoch>,
}

impl Discovery {
    /// Starts discovery with the followers in `infos`.
    pub(crate) fn new<R: Rules>(
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        mut infos: SmallMap<NodeId, Epoch>,
    ) -> Self {
        context.set_timer(Timer::Limit, state.discovery_limit());
        infos.insert(state.me(), state.epoch());
        let mut discovery = Self { infos, ..Self::default() };

        // The followers that reported during the election may already be a quorum.
        discovery.choose_if_quorum(state, context);
        discovery.call(state, context);
        discovery
    }

    /// Pings the voters that do not follow yet, so that those that vote for this node need not wait
    /// for their election to end.
    pub(crate) fn call<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        context.set_timer(Timer::Ping, state.config.heartbeat());
        let epoch = state.epoch();
        let commit = state.replica.commit;
        let call = Message::Ping { epoch, established: false, commit, round: 0 };
        for voter in state.quorum().iter().filter(|voter| !self.infos.contains_key(voter)) {
            context.send_now(voter, call.clone());
        }
    }

    /// Handles a node's `FollowerInfo` (step l.1.1).
    pub(crate) fn follower_info<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        accepted: Epoch,
    ) {
        if !state.replica.members.current().contains(from) {
            return;
        }

        self.infos.insert(from, accepted);
        match self.epoch {
            None => self.choose_if_quorum(state, context),
            // The late follower could never accept the chosen epoch.
            Some(epoch) if accepted > epoch => self.choose(state, context),
            Some(epoch) => context.send(from, Message::NewEpoch { epoch }),
        }
    }

    fn choose_if_quorum<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        // Every established epoch was accepted by a quorum, which overlaps this one. The new epoch
        // will therefore be later than all of them (§IV.A, step l.1.1).
        if state.quorum().is_quorum(|node| self.infos.contains_key(&node)) {
            self.choose(state, context);
        }
    }

    /// Chooses an epoch later than all accepted ones, accepts it, and asks the followers to accept
    /// it.
    fn choose<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        let newest = self.infos.values().max().copied().unwrap_or_default();
        let epoch = newest.max(state.highest_seen).max(state.epoch()).next();
        self.epoch = Some(epoch);

        // Acceptances of a previously chosen epoch promise nothing about this one.
        self.accepted.clear();
        self.observers.clear();

        let me = state.me();
        state.accept(context, epoch, me);

        // These messages are held until the epoch is durable, so it is never chosen here again.
        // This node's own acceptance counts only then.
        for node in self.infos.keys().filter(|node| **node != me) {
            context.send(*node, Message::NewEpoch { epoch });
        }
        context.send(me, Message::AckEpoch { epoch, counts: true, summary: state.summary() });
    }

    /// Handles a node's acceptance of the epoch (step l.1.2), and becomes leader once a quorum has
    /// accepted. Gives up if a voter has a newer history. Chooses a later epoch if a voter has
    /// accepted this one from another leader.
    pub(crate) fn epoch_acked<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        from: NodeId,
        counts: bool,
        summary: Summary,
    ) -> Becomes {
        let is_voter = state.quorum().contains(from);
        if !is_voter && from != state.me() {
            self.observers.insert(from, summary);
            return Becomes::Same;
        }

        // Two elected nodes chose the same epoch. Counting this voter for both could establish
        // both.
        if !counts && state.rules().epoch_is_new() {
            self.choose(state, context);
            return Becomes::Same;
        }

        // The newer history may hold committed entries that this node lacks. The paper fetches it
        // (step l.1.2). ZooKeeper and this engine elect again instead.
        if summary.age() > state.summary().age() && state.rules().history_newest_leads() {
            return Becomes::Looking;
        }

        self.accepted.insert(from, summary);

        // This node's own acceptance is required even in a quorum without it: it shows that the
        // epoch is durable here.
        let has = |node: NodeId| self.accepted.contains_key(&node);
        if has(state.me()) && state.quorum().is_quorum(has) {
            Becomes::Leader
        } else {
            Becomes::Same
        }
    }

    /// The nodes that accepted the epoch, including `last`.
    pub(crate) fn accepted_by(&self, last: Option<NodeId>) -> Vec<NodeId> {
        let known = self.accepted.keys().copied();
        let accepted: SmallSet<NodeId> = known.chain(last).collect();
        accepted.into_iter().collect()
    }

    /// The chosen epoch.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.epoch
    }

    /// Whether the followers could lead without this node, which lacks a quorum only because of an
    /// uncommitted change of members. They may not have that entry.
    pub(crate) fn is_in_the_way<R: Rules>(&self, state: &State<R>) -> bool {
        let follows = |node| node != state.me() && self.infos.contains_key(&node);
        let mut previous = state.replica.members.possible(state.replica.commit).skip(1);
        self.epoch.is_none() && previous.any(|members| members.quorum().is_quorum(follows))
    }

    /// Whether the followers could lead without this node, whose disk has not stored the epoch.
    pub(crate) fn waits_for_own_disk<R: Rules>(&self, state: &State<R>) -> bool {
        let follows = |node| node != state.me() && self.infos.contains_key(&node);
        !self.accepted.contains_key(&state.me()) && state.quorum().is_quorum(follows)
    }

    /// Gives up, and asks the followers to start an election too.
    pub(crate) fn give_up<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        context.cancel_timer(Timer::Ping);
        for node in self.infos.keys().filter(|node| **node != state.me()) {
            context.send_now(*node, Message::Look { epoch: state.epoch() });
        }
    }

    /// The nodes to synchronise, with summaries of their histories.
    pub(crate) fn answers(self) -> impl Iterator<Item = (NodeId, Summary)> {
        self.accepted.into_iter().chain(self.observers)
    }
}
