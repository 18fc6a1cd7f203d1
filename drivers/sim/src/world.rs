//! The state that all nodes share: time, the event queue, the network, randomness and the trace.

use synod_engine::{
    Blob, Class, Engine, Incarnation, Input, Message, NodeId, Record, Sometimes, Violation,
};

use crate::app::{App, Caller};
use crate::blobs::{Blobs, Pieces};
use crate::disk::Disk;
use crate::faults::Faults;
use crate::journal::{Entry, Journal};
use crate::links::{Links, Route};
use crate::manual::Manual;
use crate::network::Network;
use crate::plan::Transport;
use crate::queue::{Due, Queue};
use crate::report::Counts;
use crate::rng::Streams;
use crate::slab::Slab;
use crate::trace::Trace;
use crate::workload::ClientId;

/// Transfer time per byte of an attachment.
const NANOS_PER_BYTE: u64 = 10;

pub(crate) struct World<E: Engine, A: App<E>> {
    pub(crate) now: u64,
    /// The number of events so far.
    pub(crate) events: u64,
    pub(crate) queue: Queue,
    pub(crate) ids: Vec<NodeId>,
    pub(crate) transport: Transport,
    pub(crate) faults: Faults,
    pub(crate) rng: Streams,
    pub(crate) network: Network,
    pub(crate) links: Links,
    /// The messages in flight of a seeded run, each with its id in the journal.
    pub(crate) flights: Slab<(u64, Flight<E>)>,
    pub(crate) laters: Slab<Later<E, A>>,
    pub(crate) trace: Trace,
    pub(crate) sometimes: Sometimes,
    pub(crate) counts: Counts,
    pub(crate) violation: Option<Violation>,
    pub(crate) journal: Journal<E>,
    /// Present under manual control.
    pub(crate) manual: Option<Box<Manual<E>>>,
    calls: u64,
}

/// A message in flight.
pub(crate) struct Flight<E: Engine> {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) route: Route,
    /// The value of [`Network::generation`] for the two nodes when the message was sent.
    pub(crate) generation: u64,
    pub(crate) message: E::Message,
    pub(crate) attachment: Option<Box<(Blob, Pieces)>>,
}

/// A deferred action.
pub(crate) enum Later<E: Engine, A: App<E>> {
    Input { node: u32, start_count: u32, input: Input<E> },
    Alarm { node: u32, start_count: u32, tag: u64 },
    Written { node: u32, start_count: u32, blob: Blob, pieces: Pieces },
    Call { node: u32, caller: Caller, call: A::Call },
    Answer { caller: Caller, answer: A::Answer },
}

impl<E: Engine, A: App<E>> Later<E, A> {
    /// Whether a crash of the node `crashed` cancels this action.
    pub(crate) fn dies_with(&self, crashed: u32) -> bool {
        match self {
            Self::Input { node, .. } | Self::Alarm { node, .. } | Self::Written { node, .. } => {
                *node == crashed
            }
            Self::Call { .. } | Self::Answer { .. } => false,
        }
    }
}

impl<E: Engine, A: App<E>> World<E, A> {
    pub(crate) fn new(
        ids: Vec<NodeId>,
        transport: Transport,
        faults: Faults,
        rng: Streams,
        trace: Trace,
    ) -> Self {
        let links = match transport {
            Transport::Sessions => Links::between(ids.len() as u32),
            Transport::Datagrams => Links::default(),
        };
        Self {
            now: 0,
            events: 0,
            queue: Queue::default(),
            ids,
            transport,
            faults,
            rng,
            network: Network::default(),
            links,
            flights: Slab::default(),
            laters: Slab::default(),
            trace,
            sometimes: Sometimes::default(),
            counts: Counts::default(),
            violation: None,
            journal: Journal::disabled(),
            manual: None,
            calls: 0,
        }
    }

    /// Counts an event and adds it to the trace hash.
    pub(crate) fn event(&mut self, node: u32, what: u64) {
        self.events += 1;
        self.trace.event(self.now, node, what);
    }

