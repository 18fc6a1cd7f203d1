//! The state that all nodes share: time, the event queue, the network, randomness and the trace.

use synod_engine::{Blob, Class, Incarnation, NodeId, Random, Sometimes, Violation};

use crate::app::Caller;
use crate::blobs::Pieces;
use crate::disk::Disk;
use crate::driver::{AnyEffect, AnyInput, Envelope, Slot};
use crate::faults::Faults;
use crate::journal::{Journal, Note};
use crate::links::{Links, Route};
use crate::manual::Manual;
use crate::network::Network;
use crate::node::Node;
use crate::plan::{Plan, Transport};
use crate::queue::{Due, Queue};
use crate::report::{Counts, Verdict};
use crate::rng::Streams;
use crate::slab::Slab;
use crate::slow_links::SlowLinks;
use crate::trace::Trace;
use crate::workload::ClientId;

pub(crate) struct World {
    pub(crate) plan: Plan,
    /// The effective seed: that of the replayed log, or else the plan's.
    pub(crate) seed: u64,
    pub(crate) verdict: Verdict,
    /// The number of queue entries processed.
    pub(crate) turns: u64,
    /// The number of events at which the whole state is checked next.
    pub(crate) next_checkpoint: u64,
    /// The effects of the current step that are not performed yet.
    pub(crate) effects: Vec<AnyEffect>,
    /// The nodes that changed since the last frame, if the run is recorded.
    pub(crate) changed_nodes: Option<Vec<u32>>,
    pub(crate) now: u64,
    pub(crate) events: u64,
    pub(crate) queue: Queue,
    pub(crate) ids: Vec<NodeId>,
    pub(crate) transport: Transport,
    pub(crate) faults: Faults,
    pub(crate) rng: Streams,
    pub(crate) network: Network,
    pub(crate) links: Links,
    pub(crate) slow_links: SlowLinks,
    /// The messages in flight of a seeded run, each with its id in the journal.
    pub(crate) flights: Slab<(u64, Flight)>,
    pub(crate) laters: Slab<Later>,
    pub(crate) trace: Trace,
    pub(crate) sometimes: Sometimes,
    pub(crate) counts: Counts,
    pub(crate) violation: Option<Violation>,
    pub(crate) journal: Journal,
    /// Present under manual control.
    pub(crate) manual: Option<Box<Manual>>,
    calls: u64,
}

pub(crate) struct Flight {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) route: Route,
    /// The value of [`Network::generation`] for the two nodes when the message was sent.
    pub(crate) generation: u64,
    pub(crate) message: Envelope,
    pub(crate) attachment: Option<Box<(Blob, Pieces)>>,
}

/// A deferred action.
pub(crate) enum Later {
    Input { node: u32, start_count: u32, input: AnyInput },
    Alarm { node: u32, start_count: u32, tag: u64 },
    Written { node: u32, start_count: u32, blob: Blob, pieces: Pieces },
    Call { node: u32, call: Slot },
    Answer { caller: Caller, answer: Slot },
}

impl Later {
    pub(crate) fn slot(&self) -> Option<Slot> {
        match *self {
            Self::Input { input, .. } => input.slot(),
            Self::Call { call: slot, .. } | Self::Answer { answer: slot, .. } => Some(slot),
            Self::Alarm { .. } | Self::Written { .. } => None,
        }
    }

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

impl World {
    pub(crate) fn new(plan: Plan, ids: Vec<NodeId>) -> Self {
        assert!(!ids.is_empty(), "a cluster has nodes");
        let (mut rng, seed) = Streams::of(&plan.chance, plan.seed);
        let faults = plan.mix.draw(&mut rng.setup);
        let trace = Trace::new(&plan);
        let is_recorded = plan.observer.as_ref().is_some_and(|observer| observer.attach(&ids));
        let mut journal = Journal::disabled();
        if is_recorded {
            journal.enable();
        }
        let transport = plan.transport;
        let links = match transport {
            Transport::Sessions => Links::between(ids.len() as u32),
            Transport::Datagrams => Links::default(),
        };
        Self {
            next_checkpoint: plan.checkpoint_every,
            plan,
            seed,
            verdict: Verdict::Sound,
            turns: 0,
            effects: Vec::new(),
            changed_nodes: is_recorded.then(Vec::new),
            now: 0,
            events: 0,
            queue: Queue::default(),
            ids,
            transport,
            faults,
            rng,
            network: Network::default(),
            links,
            slow_links: SlowLinks::default(),
            flights: Slab::default(),
            laters: Slab::default(),
            trace,
            sometimes: Sometimes::default(),
            counts: Counts::default(),
            violation: None,
            journal,
            manual: None,
            calls: 0,
        }
    }

