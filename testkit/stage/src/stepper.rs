//! Any engine, stepped one input at a time. The test inspects the effects, and nothing performs them.

use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use synod_engine::{
    Context, Effect, Engine, Input, Instant, LinkState, NodeId, Random, To, Token, When,
};

/// An engine with its clock and its random number generator.
#[allow(missing_debug_implementations, reason = "an engine is printed through its view")]
pub struct Stepper<E: Engine> {
    pub engine: E,
    pub config: E::Config,
    /// The time of the next step.
    pub now: Instant,
    random: Random,
    must_hold: bool,
}

impl<E: Engine> Stepper<E> {
    /// Creates an engine that has replayed `records` and has not started.
    pub fn recover(config: E::Config, records: impl IntoIterator<Item = E::Record>) -> Self {
        let mut engine = E::new(config.clone());
        for record in records {
            engine.replay(record).expect("a test's records are valid");
        }
        Self { engine, config, now: Instant::START, random: Random::new(1), must_hold: false }
    }

    pub fn with_seed(self, seed: u64) -> Self {
        Self { random: Random::new(seed), ..self }
    }

    /// Makes every step assert that its messages and events wait for the disk.
    pub fn with_held_effects(self) -> Self {
        Self { must_hold: true, ..self }
    }

    /// Feeds one input, without a flush.
    pub fn step(&mut self, input: Input<E>) -> Outputs<E> {
        let mut effects = Vec::new();
        self.engine.step(&mut Context::new(self.now, &mut self.random, &mut effects), input);
        for effect in &effects {
            if let Effect::Send { when: When::Now, .. } | Effect::Emit { when: When::Now, .. } =
                effect
            {
                assert!(!self.must_hold, "not held: {effect}");
            }
        }
        Outputs(effects)
    }

    pub fn receive(&mut self, from: u64, message: E::Message) -> Outputs<E> {
        self.step(Input::Message { from: NodeId(from), message })
    }

    /// Receives a request from the local user.
    pub fn request(&mut self, token: u64, request: E::Request) -> Outputs<E> {
        self.step(Input::Request { token: Token(token), request })
    }

    /// Fires a timer, whether or not it is set.
    pub fn fire(&mut self, timer: E::Timer) -> Outputs<E> {
        self.step(Input::Timer(timer))
    }

    /// Opens the session to a peer.
    pub fn open_link(&mut self, peer: u64) -> Outputs<E> {
        self.step(Input::Link { peer: NodeId(peer), state: LinkState::Opened })
    }

    pub fn view(&self) -> E::View {
        self.engine.view()
    }

    /// The hash by which the explorer distinguishes states.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.engine.fingerprint(self.now, &mut hasher);
        hasher.finish()
    }
}

/// The effects of one step, in order.
#[allow(missing_debug_implementations, reason = "an effect is printed with `Display`")]
pub struct Outputs<E: Engine>(pub Vec<Effect<E>>);

impl<E: Engine> Outputs<E> {
    fn sends(&self) -> impl Iterator<Item = (u64, &E::Message, When)> {
        self.0.iter().filter_map(|effect| match effect {
            Effect::Send { to: To::Node(to), message, when } => Some((to.0, message, *when)),
            Effect::Send { to: To::Others, .. } => panic!("no single receiver: {effect}"),
            _ => None,
        })
    }

    /// The sent messages, each with its receiver.
    pub fn sent(&self) -> Vec<(u64, E::Message)> {
        self.sends().map(|(to, message, _)| (to, message.clone())).collect()
    }

    /// The receiver of each sent message.
    pub fn receivers(&self) -> Vec<u64> {
        self.sends().map(|(to, ..)| to).collect()
    }

    /// Asserts that one message was sent to exactly `receivers` with `when`, and returns it.
    pub fn sent_all(&self, receivers: &[u64], when: When) -> E::Message
    where
        E::Message: PartialEq,
    {
        let (_, message, _) = self.sends().next().expect("a message was sent");
        let expected = Vec::from_iter(receivers.iter().map(|to| (*to, message, when)));
        assert_eq!(Vec::from_iter(self.sends()), expected);
        message.clone()
    }

    pub fn events(&self) -> Vec<E::Event> {
        let events = self.0.iter().filter_map(|effect| match effect {
            Effect::Emit { event, .. } => Some(event.clone()),
            _ => None,
        });
        events.collect()
    }

    /// Whether the step sent no message and emitted no event.
    pub fn is_silent(&self) -> bool {
        !self.0.iter().any(is_visible)
    }

    pub fn persisted(&self) -> Vec<&E::Record> {
        let records = self.0.iter().filter_map(|effect| match effect {
            Effect::Persist(record) => Some(record),
            _ => None,
        });
        records.collect()
    }

    /// Returns the records, and asserts that all precede the first message and the first event.
    pub fn records_first(&self) -> Vec<E::Record> {
        for effect in self.0.iter().skip_while(|effect| !is_visible(effect)) {
            assert!(!matches!(effect, Effect::Persist(_)), "after a message or event: {effect}");
        }
        self.persisted().into_iter().cloned().collect()
    }

    /// The delay with which this timer was last set, if it was.
    pub fn set(&self, wanted: E::Timer) -> Option<Duration> {
        self.0.iter().rev().find_map(|effect| match effect {
            Effect::SetTimer { timer, after } if *timer == wanted => Some(*after),
            _ => None,
        })
    }

    pub fn cancelled(&self, wanted: E::Timer) -> bool {
        self.0.iter().any(|effect| matches!(effect, Effect::CancelTimer(timer) if *timer == wanted))
    }
}

fn is_visible<E: Engine>(effect: &Effect<E>) -> bool {
    matches!(effect, Effect::Send { .. } | Effect::Emit { .. })
}