    pub(crate) fn violated(&mut self, violation: Violation) {
        if self.manual.is_some() {
            self.journal.add(|| Entry::Violated(violation));
        } else {
            self.violation.get_or_insert(violation);
        }
    }

    /// Schedules an action `after` nanoseconds from now.
    pub(crate) fn later(&mut self, after: u64, later: Later<E, A>) {
        let slot = self.laters.insert(later);
        self.queue.push(self.now.saturating_add(after), Due::Later(slot));
    }

    /// Draws the duration in nanoseconds of a sync that begins now on a working disk.
    pub(crate) fn sync_time<R: Record>(&mut self, disk: &Disk<R>) -> u64 {
        1 + disk.latency + self.rng.disk.below(disk.latency / 2 + 1)
    }

    /// The number of the node with this id.
    pub(crate) fn index(&self, id: NodeId) -> Option<u32> {
        let guess = id.0.wrapping_sub(self.ids[0].0);
        if self.ids.get(guess as usize) == Some(&id) {
            return Some(guess as u32);
        }
        // Nodes that are added under manual control may be out of order.
        let added = || self.manual.as_ref().and_then(|_| self.ids.iter().position(|it| *it == id));
        self.ids.binary_search(&id).ok().or_else(added).map(|index| index as u32)
    }

    /// The route of a message that is sent or held now. `None` for an ordered message without an
    /// open session.
    pub(crate) fn route(&self, from: u32, to: u32, message: &E::Message) -> Option<Route> {
        match (self.transport, message.class()) {
            _ if self.manual.is_some() => Some(Route::Datagram),
            (Transport::Sessions, Class::Ordered { lane }) => {
                self.links.session(from, to).map(|session| Route::Ordered { lane, session })
            }
            (Transport::Sessions, Class::Datagram) | (Transport::Datagrams, _) => {
                Some(Route::Datagram)
            }
        }
    }

    /// Sends a message, or drops it if its route no longer exists.
    pub(crate) fn send(
        &mut self,
        from: u32,
        to: u32,
        route: Route,
        message: E::Message,
        blobs: &Blobs,
    ) {
        if self.manual.is_some() {
            return self.send_manually(from, to, message, blobs);
        }
        let attachment = match message.attachment() {
            None => None,
            Some(blob) => match blobs.get(blob) {
                Some(pieces) => Some(Box::new((blob, pieces.clone()))),
                None => return self.lose(from, to, route, &message),
            },
        };
        let lost_ppm = match route {
            Route::Datagram => self.faults.loss_ppm,
            Route::Ordered { session, .. } => {
                if self.links.session(from, to) != Some(session) || self.links.is_broken(from, to) {
                    self.counts.lost += 1;
                    return;
                }
                self.faults.session_loss_ppm
            }
        };
        if self.network.blocks(from, to) || self.rng.network.chance(lost_ppm) {
            return self.lose(from, to, route, &message);
        }
        let late_ppm = match self.faults.late_answers_only && !message.counts() {
            true => 0,
            false => self.faults.late_ppm,
        };
        let mut at = self.arrival(from, to, late_ppm);
        if let Some(attachment) = &attachment {
            at = at.saturating_add(attachment.0.size_bytes.saturating_mul(NANOS_PER_BYTE));
        }
        let generation = self.network.generation(from, to);
        match route {
            Route::Ordered { lane, .. } => at = self.links.arrival(from, to, lane, at),
            Route::Datagram => {
                if self.rng.network.chance(self.faults.duplicate_ppm) {
                    self.counts.duplicated += 1;
                    self.sometimes.reached("duplicate delivered");
                    let twin = self.arrival(from, to, late_ppm);
                    let (message, attachment) = (message.clone(), attachment.clone());
                    let twin_flight = Flight { from, to, route, generation, message, attachment };
                    self.fly(twin, twin_flight);
                }
            }
        }
        self.fly(at, Flight { from, to, route, generation, message, attachment });
    }

