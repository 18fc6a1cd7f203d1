//! A simulated cluster, and the actions that a script can take on it.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Index;
use synod_engine::{NodeId, SmallMap, Token, Unchecked, Without};
use synod_lifecycle::FeatureLevel;
use synod_sim::{ClientId, Mix, Plan, Sim, Span};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{
    AgentId, AppSpec, Call, Cluster, ExecutorSpec, Link, Nodes, Operation, Order, Policy, Refusal,
    Registration, Replicated, Resource, Resources, Restart, State, TaskSpec, ToMaster, agent,
};

use crate::checker::Checker;
use crate::machine::INCARNATION;
use crate::master::{Log, MasterNode};
use crate::node::{Config, Node, Request};
use crate::world::{FIRST_MASTER, Host, Process, SCHEDULERS};
use crate::{Machine, World, task};

/// The master's timeouts in scripted runs.
pub const POLICY: Policy = Policy { unreachable_ms: 4_000, gone_ms: 20_000, offer_ms: 3_000 };
/// No faults, and connections that break and open within milliseconds.
const SCRIPTED: Mix =
    Mix { notice: Span::millis(1, 5), reconnect: Span::millis(1, 5), ..Mix::CALM };
/// Time that a script allows for a change to reach the agents and schedulers.
const STEP_MS: u64 = 250;
/// Time after which an unanswered request to the master is repeated.
const RETRY: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: usize = 30;

/// This many cores and MiB of memory.
pub fn resources(cpus: u64, mem: u64) -> Resources {
    [Resource::scalar("cpus", 1_000 * cpus), Resource::scalar("mem", 1_000 * mem)]
        .into_iter()
        .collect()
}

/// An app whose instances use one core each and are always restarted.
pub fn app(name: &str, instances: u32) -> AppSpec {
    AppSpec {
        name: name.into(),
        request: 0,
        role: "*".into(),
        resources: resources(1, 100),
        ports: 1,
        instances,
        restart: Restart::Always,
        attributes: Vec::new(),
        json: "{}".into(),
    }
}

/// A cluster of master nodes, machines and schedulers.
///
/// The public methods are for tests. They panic if an invariant is violated or no master answers.
pub struct Simulation {
    pub(crate) sim: Sim<Node, Process, Unchecked, ()>,
    pub(crate) world: Rc<RefCell<World>>,
}

impl Simulation {
    pub(crate) fn with_plan(
        plan: Plan,
        rules: Without,
        policy: Policy,
        masters: u64,
        machines: &[Resources],
    ) -> Self {
        let masters: Vec<_> = (FIRST_MASTER..FIRST_MASTER + masters).map(NodeId).collect();
        let members = (0..machines.len()).map(|number| (Machine::node(number), Some(INCARNATION)));
        let world = World {
            machines: machines.iter().zip(0..).map(|(size, n)| Machine::new(n, size)).collect(),
            frameworks: Vec::new(),
            schedulers: Vec::new(),
            masters: masters
                .iter()
                .map(|_| MasterNode::new(Replicated::new(policy).with_rules(rules), Index::ZERO))
                .collect(),
            clocks: SmallMap::new(),
            log: Log::new(masters[0]),
            nodes: Arc::new(Nodes {
                members: members.collect(),
                level: FeatureLevel::SUPPORTED,
                ..Nodes::default()
            }),
            checker: Checker::default(),
            is_random: false,
            replies: BTreeMap::new(),
            last_id: 0,
        };
        let world = Rc::new(RefCell::new(world));
        let config = Config { rules, masters: masters.clone() };
        let nodes = (0..machines.len()).map(Machine::node).chain(masters).chain([SCHEDULERS]);
        let engines: Vec<_> = nodes.map(|node| (node, config.clone())).collect();
        Self { sim: Sim::new(plan, engines, world.clone(), Unchecked, ()), world }
    }

    /// Starts one master node and machines with these resources, without faults.
    pub fn new(machines: &[Resources]) -> Self {
        Self::with_stopped_agents(machines, &[])
    }

