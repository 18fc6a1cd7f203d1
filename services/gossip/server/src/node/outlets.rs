//! Runs a step of an engine that has neither records nor tasks.

use std::convert::Infallible;

use synod_engine::{Engine, Input, Instant, NoRecord, NodeId};
use synod_runtime::host::{Host, Outlets};

/// The messages and events of one step.
pub(super) struct Gathered<E: Engine> {
    pub(super) messages: Vec<(NodeId, E::Message)>,
    pub(super) events: Vec<E::Event>,
}

impl<E: Engine<Record = NoRecord, Task = Infallible>> Gathered<E> {
    /// Gives the engine `input`, or without one the timers that are due.
    pub(super) fn from_step(now: Instant, host: &mut Host<E>, input: Option<Input<E>>) -> Self {
        let mut gathered = Self { messages: Vec::new(), events: Vec::new() };
        if let Some(input) = input {
            host.step(now, input);
        } else {
            host.fire(now, &mut gathered);
        }
        host.flush(now, &mut gathered);
        gathered
    }
}

impl<E: Engine<Record = NoRecord, Task = Infallible>> Outlets<E> for Gathered<E> {
    fn send(&mut self, to: NodeId, message: E::Message) {
        self.messages.push((to, message));
    }

    fn emit(&mut self, event: E::Event) {
        self.events.push(event);
    }
}
