//! A harness that steps a single node manually.

use std::time::Duration;

use synod_election::fle::{
    Config, Event, Fle, Notification, RULES, Request, Round, Rules, State, Timer, View, Vote, Zxid,
};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{
    Context, Effect, Engine, Input, Instant, LinkState, NodeId, Random, Sound, To, Token, When,
    Without,
};

pub(crate) struct Harness<R: Rules = Sound> {
    engine: Fle<R>,
    voters: Quorum,
    random: Random,
}

impl Harness {
    /// A node in a group of `voters` voters, before it begins to look.
    pub(crate) fn new(node: u64, voters: u64) -> Self {
        Self::with(node, voters, Sound)
    }
}

impl Harness<Without> {
    /// Like `new`, but with `rule` disabled.
    pub(crate) fn without(rule: &str, node: u64, voters: u64) -> Self {
        let rules = Without::named(RULES, &[rule]).expect("a rule of the election");
        Self::with(node, voters, rules)
    }
}

impl<R: Rules> Harness<R> {
    fn with(node: u64, voters: u64, rules: R) -> Self {
        let voters = Quorum::of(Voters::new((1..=voters).map(NodeId)));
        let config = Config::with_rules(NodeId(node), voters.clone(), rules);
        config.check().expect("a test's configuration fits");
        Self { engine: Fle::new(config), voters, random: Random::new(1) }
    }

    pub(crate) fn step(&mut self, input: Input<Fle<R>>) -> Outputs<R> {
        let mut effects = Vec::new();
        self.engine.step(&mut Context::new(Instant::START, &mut self.random, &mut effects), input);
        Outputs(effects)
    }

    /// Looks, with a history that ends with this write of epoch 1.
    pub(crate) fn looks(&mut self, counter: u32) -> Outputs<R> {
        let voters = self.voters.clone();
        self.looks_among(counter, voters)
    }

    pub(crate) fn looks_among(&mut self, counter: u32, voters: Quorum) -> Outputs<R> {
        self.voters = voters.clone();
        let request = Request::Look { epoch: 1, zxid: Zxid::new(1, counter), voters };
        self.step(Input::Request { token: Token(0), request })
    }

    pub(crate) fn is_led(&mut self, leader: u64, epoch: u32) -> Outputs<R> {
        let request = Request::Settle { leader: NodeId(leader), epoch };
        self.step(Input::Request { token: Token(0), request })
    }

    pub(crate) fn receive(&mut self, from: u64, message: Notification) -> Outputs<R> {
        self.step(Input::Message { from: NodeId(from), message })
    }

    pub(crate) fn fires(&mut self, timer: Timer) -> Outputs<R> {
        self.step(Input::Timer(timer))
    }

    pub(crate) fn opens(&mut self, peer: u64) -> Outputs<R> {
        self.step(Input::Link { peer: NodeId(peer), state: LinkState::Opened })
    }

    pub(crate) fn engine(&self) -> &Fle<R> {
        &self.engine
    }

    pub(crate) fn view(&self) -> View {
        self.engine.view()
    }

    /// The node's state, its round, and the node that it votes for or follows.
    pub(crate) fn is(&self) -> (State, u64, Option<u64>) {
        let View { state, round, vote, .. } = self.view();
        (state, round.0, vote.map(|vote| vote.leader.0))
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.view().is_closing
    }
}

/// The effects of one step, in order.
pub(crate) struct Outputs<R: Rules>(Vec<Effect<Fle<R>>>);

impl<R: Rules> Outputs<R> {
    /// The sent messages and their receivers. Asserts that all are held.
    pub(crate) fn sent(&self) -> Vec<(u64, Notification)> {
        let sent = self.0.iter().filter_map(|effect| match effect {
            Effect::Send { to: To::Node(to), message, when } => {
                assert_eq!(*when, When::Held, "a vote may reveal state that is not durable yet");
                Some((to.0, *message))
            }
            Effect::Send { to: To::Others, .. } => panic!("not all others are voters"),
            _ => None,
        });
        sent.collect()
    }

    pub(crate) fn receivers(&self) -> Vec<u64> {
        self.sent().into_iter().map(|(to, _)| to).collect()
    }

    /// The delay with which this timer was set, if it was.
    pub(crate) fn set(&self, wanted: Timer) -> Option<Duration> {
        self.0.iter().find_map(|effect| match effect {
            Effect::SetTimer { timer, after } if *timer == wanted => Some(*after),
            _ => None,
        })
    }

    pub(crate) fn cancelled(&self, wanted: Timer) -> bool {
        let is_wanted = |effect: &Effect<_>| matches!(effect, Effect::CancelTimer(cancelled) if *cancelled == wanted);
        self.0.iter().any(is_wanted)
    }

    /// The reported election result: state, leader and round.
    pub(crate) fn elected(&self) -> Option<(State, u64, u64)> {
        self.0.iter().find_map(|effect| match effect {
            Effect::Emit { event: Event::Elected { state, vote, round }, .. } => {
                Some((*state, vote.leader.0, round.0))
            }
            _ => None,
        })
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