    /// Like [`new`](Self::new), but the agents in `stopped` do not register until they are started.
    pub fn with_stopped_agents(machines: &[Resources], stopped: &[usize]) -> Self {
        Self::scripted(machines, stopped, |_| {})
    }

    /// Like [`new`](Self::new), with one machine of four cores for each rack and host name.
    pub fn with_topology(places: &[(&str, &str)]) -> Self {
        Self::scripted(&vec![resources(4, 4_000); places.len()], &[], |world| {
            let machines = world.machines.iter_mut().zip(places);
            machines.for_each(|(machine, (rack, host))| machine.move_to(rack, host));
        })
    }

    /// Like [`new`](Self::new), with other timeouts than [`POLICY`].
    pub fn with_policy(machines: &[Resources], policy: Policy) -> Self {
        Self::scripted(machines, &[], |world| {
            let empty = Replicated::new(policy);
            world.masters = vec![MasterNode::new(empty, Index::ZERO)];
        })
    }

    fn scripted(
        machines: &[Resources],
        stopped: &[usize],
        prepare: impl FnOnce(&mut World),
    ) -> Self {
        let plan = Plan { seed: 1, mix: SCRIPTED, ..Plan::default() };
        let mut simulation = Self::with_plan(plan, Without::default(), POLICY, 1, machines);
        prepare(&mut simulation.world_mut());
        // All nodes have started by then, and no agent has connected.
        simulation.pass(20);
        stopped.iter().for_each(|machine| simulation.kill_agent(*machine));
        simulation.pass(1_000);
        simulation
    }

    /// Starts machines with four cores each, and a framework whose scheduler keeps its offers.
    pub fn with_framework(machines: usize) -> Self {
        let mut simulation = Self::new(&vec![resources(4, 4_000); machines]);
        simulation.add_framework("*", None);
        simulation
    }

