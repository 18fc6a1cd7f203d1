//! The typed values that the driver refers to by slot.

use synod_engine::{Effect, Engine, Input};

use crate::app::{App, Caller};
use crate::driver::{AnyInput, Slot};
use crate::journal::{Entry, Note};
use crate::slab::Slab;

pub(crate) enum Payload<E: Engine, A: App<E>> {
    /// A message stays in its effect until it is delivered, so the checker needs no copy.
    Effect(Effect<E>),
    Input(Input<E>),
    Call(Caller, A::Call),
    Answer(A::Answer),
}

pub(crate) struct Payloads<E: Engine, A: App<E>>(Slab<Payload<E, A>>);

impl<E: Engine, A: App<E>> Payloads<E, A> {
    pub(crate) fn new() -> Self {
        Self(Slab::default())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    #[inline(never)]
    pub(crate) fn store(&mut self, payload: Payload<E, A>) -> Slot {
        Slot(self.0.insert(payload))
    }

    #[inline(never)]
    pub(crate) fn take(&mut self, slot: Slot) -> Payload<E, A> {
        self.0.take(slot.0)
    }

    pub(crate) fn effect(&mut self, slot: Slot) -> &mut Effect<E> {
        let Payload::Effect(effect) = self.0.get_mut(slot.0) else { wrong_kind() };
        effect
    }

    pub(crate) fn message(&self, slot: Slot) -> &E::Message {
        let Payload::Effect(Effect::Send { message, .. }) = self.0.get(slot.0) else {
            wrong_kind()
        };
        message
    }

    fn take_message(&mut self, slot: Slot) -> E::Message {
        let Payload::Effect(Effect::Send { message, .. }) = self.take(slot) else { wrong_kind() };
        message
    }

    pub(crate) fn store_input(&mut self, input: Input<E>) -> AnyInput {
        AnyInput::Stored(self.store(Payload::Input(input)))
    }

    pub(crate) fn take_input(&mut self, input: AnyInput) -> Input<E> {
        match input {
            AnyInput::Start => Input::Start,
            AnyInput::Message { from, message } => {
                Input::Message { from, message: self.take_message(message) }
            }
            AnyInput::Link { peer, state } => Input::Link { peer, state },
            AnyInput::Stored(slot) => {
                let Payload::Input(input) = self.take(slot) else { wrong_kind() };
                input
            }
            AnyInput::Flush => Input::Flush,
        }
    }

    pub(crate) fn take_entry(&mut self, note: Note) -> Entry<E> {
        match note {
            Note::Started { node } => Entry::Started { node },
            Note::Crashed { node, lost } => Entry::Crashed { node, lost },
            Note::Violated(violation) => Entry::Violated(violation),
            Note::Sent { id, from, to, message } => {
                Entry::Sent { id, from, to, message: self.take_message(message) }
            }
            Note::Delivered { id, from, to, message } => {
                Entry::Delivered { id, from, to, message: self.take_message(message) }
            }
            Note::Lost { id, from, to, message } => {
                Entry::Lost { id, from, to, message: self.take_message(message) }
            }
            Note::Local { node, slot } => match self.take(slot) {
                Payload::Effect(Effect::Persist(record)) => Entry::Wrote { node, record },
                Payload::Effect(Effect::Emit { event, .. }) => Entry::Emitted { node, event },
                Payload::Effect(Effect::StartTask { task, .. }) => {
                    Entry::TaskStarted { node, task }
                }
                Payload::Input(Input::Timer(timer)) => Entry::Fired { node, timer },
                _ => wrong_kind(),
            },
        }
    }
}

#[cold]
pub(crate) fn wrong_kind() -> ! {
    unreachable!("a slot is read as the kind of value that was stored")
}
