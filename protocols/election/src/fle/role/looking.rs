//! A node that looks for a leader. It receives votes and, unless it is an observer, casts its own.
//!
//! There are two ways to find a leader. In the *poll*, a quorum that includes this node casts the
//! same vote in the same round, and no better vote arrives for a while. In *joining*, a quorum
//! already follows a leader that itself confirms that it leads. An observer can only join.

use core::time::Duration;

use synod_engine::quorum::Quorum;
use synod_engine::{Context, NodeId, SmallMap};

use super::settled::{Found, Settled};
use crate::fle::{Config, Fle, Notification, Round, Rules, State, Timer, Vote};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Looking {
    pub(crate) round: Round,
    /// The node's vote for itself; `None` for a non-voter.
    pub(crate) own: Option<Vote>,
    /// The node's vote, at least as good as its own standing.
    pub(crate) vote: Option<Vote>,
    /// The nodes that vote and may be elected.
    pub(crate) voters: Quorum,
    /// The latest notification from each voter since this node began to look.
    received: SmallMap<NodeId, Notification>,
    /// Whether a quorum has voted alike, and only a better vote can keep it from electing.
    pub(crate) is_closing: bool,
    /// The number of times that the vote was repeated without a change.
    vain: u32,
}

impl Looking {
    /// Begins to look in this round, and announces a vote for itself if the node is a voter.
    pub(crate) fn begin<R: Rules>(
        config: &Config<R>,
        context: &mut Context<'_, Fle<R>>,
        round: Round,
        own: Option<Vote>,
        voters: Quorum,
    ) -> Self {
        let received = SmallMap::new();
        let mut looking =
            Self { round, own, vote: own, voters, received, is_closing: false, vain: 0 };
        context.cancel_timer(Timer::Finalize);
        looking.announce(config, context);
        looking.count(config, context);
        looking
    }

    fn question(&self) -> Notification {
        let (state, round, vote) = (State::Looking, self.round, self.vote);
        Notification { state, round, vote, asks: true }
    }

    fn answer(&self) -> Notification {
        Notification { asks: false, ..self.question() }
    }

    /// Resends the vote when a link to `peer` opens, because earlier messages may be lost.
    pub(crate) fn greet<R: Rules>(&self, context: &mut Context<'_, Fle<R>>, peer: NodeId) {
        if self.voters.contains(peer) {
            context.send(peer, self.question());
        }
    }

