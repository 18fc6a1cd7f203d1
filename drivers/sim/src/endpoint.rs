//! An engine for nodes whose logic is not an engine, and runs in their [`App`](crate::App).

use std::hash::Hasher;
use std::marker::PhantomData;

use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, Message, Narrative, NoRecord, NodeId, Scene, Sound,
};

/// An engine that only passes messages between the network and its app. A request sends a message,
/// and a message that arrives becomes an event.
#[derive(Clone, Debug)]
pub struct Endpoint<M>(PhantomData<M>);

impl<M: Message> Engine for Endpoint<M> {
    type Config = ();
    type Message = M;
    type Record = NoRecord;
    type Timer = ();
    type Request = (NodeId, M);
    type Event = M;
    type Task = ();
    type Output = ();
    type Rules = Sound;
    type View = &'static str;

    fn new((): ()) -> Self {
        Self(PhantomData)
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Request { request: (to, message), .. } => context.send(to, message),
            Input::Message { message, .. } => context.emit(message),
            _ => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, _: &mut H) {}

    fn view(&self) -> &'static str {
        "up"
    }

    /// Adds nothing: the app narrates its own work.
    fn narrate_step(_: &Scene<'_, Self>, _: &mut Narrative) {}
}
