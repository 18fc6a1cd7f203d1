//! The engine that runs a host's election, and sends its periodic messages as deltas.
//!
//! A heartbeat of the election describes every shard, and each shard lists every voter. A status
//! lists the voters too. Sent whole to every host, they make a host's idle traffic grow with the cube
//! of the hosts. Between two heartbeats of an idle host, only the start of its lease changes. With
//! deltas, each peer therefore gets three small messages per interval: a heartbeat, a grant and a
//! status.
//!
//! The receiver restores the whole message, so the election gets the same inputs as without deltas.
//! A delta that cannot be restored is a lost datagram, which the election tolerates.

mod delta;
mod signal;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::convert::Infallible;
use core::fmt;
use core::hash::{Hash, Hasher};

use serde::de::DeserializeOwned;
use synod_election::failover::Rules as VoteRules;
use synod_election::failover::hosted::{self, Assignments, Config, Heartbeat, Memory, Rules};
use synod_engine::{
    Context, Corrupt, Effect, Engine, Input, Instant, LinkState, NodeId, SmallMap, Sound, To,
    Token, When,
};

use crate::HostStatus;
pub use delta::Delta;
use delta::{Base, Encoder};
pub use signal::{Signal, Topic};

/// A host's election, which also carries the statuses of hosts.
#[derive(Clone)]
pub struct Messenger<R = Sound> {
    election: hosted::Host<R>,
    /// Whether the election has had an input since its last flush, which reviews every shard.
    needs_flush: bool,
    encoders: SmallMap<Topic, Encoder>,
    /// The last base of each connected peer.
    bases: SmallMap<(NodeId, Topic), Base>,
}

#[derive(Clone, Debug)]
pub enum MessengerRequest {
    Election(hosted::Request),
    /// Sends this host's status to all other nodes, as a delta.
    Status(HostStatus),
}

#[derive(Clone, Debug)]
pub enum MessengerEvent {
    Assigned(Assignments),
    Received(Received),
}

/// The status that a node has sent.
#[derive(Clone, Debug)]
pub struct Received(pub NodeId, pub HostStatus);

impl<R: Rules + VoteRules> Engine for Messenger<R> {
    type Config = Config<R>;
    type Message = Signal;
    type Record = Memory;
    type Timer = Heartbeat;
    type Request = MessengerRequest;
    type Event = MessengerEvent;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = R;
    type View = Assignments;

    fn new(config: Config<R>) -> Self {
        Self {
            election: hosted::Host::new(config),
            needs_flush: false,
            encoders: SmallMap::new(),
            bases: SmallMap::new(),
        }
    }

    fn replay(&mut self, memory: Memory) -> Result<(), Corrupt> {
        self.election.replay(memory)
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => self.elect(context, Input::Start),
            Input::Timer(timer) => self.elect(context, Input::Timer(timer)),
            Input::Request { token, request } => self.request(context, token, request),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Link { peer, state: LinkState::Closed } => {
                self.bases.retain(|(sender, _), _| *sender != peer);
            }
            Input::Flush if self.needs_flush => self.elect(context, Input::Flush),
            Input::TaskDone { output, .. } => match output {},
            Input::Flush | Input::Link { .. } | Input::Cancel(_) | Input::Applied(_) => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        self.election.fingerprint(now, hasher);
        (self.needs_flush, &self.encoders, &self.bases).hash(hasher);
    }

    fn view(&self) -> Assignments {
        self.election.view()
    }
}

