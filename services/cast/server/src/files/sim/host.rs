//! A simulated host as an engine, and the checks on its state.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use synod_engine::{
    Class, Context, Corrupt, Engine, Input, Instant, Invariants, Message, NodeId, Sometimes,
    Stepped, Violation, Without,
};

use super::receiving::Receiving;
use super::scenario::Scenario;
use super::sending::Sending;
use crate::files::message::{self, Datagram};

/// The sender's node. The receivers are numbered from 1.
pub(super) const SENDER: NodeId = NodeId(0);

/// An encoded datagram.
#[derive(Clone, Debug)]
pub(super) struct Packet(pub(super) Rc<[u8]>);

impl Message for Packet {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match message::read(&self.0) {
            Some(Datagram::Piece { piece, .. }) => write!(f, "{piece:?}"),
            Some(Datagram::FromSender { content, .. }) => write!(f, "{content:?}"),
            Some(Datagram::FromReceiver { counts, .. }) => write!(f, "report {counts:?}"),
            None => write!(f, "invalid datagram"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// The sender may have something to send.
    Send,
    /// The first datagram in a link's queue has passed the link.
    Link,
    /// A receiver has opened its folder.
    Opened,
}

/// The observations of a host.
#[derive(Clone, Default)]
pub(super) struct Findings {
    pub(super) points: BTreeSet<&'static str>,
    pub(super) violation: Option<Violation>,
}

/// The sender or a receiver. A crash loses all its state, including a receiver's blocks.
#[derive(Clone)]
pub(super) struct Host {
    role: Role,
    started_at: Instant,
    findings: Findings,
}

#[derive(Clone)]
enum Role {
    Sending(Box<Sending>),
    Receiving(Box<Receiving>),
}

impl Host {
    /// Whether the sender has ended, or a receiver has all that can reach it.
    pub(super) fn is_done(&self) -> bool {
        match &self.role {
            Role::Sending(sending) => sending.has_ended,
            Role::Receiving(receiving) => receiving.is_served(),
        }
    }

    /// The coverage points that the host has reached.
    pub(super) fn points(&self) -> impl Iterator<Item = &'static str> {
        self.findings.points.iter().copied()
    }
}

impl Engine for Host {
    type Config = (u64, Rc<Scenario>);
    type Message = Packet;
    type Record = Infallible;
    type Timer = Timer;
    type Request = Infallible;
    type Event = String;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = Without;
    type View = String;

    fn new(config: Self::Config) -> Self {
        let (number, scenario) = config;
        let role = match NodeId(number) {
            SENDER => Role::Sending(Box::new(Sending::new(scenario))),
            _ => Role::Receiving(Box::new(Receiving::new(number, scenario))),
        };
        Self { role, started_at: Instant::from_nanos(0), findings: Findings::default() }
    }

    fn replay(&mut self, record: Infallible) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        if let Input::Start = input {
            self.started_at = context.now();
        }
        let now = context.now().since(self.started_at);
        match &mut self.role {
            Role::Sending(sending) => sending.step(context, now, input, &mut self.findings),
            Role::Receiving(receiving) => receiving.step(context, now, input, &mut self.findings),
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, hasher: &mut H) {
        self.view().hash(hasher);
    }

    fn view(&self) -> String {
        match &self.role {
            Role::Sending(sending) => format!("sent {} blocks", sending.pieces()),
            Role::Receiving(receiving) => format!("has {} blocks", receiving.blocks()),
        }
    }
}

/// Ends a run at the first violation that a host has observed.
pub(super) struct Checks;

impl Invariants<Host> for Checks {
    fn stepped(&mut self, step: &Stepped<'_, Host>, _: &mut Sometimes) -> Result<(), Violation> {
        step.after.findings.violation.clone().map_or(Ok(()), Err)
    }
}
