//! Runs one engine in batches. Its records are durable at once, so no effect is held.

use std::collections::BTreeMap;
use std::mem::take;

use synod_engine::{Context, Effect, Engine, Input, Instant, NodeId, Random, TaskId, To, Token};

/// An engine with its timers and queued inputs.
pub struct Driver<E: Engine> {
    pub engine: E,
    random: Random,
    timers: BTreeMap<E::Timer, Instant>,
    inputs: Vec<Input<E>>,
}

/// The effects of one batch.
pub struct Effects<E: Engine> {
    pub messages: Vec<(NodeId, E::Message)>,
    /// The messages to all other nodes.
    pub broadcasts: Vec<E::Message>,
    pub events: Vec<E::Event>,
    pub tasks: Vec<(TaskId, E::Task)>,
}

impl<E: Engine> Driver<E> {
    /// The engine starts in the first batch.
    pub fn new(node: NodeId, config: E::Config) -> Self {
        Self {
            engine: E::new(config),
            random: Random::new(node.0),
            timers: BTreeMap::new(),
            inputs: vec![Input::Start],
        }
    }

    pub fn submit(&mut self, input: Input<E>) {
        self.inputs.push(input);
    }

    pub fn request(&mut self, request: E::Request) {
        self.submit(Input::Request { token: Token(0), request });
    }

    pub fn is_due(&self, now: Instant) -> bool {
        !self.inputs.is_empty() || self.timers.values().any(|at| *at <= now)
    }

    /// Steps the queued inputs and the timers that are due, and then flushes.
    pub fn run(&mut self, now: Instant) -> Effects<E> {
        let mut inputs = take(&mut self.inputs);
        let due = self.timers.extract_if(.., |_, at| *at <= now);
        inputs.extend(due.map(|(timer, _)| Input::Timer(timer)));
        inputs.extend((!inputs.is_empty()).then_some(Input::Flush));

        let mut effects = Vec::new();
        for input in inputs {
            self.engine.step(&mut Context::new(now, &mut self.random, &mut effects), input);
        }

        let mut sorted = Effects {
            messages: Vec::new(),
            broadcasts: Vec::new(),
            events: Vec::new(),
            tasks: Vec::new(),
        };
        for effect in effects {
            match effect {
                Effect::Send { to: To::Node(to), message, .. } => {
                    sorted.messages.push((to, message));
                }
                Effect::Send { to: To::Others, message, .. } => sorted.broadcasts.push(message),
                Effect::Emit { event, .. } => sorted.events.push(event),
                Effect::StartTask { id, task, .. } => sorted.tasks.push((id, task)),
                Effect::SetTimer { timer, after } => _ = self.timers.insert(timer, now + after),
                Effect::CancelTimer(timer) => _ = self.timers.remove(&timer),
                Effect::Persist(_) => {}
                Effect::AbortTask(_) => {
                    unreachable!("the measured engines have no such effect: {effect}")
                }
            }
        }
        sorted
    }
}