impl<R: Rules + VoteRules> Messenger<R> {
    fn request(
        &mut self,
        context: &mut Context<'_, Self>,
        token: Token,
        request: MessengerRequest,
    ) {
        match request {
            MessengerRequest::Election(request) => {
                self.elect(context, Input::Request { token, request });
            }
            MessengerRequest::Status(status) => {
                let delta = self.encoders.entry(Topic::Status).or_default().encode(&[status]);
                // A status promises nothing, so it does not wait for the election's records.
                context.send_others_now(Signal::Delta(Topic::Status, delta));
            }
        }
    }

    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, signal: Signal) {
        let message = match signal {
            Signal::Heartbeat(statuses) => hosted::Message::Heartbeat(statuses),
            Signal::Grants(grants) => hosted::Message::Grants(grants),
            Signal::AuthRequest { shard, epoch, term } => {
                hosted::Message::AuthRequest { shard, epoch, term }
            }
            Signal::AuthAck { shard, epoch, stamp } => {
                hosted::Message::AuthAck { shard, epoch, stamp }
            }
            Signal::Delta(topic @ Topic::Heartbeat, delta) => {
                let Some(statuses) = self.restore(context, from, topic, delta) else { return };
                hosted::Message::Heartbeat(statuses)
            }
            Signal::Delta(topic @ Topic::Status, delta) => {
                let statuses = self.restore(context, from, topic, delta).into_iter().flatten();
                let received = statuses.map(|status| Received(from, status));
                return context.emit_all_now(received.map(MessengerEvent::Received));
            }
            Signal::Resend(topic) => return self.resend(context, from, topic),
        };
        self.elect(context, Input::Message { from, message });
    }

    /// Restores the items of a delta. If its base is missing, asks the sender for it.
    fn restore<T: DeserializeOwned>(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        topic: Topic,
        delta: Delta,
    ) -> Option<Vec<T>> {
        let has_base = delta.has_base();
        let items = self.bases.entry((from, topic)).or_default().restore(delta);

        // A delta that fails with its base is malformed. Asking for it again would never end.
        if items.is_none() && !has_base {
            context.send_now(from, Signal::Resend(topic));
        }
        items
    }

    fn resend(&self, context: &mut Context<'_, Self>, to: NodeId, topic: Topic) {
        let Some(encoder) = self.encoders.get(&topic) else { return };
        let signal = Signal::Delta(topic, encoder.last_with_base());
        match topic {
            // The last heartbeat may still wait for the record of its terms. So must its copy.
            Topic::Heartbeat => context.send(to, signal),
            Topic::Status => context.send_now(to, signal),
        }
    }

    /// Steps the election, and passes on its effects.
    fn elect(&mut self, context: &mut Context<'_, Self>, input: Input<hosted::Host<R>>) {
        self.needs_flush = !matches!(input, Input::Flush);
        let mut effects = Vec::new();
        let now = context.now();
        self.election.step(&mut Context::new(now, context.random(), &mut effects), input);

        let mut heartbeats: SmallMap<NodeId, Vec<hosted::Status>> = SmallMap::new();
        for effect in effects {
            match effect {
                Effect::Persist(memory) => context.persist(memory),
                Effect::Send { to: To::Node(to), message, when: When::Held } => match message {
                    // The election splits a heartbeat into parts that fit into a packet.
                    hosted::Message::Heartbeat(part) => {
                        heartbeats.entry(to).or_default().extend(part);
                    }
                    message => context.send(to, message.into()),
                },
                Effect::SetTimer { timer, after } => context.set_timer(timer, after),
                Effect::Emit { event, when: When::Held } => {
                    context.emit(MessengerEvent::Assigned(event));
                }
                Effect::Send { .. }
                | Effect::Emit { .. }
                | Effect::CancelTimer(_)
                | Effect::StartTask { .. }
                | Effect::AbortTask(_) => unreachable!("the election has no such effect: {effect}"),
            }
        }

        // The deltas come last, so they wait for all records of this step. The election sends every host
        // the same heartbeat, so one encoder serves all.
        let Some(statuses) = heartbeats.values().next() else { return };
        let delta = self.encoders.entry(Topic::Heartbeat).or_default().encode(statuses);
        for &to in heartbeats.keys() {
            context.send(to, Signal::Delta(Topic::Heartbeat, delta.clone()));
        }
    }
}

impl fmt::Display for MessengerEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Assigned(assignments) => assignments.fmt(f),
            Self::Received(Received(node, status)) => {
                let copies = status.copies.len();
                write!(f, "{node} sent its status: map {}, {copies} copies", status.version)
            }
        }
    }
}
