//! The master's dispatch table. Outputs are held until the log has the changes that precede them.
//!
//! There is one module per party (`agents`, `frameworks`, `operators`) and one per activity
//! (`allocator`, `launch`, `reconcile`, `apps`, `updates`, `instances`, `stops`, `drain`, `runs`,
//! `volumes`, `ports`, `duplicates`, `clock`).

mod agents;
mod allocator;
mod apps;
mod clock;
mod drain;
mod duplicates;
mod frameworks;
mod instances;
mod inverse_offers;
mod launch;
mod maintenance;
mod operators;
mod ports;
mod reconcile;
mod runs;
mod stops;
mod updates;
mod volumes;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use bytes::Bytes;
use synod_codec::encode;
use synod_consensus::Epoch;
use synod_engine::Random;

use crate::duty::{Command, Mark};
use crate::registry::Change;
use crate::{
    AgentId, AgentView, AppName, Call, Cluster, Event, FrameworkId, FrameworkView, Link, News,
    Nodes, Order, Refusal, Replicated, Resources, Rules, Source, State, Status, Subscription,
    TaskKey, ToAgent, ToMaster,
};

/// Interval between checks of deadlines.
pub const TICK_MS: u64 = 100;
/// Longest interval between checks while only the agents have deadlines.
const IDLE_TICK_MS: u64 = 1_000;
/// Time after which an unapplied proposal is repeated.
const PROPOSAL_RETRY_MS: u64 = 500;
/// Size at which a proposal takes no further change.
const PROPOSAL_BYTES: usize = 512 << 10;
/// Interval between retransmissions of unacknowledged updates.
const UPDATE_RETRY_MS: u64 = 10_000;

/// An input to the master. Each [`Link`] that is not a stream or connection gets one
/// [`Output::Reply`].
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the messages are explained where they are defined")]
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

/// An output of the master.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the messages are explained where they are defined")]
pub enum Output {
    Agent(ToAgent),
    Event(Event),
    Reply(Result<(), Refusal>),
    View(Arc<Cluster>),
    News(News),
    Close,
}

/// A proposal that is not applied yet, and the outputs that wait for it.
struct Proposal {
    mark: Mark,
    command: Bytes,
    since_ms: u64,
    retry_ms: u64,
    held: Vec<(Link, Output)>,
    /// Tasks that leave the address list with this proposal.
    unlisted: Vec<stops::Unlisted>,
}

enum Peer {
    Agent(AgentId),
    Scheduler(FrameworkId),
}

pub(crate) struct Master<R> {
    rules: R,
    cluster: Cluster,
    random: Random,
    epoch: Epoch,
    /// A random number that identifies this master in its proposals and offer ids.
    incarnation: u64,
    /// This master's last applied proposal, or the registry's mark when the master started.
    applied: Mark,
    proposals: VecDeque<Proposal>,
    changes: Vec<Change>,
    outputs: Vec<(Link, Output)>,
    peers: BTreeMap<Link, Peer>,
    watchers: BTreeSet<Link>,
    last_received_ms: BTreeMap<AgentId, u64>,
    contests: BTreeMap<AgentId, duplicates::Contest>,
    /// The agent of each task. An id is at two agents only if it was reused before a new master
    /// knew of it.
    task_agents: BTreeSet<(TaskKey, AgentId)>,
    queries: reconcile::Queries,
    /// Agents whose resources must be counted again.
    changed: BTreeSet<AgentId>,
    /// Whether the allocator must reconsider all agents, because demand may have changed.
    needs_allocation: bool,
    /// The instances that need a task. Recomputed on each tick, and with `needs_allocation`.
    waiting: apps::Waiting,
    /// The time of the last progress of each app's update.
    progress_ms: BTreeMap<AppName, u64>,
    /// Tasks that have left the address list in the current batch.
    unlisted: Vec<stops::Unlisted>,
    /// Unlisted tasks, each with the time of its kill.
    due_kills: BTreeSet<(u64, AgentId, TaskKey)>,
    grants: u64,
    tick_ms: u64,
    update_retry_ms: u64,
}

