//! The master: its dispatch table, and the parts that it composes.
//!
//! | part | owns | uses |
//! |---|---|---|
//! | [`Cluster`] | the view that readers get: agents, frameworks, offers, penalties | |
//! | `Links` | the party of each link, and the outputs of a batch | |
//! | `Proposals` | the changes on their way into the log, and the outputs that wait for them | |
//! | `Liveness` | the time of each agent's last message, and contests for its id | |
//! | `Context` | one batch's changes to the registry | `Cluster`, `Links` |
//! | `Tasks` | the agent of each task, and the queries that have no answer yet | `Context` |
//! | `Allocator` | the numbers of offers, and the instances that wait for resources | `Context` |
//! | `Apps` | the built-in scheduler: the progress of rollouts, and delayed kills | `Context`, `Tasks`, `Liveness` |
//!
//! No part calls the master. `agents`, `frameworks`, `operators` and `drain` handle the events that
//! concern several parts. The other modules are functions without a state.

mod admission;
mod agents;
mod allocator;
mod apps;
mod clock;
mod context;
mod drain;
mod frameworks;
mod launch;
mod links;
mod liveness;
mod maintenance;
mod operators;
mod proposals;
mod reservations;
mod tasks;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use self::allocator::Allocator;
use self::apps::{AppScheduler, Apps};
use self::context::Context;
use self::links::Peer;
use self::liveness::Liveness;
use self::proposals::Proposals;
use self::tasks::Tasks;
use crate::duty::Mark;
use crate::registry::Change;
use crate::{
    Call, Cluster, Event, FrameworkId, Link, News, Nodes, Order, Refusal, Replicated, Rules,
    Subscription, ToAgent, ToMaster,
};

/// Interval between checks of deadlines.
pub const TICK_MS: u64 = 100;
/// Longest interval between checks while only the agents have deadlines.
const IDLE_TICK_MS: u64 = 1_000;
/// Interval between retransmissions of unacknowledged updates.
const UPDATE_RETRY_MS: u64 = 10_000;

/// An input to the master. Each [`Link`] that is not a stream or connection gets one
/// [`Output::Reply`].
#[derive(Clone, Debug)]
pub enum Input {
    Agent(Link, ToMaster),
    Subscribe(Link, Subscription),
    Call {
        reply: Link,
        stream: Link,
        framework: FrameworkId,
        call: Arc<Call>,
    },
    Order(Link, Order),
    /// Asks for an [`Output::View`].
    Look(Link),
    /// Asks for a view, and for all [`News`] after it.
    Watch(Link),
    Closed(Link),
    /// The nodes have changed. It is also the first input of every master, if the cluster has nodes.
    Nodes(Arc<Nodes>),
}

#[derive(Clone, Debug)]
pub enum Output {
    Agent(ToAgent),
    Event(Event),
    Reply(Result<(), Refusal>),
    View(Arc<Cluster>),
    News(News),
    Close,
}

pub(crate) struct Master {
    cx: Context,
    proposals: Proposals,
    liveness: Liveness,
    tasks: Tasks,
    allocator: Allocator,
    apps: Apps,
    tick_ms: u64,
    update_retry_ms: u64,
}

impl Master {
    /// `incarnation` is a random number that identifies this master in its proposals and offer ids.
    /// `previous_ms` is the time that the registry's last master would have now, if that is known.
    pub(crate) fn new(
        state: &Replicated,
        incarnation: u64,
        now_ms: u64,
        previous_ms: Option<u64>,
    ) -> Self {
        let registry = &state.registry;
        let cluster = Cluster::new(registry.clone(), state.policy, now_ms);
        let mut cx = Context::new(cluster, state.rules(), incarnation);

        // Recorded even if unchanged: once it is applied, no proposal of an earlier incarnation can
        // be.
        let id = registry.cluster.unwrap_or_else(|| cx.random.bits());
        cx.record(Change::Found(id));
        // These two mark the log as one that may have all kinds of changes.
        if !registry.is_extended {
            cx.record(Change::Extend);
        }
        if !registry.has_extras {
            cx.record(Change::AllowExtras);
        }
        for change in clock::adopt_times(registry, now_ms, previous_ms, cx.rules()) {
            cx.record(change);
        }

        Self {
            proposals: Proposals::new(state.epoch, incarnation, state.mark),
            liveness: Liveness::new(cx.cluster.agents.keys(), now_ms),
            tasks: Tasks::load(&mut cx),
            allocator: Allocator::new(incarnation),
            apps: Apps::load(&mut cx.cluster),
            tick_ms: now_ms,
            update_retry_ms: now_ms + UPDATE_RETRY_MS,
            cx,
        }
    }

