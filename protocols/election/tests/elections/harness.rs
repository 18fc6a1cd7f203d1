//! A harness that steps a single node manually.

use std::time::Duration;

use synod_election::{Elects, Request};
use synod_engine::{Context, Effect, Engine, Input, Instant, NodeId, Random, To, Token, When};

pub(crate) struct Harness<E: Engine> {
    pub(crate) engine: E,
    random: Random,
}

impl<E: Elects> Harness<E> {
    /// A node that has replayed `records` but not yet started.
    pub(crate) fn new(config: E::Config, records: impl IntoIterator<Item = E::Record>) -> Self {
        let mut engine = E::new(config);
        for record in records {
            engine.replay(record).expect("a record of a sound life");
        }
        Self { engine, random: Random::new(1) }
    }

    /// Sets the seed of the random number generator.
    pub(crate) fn with_seed(self, seed: u64) -> Self {
        Self { random: Random::new(seed), ..self }
    }

    pub(crate) fn step(&mut self, input: Input<E>) -> Outputs<E> {
        let mut effects = Vec::new();
        self.engine.step(&mut Context::new(Instant::START, &mut self.random, &mut effects), input);
        Outputs(effects)
    }

    pub(crate) fn receive(&mut self, from: u64, message: E::Message) -> Outputs<E> {
        self.step(Input::Message { from: NodeId(from), message })
    }

    pub(crate) fn asks(&mut self, request: E::Request) -> Outputs<E> {
        self.step(Input::Request { token: Token(0), request })
    }

    pub(crate) fn elects(&mut self) -> Outputs<E>
    where
        E: Engine<Request = Request>,
    {
        self.asks(Request::Elect)
    }

    /// The node's leader and epoch.
    pub(crate) fn is_led(&self) -> Option<(u64, u64)> {
        self.engine.reign().map(|leadership| (leadership.leader.0, leadership.epoch.0))
    }
}

/// The effects of one step, in order.
pub(crate) struct Outputs<E: Engine>(Vec<Effect<E>>);

impl<E: Elects> Outputs<E> {
    /// The sent messages and their receivers. All must be held, because an epoch is a promise.
    pub(crate) fn sent(&self) -> Vec<(u64, E::Message)> {
        let sent = self.0.iter().filter_map(|effect| match effect {
            Effect::Send { to: To::Node(to), message, when: When::Held } => {
                Some((to.0, message.clone()))
            }
            Effect::Send { .. } => panic!("not held, or to all: {effect}"),
            _ => None,
        });
        sent.collect()
    }

    pub(crate) fn events(&self) -> Vec<E::Event> {
        let events = self.0.iter().filter_map(|effect| match effect {
            Effect::Emit { event, when: When::Held } => Some(event.clone()),
            _ => None,
        });
        events.collect()
    }

    pub(crate) fn persisted(&self) -> Vec<&E::Record> {
        let records = self.0.iter().filter_map(|effect| match effect {
            Effect::Persist(record) => Some(record),
            _ => None,
        });
        records.collect()
    }

    /// The delay with which this timer was last set, if it was.
    pub(crate) fn set(&self, wanted: E::Timer) -> Option<Duration> {
        self.0.iter().rev().find_map(|effect| match effect {
            Effect::SetTimer { timer, after } if *timer == wanted => Some(*after),
            _ => None,
        })
    }
}