impl<R: Rules> Master<R> {
    /// `previous_ms` is the time that the registry's last master would have now, if that is known.
    pub(crate) fn new(
        state: &Replicated<R>,
        incarnation: u64,
        now_ms: u64,
        previous_ms: Option<u64>,
    ) -> Self {
        let registry = state.registry.clone();
        let cluster = Cluster {
            now_ms,
            since_ms: now_ms,
            policy: state.policy,
            nodes: Arc::default(),
            agents: BTreeMap::new(),
            frameworks: registry.frameworks.keys().map(|id| (id.clone(), Arc::default())).collect(),
            registry,
            ended: Arc::default(),
            total: Resources::default(),
            held: BTreeMap::new(),
            awaited: 0,
            penalties: BTreeMap::new(),
        };
        let mut master = Self {
            rules: state.rules,
            cluster,
            random: Random::new(incarnation),
            epoch: state.epoch,
            incarnation,
            applied: state.mark,
            proposals: VecDeque::new(),
            changes: Vec::new(),
            outputs: Vec::new(),
            peers: BTreeMap::new(),
            watchers: BTreeSet::new(),
            last_received_ms: BTreeMap::new(),
            contests: BTreeMap::new(),
            task_agents: BTreeSet::new(),
            queries: reconcile::Queries::default(),
            changed: BTreeSet::new(),
            needs_allocation: false,
            waiting: BTreeMap::new(),
            progress_ms: BTreeMap::new(),
            unlisted: Vec::new(),
            due_kills: BTreeSet::new(),
            grants: 0,
            tick_ms: now_ms,
            update_retry_ms: now_ms + UPDATE_RETRY_MS,
        };
        // Recorded even if unchanged: once it is applied, no proposal of an earlier incarnation can
        // be.
        let id = master.cluster.registry.cluster.unwrap_or_else(|| master.random.bits());
        master.record(Change::Found(id));
        master.raise_flags();
        master.adopt_times(previous_ms);
        master.load_agents();
        master.load_penalties();
        master
    }