    /// Processes a batch of inputs. `mark` is the last proposal that the registry has applied.
    /// Returns the outputs that may be sent now, or `None` if this master must be replaced.
    pub(crate) fn process(
        &mut self,
        mark: Mark,
        now_ms: u64,
        inputs: &[Input],
        propose: impl FnMut(Bytes),
    ) -> Option<Vec<(Link, Output)>> {
        let mut ready = self.proposals.confirm(mark)?;
        self.apps.stops().start_delays(self.proposals.applied(), now_ms);

        // A master that was paused would mistake the pause for silence of the agents. A master
        // whose log is stalled would hold outputs without bound.
        let cluster = &mut self.cx.cluster;
        let waited_since = self.proposals.pending_since_ms().unwrap_or(cluster.now_ms);
        if now_ms > waited_since + cluster.policy.unreachable_ms / 2 {
            return None;
        }
        cluster.now_ms = now_ms;

        inputs.iter().for_each(|input| self.step(input));
        if now_ms >= self.tick_ms {
            self.tick();
        }
        self.allocator.allocate(&mut self.cx, |cx, name, instance, agent, resources| {
            let mut scheduler = self.apps.scheduler(cx, &mut self.tasks, &self.liveness);
            scheduler.place(name, instance, agent, resources);
        });

        self.proposals.propose(self.cx.take_changes(), now_ms, propose);
        self.apps.stops().end_batch(self.proposals.latest());
        self.apps.stops().start_delays(self.proposals.applied(), now_ms);
        let mut outputs = self.cx.links.take_outputs();
        if self.cx.rules().outputs_wait_for_the_log() {
            self.proposals.hold(&mut outputs);
        }
        if ready.is_empty() {
            return Some(outputs);
        }
        ready.append(&mut outputs);
        Some(ready)
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cx.cluster
    }

    /// The longest time that may pass between two batches.
    pub(crate) fn tick_interval_ms(&self) -> u64 {
        let Cluster { registry, nodes, policy, .. } = self.cluster();
        let is_idle = registry.apps.is_empty()
            && registry.frameworks.is_empty()
            && registry.maintenance.is_idle()
            && nodes.draining.is_empty()
            && self.proposals.is_empty()
            && !self.apps.has_delayed_kills();
        // The interval must stay far below the pause after which a master is replaced.
        if is_idle { (policy.unreachable_ms / 15).clamp(TICK_MS, IDLE_TICK_MS) } else { TICK_MS }
    }

    /// Checks the invariants of all parts. They hold between two batches.
    pub(crate) fn assert_invariants(&self) {
        let cluster = self.cluster();
        self.cx.assert_invariants();
        self.proposals.assert_invariants();
        self.liveness.assert_invariants(cluster.agents.keys());
        self.tasks.assert_invariants(cluster);
        self.allocator.assert_invariants();
        // Without this rule, the built-in scheduler never sees the tasks of a returning agent.
        if self.cx.rules().returning_tasks_are_counted() {
            self.apps.assert_invariants(cluster);
        }
    }

    fn apps(&mut self) -> AppScheduler<'_> {
        self.apps.scheduler(&mut self.cx, &mut self.tasks, &self.liveness)
    }

    fn step(&mut self, input: &Input) {
        match input {
            Input::Agent(link, message) => self.receive_from_agent(*link, message),
            Input::Subscribe(link, subscription) => self.subscribe(*link, subscription),
            Input::Call { reply, stream, framework, call } => {
                let result = self.call(*stream, framework, call);
                self.cx.links.send(*reply, Output::Reply(result));
            }
            Input::Order(reply, order) => {
                let result = self.order(order);
                self.cx.links.send(*reply, Output::Reply(result));
            }
            Input::Nodes(nodes) => self.follow_nodes(nodes),
            Input::Look(link) => self.cx.send_view(*link),
            Input::Watch(link) => {
                self.cx.send_view(*link);
                self.cx.links.watch(*link);
            }
            Input::Closed(link) => match self.cx.links.remove(*link) {
                Some(Peer::Agent(id)) => self.disconnect_agent(&id),
                Some(Peer::Scheduler(id)) => self.lose_scheduler(&id, *link),
                None => {}
            },
        }
    }

    fn tick(&mut self) {
        let now_ms = self.cluster().now_ms;
        self.tick_ms = now_ms + TICK_MS;
        self.watch_agents();
        self.cx.cluster.agents.expire_rests(now_ms);
        // Before the drain, so that a kill and its cap reach an executor in different ticks.
        self.watch_maintenance();
        self.drain();

        self.apps().advance();
        for (name, instances) in self.allocator.find_waiting(&mut self.cx) {
            let mut scheduler = self.apps.scheduler(&mut self.cx, &mut self.tasks, &self.liveness);
            scheduler.make_room(name, instances);
        }
        self.apps().send_due_kills();

        self.allocator.watch_inverse_offers(&mut self.cx);
        self.watch_frameworks();
        self.allocator.watch_offers(&mut self.cx);
        self.tasks.answer_queries(&mut self.cx);
        if now_ms >= self.update_retry_ms {
            self.update_retry_ms = now_ms + UPDATE_RETRY_MS;
            tasks::repeat_updates(&mut self.cx);
        }
    }
}
