//! Clients: actors outside the cluster.

use std::time::Duration;

use synod_engine::{Engine, Incarnation, NodeId, Violation};

use crate::payloads::{Payload, Payloads};
use crate::queue::Due;
use crate::restart::Wipe;
use crate::world::{Later, World};
use crate::{App, Rng, Verdict};

/// A client of the cluster. The workload chooses the numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientId(pub u32);

/// All clients of a run. They reach [`App`]s over links that delay and lose messages. Virtual time
/// orders their observations, so histories can be recorded here.
pub trait Workload<E: Engine, A: App<E>> {
    /// Called when the run begins, to schedule the clients' first actions.
    fn begin(&mut self, outside: &mut Outside<'_, E, A>);

    /// Called when a delay set by [`Outside::wake`] has passed.
    fn woken(&mut self, outside: &mut Outside<'_, E, A>, client: ClientId);

    /// An answer reaches a client. A call may be answered late, twice or never.
    fn answered(
        &mut self,
        outside: &mut Outside<'_, E, A>,
        client: ClientId,
        call: u64,
        answer: A::Answer,
    );

    /// Checks the clients' observations at the end of the run.
    fn finish(&mut self) -> Verdict {
        Verdict::Sound
    }
}

/// A [`Workload`]'s access to the simulation for the duration of one callback.
pub struct Outside<'a, E: Engine, A: App<E>> {
    pub(crate) world: &'a mut World,
    pub(crate) payloads: &'a mut Payloads<E, A>,
}

impl<E: Engine, A: App<E>> Outside<'_, E, A> {
    /// Virtual time since the run began.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.world.now)
    }

    /// The random stream that all clients share.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.world.rng.clients
    }

    /// All nodes, in the order of their ids.
    pub fn nodes(&self) -> &[NodeId] {
        &self.world.ids
    }

    /// Sends a call to the app of `node`. The call may be delayed or lost. Returns the call's
    /// number, which the answer carries.
    pub fn call(&mut self, client: ClientId, node: NodeId, call: A::Call) -> u64 {
        let caller = self.world.caller(client);
        if let Some(node) = self.world.index(node)
            && let Some(delay) = self.world.client_delay()
        {
            let call = self.payloads.store(Payload::Call(caller, call));
            self.world.later(delay, Later::Call { node, call });
        }
        caller.call
    }

    /// Calls [`Workload::woken`] after this time.
    pub fn wake(&mut self, client: ClientId, after: Duration) {
        self.world.wake_client(client, after.as_nanos() as u64);
    }

    /// Erases all data of a node immediately: see [`Sim::wipe`](crate::Sim::wipe). The node
    /// restarts automatically, as configured by [`Sim::with_wipes`](crate::Sim::with_wipes). Peers
    /// count it in quorums again once they are [notified](crate::AppContext::contacts) of its new
    /// incarnation.
    pub fn wipe(&mut self, node: NodeId, wipe: Wipe) {
        if let Some(node) = self.world.index(node) {
            self.world.queue.push(self.world.now, Due::Wipe(node, wipe));
        }
    }

    /// The current incarnation of a node's data directory.
    pub fn incarnation(&mut self, node: NodeId) -> Option<Incarnation> {
        let node = self.world.index(node)?;
        Some(self.world.network.incarnations().incarnation(node))
    }

    /// Adds a sentence without its full stop to the narrative, if the run is narrated.
    pub fn narrate(&mut self, what: std::fmt::Arguments<'_>) {
        self.world.trace.narrate(self.world.now, None, what);
    }

    /// Whether the run is narrated or traced as text.
    pub fn is_narrated(&self) -> bool {
        self.world.trace.is_read()
    }

    /// Counts a coverage point.
    pub fn reached(&mut self, point: &'static str) {
        self.world.sometimes.reached(point);
    }

    /// Ends the run with an invariant violation.
    pub fn violated(&mut self, violation: Violation) {
        self.world.violated(violation);
    }
}

/// No clients.
impl<E: Engine, A: App<E>> Workload<E, A> for () {
    fn begin(&mut self, _: &mut Outside<'_, E, A>) {}
    fn woken(&mut self, _: &mut Outside<'_, E, A>, _: ClientId) {}
    fn answered(&mut self, _: &mut Outside<'_, E, A>, _: ClientId, _: u64, _: A::Answer) {}
}