    /// Marks the log as one that may have all kinds of changes. The master's first proposal does
    /// this, before it handles any request.
    fn raise_flags(&mut self) {
        if !self.cluster.registry.is_extended {
            self.record(Change::Extend);
        }
        if !self.cluster.registry.has_extras {
            self.record(Change::AllowExtras);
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
        let mut outputs = Vec::new();
        while self.applied != mark {
            // If no pending proposal matches, the registry has followed another master.
            let proposal = self.proposals.pop_front()?;
            self.applied = proposal.mark;
            outputs.extend(proposal.held);
            self.schedule_kills(proposal.unlisted, now_ms);
        }
        // A master that was paused would mistake the pause for silence of the agents. A master
        // whose log is stalled would hold outputs without bound.
        let waited_since =
            self.proposals.front().map_or(self.cluster.now_ms, |oldest| oldest.since_ms);
        if now_ms > waited_since + self.cluster.policy.unreachable_ms / 2 {
            return None;
        }
        self.cluster.now_ms = now_ms;
        inputs.iter().for_each(|input| self.step(input));
        if now_ms >= self.tick_ms {
            self.tick();
        }
        self.allocate();
        self.propose(propose);
        let unlisted = take(&mut self.unlisted);
        match self.proposals.back_mut() {
            Some(last) => last.unlisted.extend(unlisted),
            None => self.schedule_kills(unlisted, now_ms),
        }
        match self.proposals.back_mut().filter(|_| self.rules.outputs_wait_for_the_log()) {
            Some(last) => last.held.append(&mut self.outputs),
            None => outputs.append(&mut self.outputs),
        }
        Some(outputs)
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The longest time that may pass between two batches.
    pub(crate) fn tick_interval_ms(&self) -> u64 {
        let Cluster { registry, nodes, policy, .. } = &self.cluster;
        let is_idle = registry.apps.is_empty()
            && registry.frameworks.is_empty()
            && registry.maintenance.is_idle()
            && nodes.draining.is_empty()
            && self.proposals.is_empty()
            && self.due_kills.is_empty();
        // The interval must stay far below the pause after which a master is replaced.
        if is_idle { (policy.unreachable_ms / 15).clamp(TICK_MS, IDLE_TICK_MS) } else { TICK_MS }
    }

    fn step(&mut self, input: &Input) {
        match input {
            Input::Agent(link, message) => self.receive_from_agent(*link, message),
            Input::Subscribe(link, subscription) => self.subscribe(*link, subscription),
            Input::Call { reply, stream, framework, call } => {
                let result = self.call(*stream, framework, call);
                self.send(*reply, Output::Reply(result));
            }
            Input::Order(reply, order) => {
                let result = self.order(order);
                self.send(*reply, Output::Reply(result));
            }
            Input::Nodes(nodes) => self.follow_nodes(nodes),
            Input::Look(link) => self.send_view(*link),
            Input::Watch(link) => {
                self.send_view(*link);
                self.watchers.insert(*link);
            }
            Input::Closed(link) => match self.peers.remove(link) {
                Some(Peer::Agent(id)) => self.disconnect_agent(&id),
                Some(Peer::Scheduler(id)) => self.lose_scheduler(&id, *link),
                None => drop(self.watchers.remove(link)),
            },
        }
    }

    fn tick(&mut self) {
        self.tick_ms = self.cluster.now_ms + TICK_MS;
        self.watch_agents();
        self.watch_rests();
        // Before the drain, so that a kill and its cap reach an executor in different ticks.
        self.watch_maintenance();
        self.drain();
        self.watch_apps();
        self.send_due_kills();
        self.watch_inverse_offers();
        self.watch_frameworks();
        self.watch_offers();
        self.answer_queries();
        if self.cluster.now_ms >= self.update_retry_ms {
            self.update_retry_ms = self.cluster.now_ms + UPDATE_RETRY_MS;
            self.repeat_updates();
        }
    }

    fn propose(&mut self, mut propose: impl FnMut(Bytes)) {
        let now_ms = self.cluster.now_ms;
        let mut rest = take(&mut self.changes).into_iter().peekable();
        while rest.peek().is_some() {
            let (mut changes, mut bytes) = (Vec::new(), Vec::new());
            // Options stay with the change that creates their app. Without its schedule, the next
            // master would run the app at once.
            let is_option =
                |next: &Change| matches!(next, Change::Options(..) | Change::Limits(..));
            while let Some(change) =
                rest.next_if(|next| bytes.len() < PROPOSAL_BYTES || is_option(next))
            {
                encode(&change, &mut bytes);
                changes.push(change);
            }
            let after = self.proposals.back().map_or(self.applied, |last| last.mark);
            let mark = (self.incarnation, after.1 + 1);
            let command = Command::Write { epoch: self.epoch, after, mark, changes }.encoded();
            self.proposals.push_back(Proposal {
                mark,
                command,
                since_ms: now_ms,
                retry_ms: 0,
                held: Vec::new(),
                unlisted: Vec::new(),
            });
        }
        // Proposals after a lost one had no effect, so all are repeated together.
        let is_lost = self.proposals.front().is_some_and(|oldest| oldest.retry_ms <= now_ms);
        for proposal in self.proposals.iter_mut().filter(|pending| is_lost || pending.retry_ms == 0)
        {
            proposal.retry_ms = now_ms + PROPOSAL_RETRY_MS;
            propose(proposal.command.clone());
        }
    }

    fn send_view(&mut self, link: Link) {
        self.changed.clone().iter().for_each(|id| self.count(id));
        self.send(link, Output::View(Arc::new(self.cluster.clone())));
    }

    fn record(&mut self, change: Change) {
        Arc::make_mut(&mut self.cluster.registry).apply(change.clone());
        self.changes.push(change);
    }

    fn send(&mut self, link: Link, output: Output) {
        self.outputs.push((link, output));
    }

    fn close(&mut self, link: Link) {
        self.peers.remove(&link);
        self.send(link, Output::Close);
    }

    /// Sends to an agent, if it is connected.
    fn send_to_agent(&mut self, id: &AgentId, message: ToAgent) {
        if let Some(link) = self.cluster.agents.get(id).and_then(|agent| agent.link) {
            self.send(link, Output::Agent(message));
        }
    }

    /// Sends to the scheduler of a framework, if it has one.
    fn send_to_scheduler(&mut self, id: &FrameworkId, event: Event) {
        if let Some(link) = self.cluster.frameworks.get(id).and_then(|framework| framework.link) {
            self.send(link, Output::Event(event));
        }
    }

    fn publish(&mut self, news: impl Fn() -> News) {
        self.outputs.extend(self.watchers.iter().map(|link| (*link, Output::News(news()))));
    }

    /// Mutable access to a known agent. Its resources will be counted again.
    fn agent(&mut self, id: &AgentId) -> &mut AgentView {
        self.changed.insert(id.clone());
        Arc::make_mut(self.cluster.agents.get_mut(id).expect("the caller knows the agent"))
    }

    /// Mutable access to a known framework.
    fn framework(&mut self, id: &FrameworkId) -> &mut FrameworkView {
        Arc::make_mut(self.cluster.frameworks.get_mut(id).expect("the caller knows the framework"))
    }

    fn status(&self, state: State, reason: &str, message: &str) -> Arc<Status> {
        let status = Status::new(state, Source::Master, self.cluster.now_ms);
        Arc::new(status.because(reason, message))
    }
}
