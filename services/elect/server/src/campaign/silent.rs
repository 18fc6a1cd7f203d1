//! An election's engine that takes no part in the election.

use std::hash::Hasher;

use synod_engine::{Context, Corrupt, Engine, Input, Instant};

/// Has the messages and records of `E`, but never acts. To its peers, such a node is down. The
/// runtime still verifies each message, so only members of the group can show that they are active.
#[derive(Clone)]
pub(super) struct Silent<E>(E);

impl<E: Engine> Engine for Silent<E> {
    type Config = E::Config;
    type Message = E::Message;
    type Record = E::Record;
    type Timer = E::Timer;
    type Request = E::Request;
    type Event = E::Event;
    type Task = E::Task;
    type Output = E::Output;
    type Rules = E::Rules;
    type View = E::View;

    fn new(config: Self::Config) -> Self {
        Self(E::new(config))
    }

    fn replay(&mut self, record: Self::Record) -> Result<(), Corrupt> {
        self.0.replay(record)
    }

    fn step(&mut self, _: &mut Context<'_, Self>, _: Input<Self>) {}

    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        self.0.fingerprint(now, hasher);
    }

    fn view(&self) -> Self::View {
        self.0.view()
    }
}
