//! The engine that carries each host's status to all other nodes. From feature level 6 on, the
//! [`Messenger`](crate::Messenger) does that in its place.

use core::convert::Infallible;
use core::fmt;
use core::hash::Hasher;

use synod_engine::{
    Class, Context, Corrupt, Engine, Input, Instant, Message, NoRecord, NodeId, Sound,
};

use crate::HostStatus;

/// Sends each requested status to the other nodes, and emits theirs. It has no state.
#[derive(Clone, Debug)]
pub struct Exchange;

/// The status that a node has sent.
#[derive(Clone, Debug)]
pub struct Received(pub NodeId, pub HostStatus);

impl Engine for Exchange {
    type Config = ();
    type Message = HostStatus;
    type Record = NoRecord;
    type Timer = ();
    type Request = HostStatus;
    type Event = Received;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = Sound;
    type View = &'static str;

    fn new((): ()) -> Self {
        Self
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Request { request, .. } => context.send_others_now(request),
            Input::Message { from, message } => context.emit_now(Received(from, message)),
            _ => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, _: &mut H) {}

    fn view(&self) -> &'static str {
        "exchanges statuses"
    }
}

impl Message for HostStatus {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for HostStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status: map {}, {} copies", self.version, self.copies.len())
    }
}

impl fmt::Display for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} sent its {}", self.0, self.1)
    }
}