    fn arrival(&mut self, from: u32, to: u32, late_ppm: u32) -> u64 {
        let mut at = self.network.arrival(self.now, from, to, &self.faults, &mut self.rng.network);
        if self.rng.network.chance(late_ppm) {
            at += self.rng.network.below(self.faults.late_by + 1);
        }
        at
    }

    fn fly(&mut self, at: u64, flight: Flight<E>) {
        let (from, to) = (self.ids[flight.from as usize], self.ids[flight.to as usize]);
        let id = self.journal.sent(from, to, &flight.message);
        let slot = self.flights.insert((id, flight));
        self.queue.push(at, Due::Deliver(slot));
    }

    fn lose(&mut self, from: u32, to: u32, route: Route, message: &E::Message) {
        self.counts.lost += 1;
        let (sender, receiver) = (self.ids[from as usize], self.ids[to as usize]);
        let id = self.journal.sent(sender, receiver, message);
        self.journal.add(|| Entry::Lost {
            id,
            from: sender,
            to: receiver,
            message: message.clone(),
        });
        self.trace.log(
            self.now,
            Some(sender),
            format_args!("lost on its way to {receiver}: {message}"),
        );
        match route {
            Route::Datagram => {}
            Route::Ordered { .. } => {
                self.sometimes.reached("link session lost");
                self.end_session(self.links.number(from, to));
            }
        }
    }

    /// Sets the incarnations that `node` expects of its peers.
    pub(crate) fn set_contacts(
        &mut self,
        node: u32,
        contacts: impl Iterator<Item = (NodeId, Incarnation)>,
    ) {
        let contacts: Vec<_> =
            contacts.filter_map(|(id, incarnation)| Some((self.index(id)?, incarnation))).collect();
        self.network.incarnations().set_named(node, contacts.into_iter());
    }

    /// Ends a session. Schedules the notification of both ends, and then a reconnect.
    pub(crate) fn end_session(&mut self, link: u32) {
        let Some(open) = self.links.end(link) else { return };
        self.counts.sessions_lost += 1;
        let mut both_know = 0;
        for end in 0..2u8 {
            if open[usize::from(end)] {
                let notices = self.faults.notice.draw(&mut self.rng.network);
                both_know = both_know.max(notices);
                self.queue.push(self.now + notices, Due::Closed { link, end });
            }
        }
        self.reconnect_after(link, both_know);
    }

    /// Tries to begin a session some time after `nanos` have passed.
    pub(crate) fn reconnect_after(&mut self, link: u32, nanos: u64) {
        let attempt = self.faults.reconnect.draw(&mut self.rng.network);
        self.queue.push(self.now + nanos + attempt, Due::Reconnect(link));
    }

    /// Assigns a number to the next call of `client`.
    pub(crate) fn caller(&mut self, client: ClientId) -> Caller {
        self.calls += 1;
        Caller { client, call: self.calls }
    }

    pub(crate) fn call(&mut self, client: ClientId, node: NodeId, call: A::Call) -> u64 {
        let caller = self.caller(client);
        if let Some(node) = self.index(node) {
            self.travel(Later::Call { node, caller, call });
        }
        caller.call
    }

    pub(crate) fn answer(&mut self, caller: Caller, answer: A::Answer) {
        self.travel(Later::Answer { caller, answer });
    }

    pub(crate) fn wake_client(&mut self, client: ClientId, after: u64) {
        self.queue.push(self.now.saturating_add(after), Due::Client(client.0));
    }

    /// Delays or drops a client's call or answer, like a datagram.
    fn travel(&mut self, words: Later<E, A>) {
        if self.rng.clients.chance(self.faults.loss_ppm) {
            self.counts.lost += 1;
            return;
        }
        let usual = self.faults.delay.draw(&mut self.rng.clients);
        let mut takes = usual + self.rng.clients.below(self.faults.jitter + 1);
        if self.rng.clients.chance(self.faults.late_ppm) {
            takes += self.rng.clients.below(self.faults.late_by + 1);
        }
        self.later(takes, words);
    }
}