    /// Repeats the vote after a timeout.
    pub(crate) fn repeat<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Fle<R>>,
    ) {
        self.vain = self.vain.saturating_add(1);
        self.notify_voters(config, context);
    }

    /// Ends the poll with an elected leader, unless a better vote has reopened it.
    pub(crate) fn finalize<R: Rules>(&self, config: &Config<R>) -> Option<Settled> {
        let vote = self.vote.filter(|_| self.is_closing)?;
        let state = if vote.leader == config.node { State::Leading } else { State::Following };
        Some(Settled { state, vote, round: self.round, found: Found::Polled })
    }

    /// Handles a notification and answers it if needed. Returns the new role if the node joined a
    /// leader.
    pub(crate) fn receive<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Fle<R>>,
        from: NodeId,
        notification: Notification,
    ) -> Option<Settled> {
        let lags = notification.round < self.round && config.rules.lower_round_is_answered();
        // A peer that still votes worse after this node repeated its vote was not looking when that
        // vote arrived. Without an answer, it would have to wait for the next repetition.
        let is_late =
            notification.round == self.round && notification.vote < self.vote && self.vain > 0;
        let is_answered = notification.asks && (lags || is_late || !self.voters.contains(from));
        let joined = self.consider(config, context, from, notification);
        if is_answered && self.own.is_some() && joined.is_none() {
            context.send(from, self.answer());
        }
        joined
    }

    /// Updates the vote and the tally from a notification.
    fn consider<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Fle<R>>,
        from: NodeId,
        notification: Notification,
    ) -> Option<Settled> {
        let vote = notification.vote?;
        // Rule `voters_only`. With weights, a node of weight zero is not a candidate either.
        let is_known = |node| self.voters.contains(node);
        let is_considered = (is_known(from) && is_known(vote.leader)) || self.surpasses(vote);
        if !is_considered && config.rules.voters_only() {
            // Adopt a voter's higher round even if its candidate is ignored, because that voter
            // counts no votes from lower rounds.
            if notification.state == State::Looking
                && is_known(from)
                && notification.round > self.round
            {
                let own = self.own?;
                self.compare(config, context, notification.round, own);
                self.count(config, context);
            }
            return None;
        }
        match notification.state {
            State::Looking => {
                if self.is_overtaken(from, notification) {
                    return None;
                }
                if is_known(from) {
                    self.received.insert(from, notification);
                }
                self.compare(config, context, notification.round, vote);
            }
            State::Following | State::Leading => {
                // Of the non-voters, only the leader's own notification matters.
                if is_known(from) || from == vote.leader {
                    self.received.insert(from, notification);
                }
                if let Some(joined) = self.join(config, vote) {
                    return Some(joined);
                }
            }
            State::Observing => return None,
        }
        self.count(config, context);
        None
    }

    /// Whether a candidate outranks this node. Such a candidate may know of newer voters, or be a
    /// voter in the previous membership. A removed node that is unaware of its removal cannot
    /// outrank this node, because it lacks the entry that removed it.
    fn surpasses(&self, vote: Vote) -> bool {
        self.own.is_none_or(|own| vote > own)
    }

    /// Whether a better vote of the same voter came before this one: votes rise within a round.
    fn is_overtaken(&self, from: NodeId, notification: Notification) -> bool {
        let looking = |known: &&Notification| known.state == State::Looking;
        let known = self.received.get(&from).filter(looking);
        known.is_some_and(|known| {
            known.round == notification.round && known.vote > notification.vote
        })
    }

    /// Compares another looking node's vote with this node's, and adopts it if it is better.
    fn compare<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Fle<R>>,
        round: Round,
        vote: Vote,
    ) {
        let Some(own) = self.own else { return };
        if round > self.round {
            self.round = round;
            // Rule `higher_round_restarts`: the candidate of the old round may be dead by now.
            let before =
                if config.rules.higher_round_restarts() { own } else { self.vote.unwrap_or(own) };
            self.vote = Some(if beats(config.rules, vote, before) { vote } else { before });
        } else if (round < self.round && config.rules.votes_match_round())
            || self.vote.is_some_and(|mine| !beats(config.rules, vote, mine))
            || (self.is_closing && !config.rules.better_vote_reopens())
        {
            return;
        } else {
            self.vote = Some(vote);
        }
        self.is_closing = false;
        context.cancel_timer(Timer::Finalize);
        self.announce(config, context);
    }

    /// Whether a quorum of voters follows the leader of this vote, and it leads.
    fn join<R: Rules>(&self, config: &Config<R>, vote: Vote) -> Option<Settled> {
        // Rounds and zxids may differ among the followers of one leader, since they may have found
        // it in different rounds. One epoch has one leader.
        let follows = |notification: &Notification| {
            let alike = |other: Vote| (other.leader, other.epoch) == (vote.leader, vote.epoch);
            notification.state != State::Looking && notification.vote.is_some_and(alike)
        };
        let by = |node| self.received.get(&node).filter(|notification| follows(notification));
        let is_followed = self.voters.is_quorum(|node| by(node).is_some());
        let leads = by(vote.leader).filter(|notification| notification.state == State::Leading);
        // Rules `quorum_follows` and `leader_confirms`.
        if (config.rules.quorum_follows() && !is_followed)
            || (config.rules.leader_confirms() && leads.is_none())
        {
            return None;
        }
        let state = if self.own.is_some() { State::Following } else { State::Observing };
        let round = leads.map_or(self.round, |notification| notification.round);
        let vote = leads.and_then(|notification| notification.vote).unwrap_or(vote);
        Some(Settled { state, vote, round, found: Found::Joined })
    }

    /// Whether `node` is known to vote as this node does.
    pub(crate) fn agrees<R: Rules>(&self, config: &Config<R>, node: NodeId) -> bool {
        let alike = |notification: &Notification| {
            let in_round = notification.round == self.round || !config.rules.votes_match_round();
            in_round && notification.vote == self.vote
        };
        node == config.node || self.received.get(&node).is_some_and(alike)
    }

    /// Starts or cancels the finalize timer, depending on whether a quorum votes as this node does.
    fn count<R: Rules>(&mut self, config: &Config<R>, context: &mut Context<'_, Fle<R>>) {
        let agrees = |node| self.agrees(config, node);
        // Rule `quorum_of_votes`.
        let is_elected = self.voters.is_quorum(agrees) || !config.rules.quorum_of_votes();
        let is_closing = self.own.is_some() && is_elected;
        if is_closing && !self.is_closing {
            // Rule `finalize_wait`.
            let waits = config.rules.finalize_wait();
            context
                .set_timer(Timer::Finalize, if waits { config.finalize() } else { Duration::ZERO });
        } else if self.is_closing && !is_closing {
            context.cancel_timer(Timer::Finalize);
        }
        self.is_closing = is_closing;
    }

    /// Sends a changed vote to the voters and resets the repeat interval.
    fn announce<R: Rules>(&mut self, config: &Config<R>, context: &mut Context<'_, Fle<R>>) {
        self.vain = 0;
        self.notify_voters(config, context);
    }

    fn notify_voters<R: Rules>(&self, config: &Config<R>, context: &mut Context<'_, Fle<R>>) {
        for voter in self.voters.iter().filter(|voter| *voter != config.node) {
            context.send(voter, self.question());
        }
        context.set_timer(Timer::Notify, config.notify(self.vain));
    }
}

/// Whether one vote is better than another.
fn beats<R: Rules>(rules: R, vote: Vote, than: Vote) -> bool {
    if rules.standing_before_id() { vote > than } else { vote.leader > than.leader }
}