    /// The machines, frameworks and schedulers.
    pub fn world(&self) -> Ref<'_, World> {
        self.world.borrow()
    }

    pub fn world_mut(&self) -> RefMut<'_, World> {
        self.world.borrow_mut()
    }

    /// Runs for `ms` of virtual time.
    pub fn pass(&mut self, ms: u64) {
        self.sim.run_for(Duration::from_millis(ms));
        assert!(self.sim.verdict().is_sound(), "{}", self.sim.report());
    }

    /// Runs `action` on a node. Returns `None` if the node is down or the run has failed.
    pub(crate) fn on<T: 'static>(
        &mut self,
        node: NodeId,
        action: impl FnOnce(&mut Host<'_, '_>) -> T + 'static,
    ) -> Option<T> {
        let result = Rc::new(Cell::new(None));
        let sender = result.clone();
        self.sim.call(
            ClientId(0),
            node,
            Box::new(move |host: &mut Host<'_, '_>| sender.set(Some(action(host)))),
        );
        // The action waits while the node is busy.
        self.run_until(&|| Rc::strong_count(&result) == 1);
        result.take()
    }

    fn run_until(&mut self, is_done: &dyn Fn() -> bool) {
        self.sim.run_until(RETRY, |_| is_done());
    }

    /// Starts a new epoch. Its master is rebuilt from a snapshot of the registry.
    pub fn change_master(&mut self) {
        self.on(NodeId(FIRST_MASTER), |host| {
            host.become_leader();
        });
    }

    /// Changes the nodes as the master sees them.
    pub fn change_nodes(&mut self, change: impl FnOnce(&mut Nodes)) {
        change(Arc::make_mut(&mut self.world_mut().nodes));
        self.on(NodeId(FIRST_MASTER), |host| host.send_to_master(Vec::new()));
        self.pass(STEP_MS);
    }

    /// Makes exactly these nodes drain.
    pub fn drain(&mut self, nodes: &[u64]) {
        self.world_mut().set_draining(nodes);
        self.change_nodes(|_| {});
    }

    /// Sends a request to the leader until it answers.
    pub(crate) fn ask(&mut self, request: &dyn Fn(Link) -> Input) -> Option<Output> {
        let world = self.world.clone();
        (0..MAX_ATTEMPTS).find_map(|_| {
            let link = Link(world.borrow_mut().new_id());
            let (leader, input) = (world.borrow().log.leader, request(link));
            self.on(leader, |host| host.send_to_master(vec![input]));
            self.run_until(&|| world.borrow().replies.contains_key(&link));
            world.borrow_mut().replies.remove(&link)
        })
    }

    /// Sends an operator's request.
    pub fn order(&mut self, order: &Order) -> Result<(), Refusal> {
        let reply = self.ask(&|link| Input::Order(link, order.clone()));
        self.pass(STEP_MS);
        let Some(Output::Reply(result)) = reply else { panic!("no master answers") };
        result
    }

    /// The master's view of the cluster.
    pub fn view(&mut self) -> Arc<Cluster> {
        let view = self.ask(&Input::Look);
        self.pass(0);
        let Some(Output::View(view)) = view else { panic!("no master answers") };
        view
    }

    /// The output of `synod tasks explain NAME`.
    pub fn explain(&mut self, name: &str) -> String {
        self.view().explain(name).expect("the app or framework exists").join("\n")
    }

    /// The id of a machine's agent, which must be running.
    pub fn agent_id(&self, machine: usize) -> AgentId {
        let agent = self.sim.engine(Machine::node(machine)).and_then(|node| node.agent.as_ref());
        agent.expect("the agent is running").id().clone()
    }

    /// Starts an agent that was killed.
    pub fn start_agent(&mut self, machine: usize) {
        self.sim.restart(Machine::node(machine));
    }

    /// Starts a stopped agent on the host of `earlier`, as if that one had lost its directory.
    pub fn start_agent_in_place_of(&mut self, machine: usize, earlier: usize) {
        let host = self.world().machines[earlier].info.hostname.clone();
        self.world_mut().machines[machine].move_to(&earlier.to_string(), &host);
        self.start_agent(machine);
    }

    /// Kills an agent. Its executors keep running.
    pub fn kill_agent(&mut self, machine: usize) {
        self.sim.crash(Machine::node(machine));
    }

    /// Kills an agent and its executors.
    pub fn power_off(&mut self, machine: usize) {
        self.kill_agent(machine);
        self.world_mut().machines[machine].executors.clear();
    }

    /// Pauses an agent for `ms`. Its inputs queue up meanwhile.
    pub fn pause_agent(&mut self, machine: usize, ms: u64) {
        self.sim.pause(Machine::node(machine), Duration::from_millis(ms));
    }

    /// Passes an input to an agent, if it is running.
    pub fn send_to_agent(&mut self, machine: usize, input: agent::Input) {
        self.sim.request(Machine::node(machine), Token(0), Request::Agent(input));
    }

    /// The registration that a machine's agent would send now, as far as the master knows.
    pub fn registration(&mut self, machine: usize) -> Registration {
        let (id, view) = (self.agent_id(machine), self.view());
        let agent = &view.agents[&id];
        Registration {
            cluster: view.registry.cluster,
            session: agent.session.expect("the agent has registered"),
            info: view.admission(&id).info.clone(),
            trouble: None,
            tasks: agent.tasks.values().cloned().collect(),
            containers: agent.containers.values().cloned().collect(),
            id,
        }
    }

    /// Delivers a delayed registration, on a connection that its agent has abandoned.
    pub fn deliver(&mut self, registration: Registration) {
        let link = Link(self.world_mut().new_id());
        let register = Input::Agent(link, ToMaster::Register(registration.into()));
        self.on(NodeId(FIRST_MASTER), move |host| {
            host.send_to_master(vec![register, Input::Closed(link)]);
        });
        self.pass(STEP_MS);
    }

    /// Cuts a machine off from the network until [`heal`](Self::heal).
    pub fn isolate(&mut self, machine: usize) {
        self.sim.isolate(&[Machine::node(machine)]);
    }

    /// Ends the partition.
    pub fn heal(&mut self) {
        self.sim.heal();
    }

    /// Makes a running task finish.
    pub fn finish(&mut self, name: &str) {
        self.end(name, State::Finished);
    }

    /// Makes a running task fail.
    pub fn crash(&mut self, name: &str) {
        self.end(name, State::Failed);
    }

    fn end(&mut self, name: &str, state: State) {
        let found = self.world().machines.iter().enumerate().find_map(|(number, machine)| {
            Some((number, machine.running().find(|task| &*task.key.1 == name)?.clone()))
        });
        let (machine, task) = found.expect("the task is running");
        let now_ms = self.sim.now().as_millis() as u64;
        let input = self.world_mut().change_task(machine, &task, state, now_ms);
        input.into_iter().for_each(|input| self.send_to_agent(machine, input));
    }

    /// The sorted ids of all running tasks.
    pub fn running(&self) -> Vec<String> {
        let world = self.world();
        let tasks = world.machines.iter().flat_map(Machine::running);
        BTreeSet::from_iter(tasks.map(|task| task.key.1.to_string())).into_iter().collect()
    }

    pub fn tasks_per_machine(&self) -> Vec<usize> {
        self.world().machines.iter().map(|machine| machine.running().count()).collect()
    }

    pub fn commands(&self) -> Vec<Bytes> {
        self.world().log.commands.clone()
    }

    /// The number of tasks that executors have received so far.
    pub fn launch_count(&self) -> usize {
        self.world().checker.launched.len()
    }

    /// Adds a framework and returns the index of its scheduler. With a `task_size`, the scheduler
    /// launches as many tasks of that size as it can.
    pub fn add_framework(&mut self, role: &str, task_size: Option<Resources>) -> usize {
        let scheduler = self.world_mut().add_framework(role, task_size);
        self.pass(2 * STEP_MS);
        scheduler
    }

    /// Kills a scheduler, which closes its stream.
    pub fn kill_scheduler(&mut self, scheduler: usize) {
        self.on(SCHEDULERS, move |host| host.kill_scheduler(scheduler));
    }

    /// Makes a scheduler send a call. Returns the key for [`reply`](Self::reply).
    pub fn call(&mut self, scheduler: usize, call: Call) -> Link {
        self.on(SCHEDULERS, move |host| host.call(scheduler, call)).expect("the schedulers run")
    }

    /// The master's reply to a call, if it has replied.
    pub fn reply(&self, call: Link) -> Option<Result<(), Refusal>> {
        match self.world().replies.get(&call)? {
            Output::Reply(result) => Some(result.clone()),
            _ => None,
        }
    }

    pub fn kill(&mut self, scheduler: usize, task: &str) -> Link {
        self.call(scheduler, Call::Kill { task: task.into(), agent: None, grace_ms: None })
    }

    /// Makes a scheduler answer all its offers for one agent.
    pub fn accept(&mut self, scheduler: usize, agent: &AgentId, operations: Vec<Operation>) {
        let agent = agent.clone();
        self.on(SCHEDULERS, move |host| host.accept(scheduler, &agent, operations));
    }

    /// Makes the first scheduler launch a task of one core on a machine that it has an offer for.
    pub fn launch(&mut self, id: &str, machine: usize, executor: Option<ExecutorSpec>) {
        let agent = self.agent_id(machine);
        let is_offered = self.world().schedulers[0].offers.iter().any(|offer| offer.agent == agent);
        assert!(is_offered, "the scheduler has no offer for machine {machine}");
        let spec = TaskSpec { executor, ..task(id, &agent, resources(1, 100)) };
        self.accept(0, &agent, vec![Operation::Launch(spec)]);
    }

    /// The states that the first framework has received for a task, without repeated updates.
    pub fn states(&self, id: &str) -> Vec<State> {
        let (mut seen, world) = (BTreeSet::new(), self.world());
        let updates = world.frameworks[0].updates.iter().filter(|(task, status)| {
            &**task == id && status.uuid.is_none_or(|uuid| seen.insert(uuid))
        });
        updates.map(|(_, status)| status.state).collect()
    }

    /// The reason and message of the last update that the first framework has received.
    pub fn last_reason(&self) -> String {
        let world = self.world();
        let (_, status) = world.frameworks[0].updates.last().expect("an update has arrived");
        let (reason, message) = (status.reason.as_deref(), status.message.as_deref());
        format!("{}: {}", reason.unwrap_or_default(), message.unwrap_or_default())
    }
}
