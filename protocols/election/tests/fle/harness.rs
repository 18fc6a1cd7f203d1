//! Helpers for a node that is stepped by hand, and constructors for its messages.

use synod_election::fle::{
    Config, Event, Fle, Notification, RULES, Request, Round, Rules, State, View, Vote, Zxid,
};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{NodeId, Sound, Without};
use synod_stage::{Outputs, Stepper};

pub(crate) type Harness<R = Sound> = Stepper<Fle<R>>;

/// A node in a group of `voters` voters, before it begins to look.
pub(crate) fn idle(node: u64, voters: u64) -> Harness {
    idle_with(Sound, node, voters)
}

/// Like `idle`, but with `rule` disabled.
pub(crate) fn without(rule: &str, node: u64, voters: u64) -> Harness<Without> {
    idle_with(Without::named(RULES, &[rule]).expect("a rule of the election"), node, voters)
}

fn idle_with<R: Rules>(rules: R, node: u64, voters: u64) -> Harness<R> {
    let voters = Quorum::of(Voters::new((1..=voters).map(NodeId)));
    let config = Config::with_rules(NodeId(node), voters, rules);
    config.check().expect("a test's configuration fits");
    // A vote may reveal state that is not durable yet.
    Stepper::recover(config, []).with_held_effects()
}

pub(crate) trait FleNode<R: Rules> {
    /// Looks, with a history that ends with this write of epoch 1.
    fn looks(&mut self, counter: u32) -> Outputs<Fle<R>>;

    fn looks_among(&mut self, counter: u32, voters: Quorum) -> Outputs<Fle<R>>;

    fn is_led(&mut self, leader: u64, epoch: u32) -> Outputs<Fle<R>>;

    /// The node's state, its round, and the node that it votes for or follows.
    fn is(&self) -> (State, u64, Option<u64>);
}

impl<R: Rules> FleNode<R> for Harness<R> {
    fn looks(&mut self, counter: u32) -> Outputs<Fle<R>> {
        self.looks_among(counter, self.config.voters.clone())
    }

    fn looks_among(&mut self, counter: u32, voters: Quorum) -> Outputs<Fle<R>> {
        self.request(0, Request::Look { epoch: 1, zxid: Zxid::new(1, counter), voters })
    }

    fn is_led(&mut self, leader: u64, epoch: u32) -> Outputs<Fle<R>> {
        self.request(0, Request::Settle { leader: NodeId(leader), epoch })
    }

    fn is(&self) -> (State, u64, Option<u64>) {
        let View { state, round, vote, .. } = self.view();
        (state, round.0, vote.map(|vote| vote.leader.0))
    }
}

pub(crate) trait FleOutputs {
    /// The reported election result: state, leader and round.
    fn elected(&self) -> Option<(State, u64, u64)>;
}

impl<R: Rules> FleOutputs for Outputs<Fle<R>> {
    fn elected(&self) -> Option<(State, u64, u64)> {
        let Event::Elected { state, vote, round } = self.events().into_iter().next()?;
        Some((state, vote.leader.0, round.0))
    }
}

/// A vote for this node, whose history ends with this write of epoch 1.
pub(crate) fn vote(leader: u64, counter: u32) -> Vote {
    Vote { epoch: 1, zxid: Zxid::new(1, counter), leader: NodeId(leader) }
}

/// The notification of a looking node with this round and vote.
pub(crate) fn looking(round: u64, vote: Vote) -> Notification {
    Notification { state: State::Looking, round: Round(round), vote: Some(vote), asks: true }
}

/// Like `looking`, but as an answer.
pub(crate) fn answer(round: u64, vote: Vote) -> Notification {
    Notification { asks: false, ..looking(round, vote) }
}

pub(crate) fn following(round: u64, vote: Vote) -> Notification {
    Notification { state: State::Following, ..answer(round, vote) }
}

pub(crate) fn leading(round: u64, vote: Vote) -> Notification {
    Notification { state: State::Leading, ..answer(round, vote) }
}

/// An observer's query for the leader.
pub(crate) fn asking(round: u64) -> Notification {
    Notification { state: State::Looking, round: Round(round), vote: None, asks: true }
}