    /// Counts an event and adds it to the trace hash.
    #[inline]
    pub(crate) fn event(&mut self, node: u32, what: u64) {
        self.events += 1;
        self.trace.event(self.now, node, what);
    }

    pub(crate) fn violated(&mut self, violation: Violation) {
        if self.manual.is_some() {
            self.journal.add(|| Note::Violated(violation));
        } else {
            self.violation.get_or_insert(violation);
        }
    }

    /// Ends a seeded run with a violation. Returns false under manual control, where the run
    /// continues.
    pub(crate) fn ends_with(&mut self, violation: Violation) -> bool {
        let is_seeded = self.manual.is_none();
        if is_seeded {
            self.verdict = Verdict::Violated(violation);
        } else {
            self.violated(violation);
        }
        is_seeded
    }

    /// The generator from which a node's engine draws.
    #[inline]
    pub(crate) fn random_of<'a>(&'a mut self, node: &'a mut Node) -> &'a mut Random {
        let shared = self.manual.as_mut().and_then(|manual| manual.shared_random.as_mut());
        shared.unwrap_or(&mut node.random)
    }

    /// Schedules an action `after` nanoseconds from now.
    pub(crate) fn later(&mut self, after: u64, later: Later) {
        let slot = self.laters.insert(later);
        self.queue.push(self.now.saturating_add(after), Due::Later(slot));
    }

    /// Draws the duration in nanoseconds of a sync that begins now on a working disk.
    pub(crate) fn sync_time(&mut self, disk: &Disk) -> u64 {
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
    #[inline]
    pub(crate) fn route(&self, from: u32, to: u32, class: Class) -> Option<Route> {
        match (self.transport, class) {
            _ if self.manual.is_some() => Some(Route::Datagram),
            (Transport::Sessions, Class::Ordered { lane }) => {
                self.links.session(from, to).map(|session| Route::Ordered { lane, session })
            }
            (Transport::Sessions, Class::Datagram) | (Transport::Datagrams, _) => {
                Some(Route::Datagram)
            }
        }
    }

    /// Sets the incarnations that `node` expects of its peers.
    pub(crate) fn set_contacts(
        &mut self,
        node: u32,
        contacts: &mut dyn Iterator<Item = (NodeId, Incarnation)>,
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

    pub(crate) fn wake_client(&mut self, client: ClientId, after: u64) {
        self.queue.push(self.now.saturating_add(after), Due::Client(client.0));
    }

    /// Draws the delay of a client's call or answer, like that of a datagram. `None` if it is lost.
    pub(crate) fn client_delay(&mut self) -> Option<u64> {
        if self.rng.clients.chance(self.faults.loss_ppm) {
            self.counts.lost += 1;
            return None;
        }
        let usual = self.faults.delay.draw(&mut self.rng.clients);
        let mut takes = usual + self.rng.clients.below(self.faults.jitter + 1);
        if self.rng.clients.chance(self.faults.late_ppm) {
            takes += self.rng.clients.below(self.faults.late_by + 1);
        }
        Some(takes)
    }
}
