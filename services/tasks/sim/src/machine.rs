//! The machine around an agent: containers, and executors that outlive the agent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{Incarnation, NodeId};
use synod_tasks_core::agent::{Effect, ExecutorCall, Input};
use synod_tasks_core::routes::CONFIRM_ATTRIBUTE;
use synod_tasks_core::{
    AgentId, AgentInfo, Container, ContainerId, Link, Resource, Resources, Source, State, Status,
    Task, TaskId, ToExecutor, node_attributes,
};

use crate::Program;
use crate::clients::Clients;
use crate::node::Request;
use crate::world::{EXECUTOR_ALARM, Host, World};

/// The incarnation of every node's directory.
pub(crate) const INCARNATION: Incarnation = Incarnation(7);
/// The `wait` status of a process that was killed.
const KILLED: i32 = 9;

/// A machine that runs an agent.
pub struct Machine {
    /// Whether executors fail to subscribe.
    pub blocks_subscriptions: bool,
    /// Whether executors ignore kills and shutdowns.
    pub ignores_kills: bool,
    /// Replaces the program of every task that has one, as on a broken machine.
    pub fault: Option<Program>,
    /// Ports that other processes hold. A program that gets one crashes.
    pub occupied_ports: BTreeSet<u32>,
    pub(crate) info: Arc<AgentInfo>,
    pub(crate) clients: Clients,
    /// All containers that were ever started. A real agent keeps a pid file for each.
    started: BTreeSet<ContainerId>,
    pub(crate) executors: BTreeMap<ContainerId, Executor>,
    /// Inputs in flight from executors to the agent.
    in_flight: VecDeque<Input>,
    is_disk_full: bool,
}

pub(crate) struct Executor {
    container: Arc<Container>,
    link: Option<Link>,
    running: BTreeMap<TaskId, Arc<Task>>,
    /// The program of the only task, if that has a health check.
    program: Option<Program>,
    is_healthy: bool,
    unacknowledged_tasks: BTreeSet<TaskId>,
    unacknowledged_updates: Vec<(TaskId, Status)>,
}

impl Executor {
    fn new(container: Arc<Container>) -> Self {
        let (running, unacknowledged_tasks, unacknowledged_updates) = Default::default();
        Self {
            container,
            link: None,
            running,
            program: None,
            is_healthy: false,
            unacknowledged_tasks,
            unacknowledged_updates,
        }
    }

    /// The agent's input for this call, if the executor has a stream.
    fn call(&self, call: ExecutorCall) -> Option<Input> {
        let name = (self.container.framework.clone(), self.container.executor.id.clone());
        Some(Input::Executor(self.link?, name, call))
    }
}

impl Machine {
    pub(crate) fn new(number: usize, resources: &Resources) -> Self {
        let info = AgentInfo {
            hostname: format!("m{number}").into(),
            resources: resources.iter().cloned().chain([Resource::ports(1, 100)]).collect(),
            attributes: node_attributes(Self::node(number), INCARNATION)
                .into_iter()
                .chain([("rack".into(), number.to_string().into())])
                .chain([(synod_tasks_core::VOLUMES_ATTRIBUTE.into(), format!("v{number}").into())])
                .chain([(CONFIRM_ATTRIBUTE.into(), "101".into())])
                .collect(),
            isolation: "users".into(),
        };
        Self {
            blocks_subscriptions: false,
            ignores_kills: false,
            fault: None,
            occupied_ports: BTreeSet::new(),
            info: Arc::new(info),
            clients: Clients::default(),
            started: BTreeSet::new(),
            executors: BTreeMap::new(),
            in_flight: VecDeque::new(),
            is_disk_full: false,
        }
    }

    /// Sets the rack and the host name, before the agent starts.
    pub(crate) fn move_to(&mut self, rack: &str, host: &str) {
        let info = Arc::make_mut(&mut self.info);
        info.hostname = host.into();
        info.attributes.insert("rack".into(), rack.into());
    }

    /// The node of the machine with this number.
    pub(crate) fn node(number: usize) -> NodeId {
        NodeId(number as u64 + 1)
    }

    /// The tasks that run on this machine.
    pub fn running(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.executors.values().flat_map(|executor| executor.running.values())
    }

    pub fn executor_count(&self) -> usize {
        self.executors.len()
    }

    pub(crate) fn is_overbooked(&self) -> bool {
        let mut free = self.info.resources.clone();
        let containers = self.executors.values().map(|executor| &executor.container);
        !containers
            .map(|container| &container.executor.resources)
            .chain(self.running().map(|task| &task.resources))
            .all(|used| free.take(&used.reserved_for(None)))
    }

    fn subscriber(&mut self, link: Link) -> Option<&mut Executor> {
        self.executors.values_mut().find(|executor| executor.link == Some(link))
    }
}

impl World {
    /// Changes the state of a running task. Returns the agent's input, if the executor has a
    /// stream. Otherwise the update waits for the executor's next subscription.
    pub(crate) fn change_task(
        &mut self,
        machine: usize,
        task: &Task,
        state: State,
        now_ms: u64,
    ) -> Option<Input> {
        let uuid = Some(self.new_id().into());
        let executor = self.machines[machine].executors.get_mut(&task.container)?;
        let healthy = executor.program.map(|_| executor.is_healthy);
        let message = (state == State::Failed).then(|| "exit code 1".into());
        let status =
            Status { uuid, healthy, message, ..Status::new(state, Source::Executor, now_ms) };
        if state == State::Running && healthy != Some(false) {
            self.checker.availability.task_passed(&task.key);
        }
        if state.is_terminal() {
            executor.running.remove(&task.key.1);
        }
        executor.unacknowledged_updates.push((task.key.1.clone(), status.clone()));
        executor.call(ExecutorCall::Update(task.key.1.clone(), status))
    }
}

impl Host<'_, '_> {
    pub(crate) fn start_machine(&mut self, number: usize) {
        let is_reboot = self.chance(25);
        let machine = &mut self.world.machines[number];
        if is_reboot && !machine.executors.is_empty() {
            machine.executors.clear();
            self.context.reached("a reboot ended executors");
        }
        machine.executors.values_mut().for_each(|executor| executor.link = None);
        machine.in_flight.clear();
        machine.is_disk_full = false;
        let info = machine.info.clone();
        self.request(Request::StartAgent { info, now_ms: self.now_ms() });
    }

    pub(crate) fn tick_machine(&mut self, machine: usize) {
        let is_full = self.context.disk_is_full();
        if std::mem::replace(&mut self.world.machines[machine].is_disk_full, is_full) != is_full {
            let trouble = is_full.then(|| "the disk is full".into());
            self.request(Request::Agent(Input::Trouble(trouble)));
        }
        if self.world.is_random {
            self.tick_clients(machine);
        }
        if self.chance(2) {
            // The second request abandons a connection whose registration is still in flight.
            self.request(Request::Reconnect);
            self.request(Request::Reconnect);
        }
        let containers: Vec<_> = self.world.machines[machine].executors.keys().copied().collect();
        if let Some(first) = containers.first().filter(|_| self.chance(1)) {
            return self.end_executor(machine, *first);
        }
        containers.into_iter().for_each(|container| self.tick_executor(machine, container));
    }

    fn tick_executor(&mut self, machine: usize, container: ContainerId) {
        let link = Link(self.world.new_id());
        let Machine { executors, blocks_subscriptions, .. } = &mut self.world.machines[machine];
        let executor = executors.get_mut(&container).expect("the caller has just listed it");
        if executor.link.is_none() && !*blocks_subscriptions {
            executor.link = Some(link);
            let tasks = executor.unacknowledged_tasks.iter().cloned().collect();
            let updates = executor.unacknowledged_updates.clone();
            let input = executor.call(ExecutorCall::Subscribe(tasks, updates));
            return self.send_to_agent(machine, input);
        }
        let first = executor.running.values().next().cloned();
        if let Some((task, program)) = first.as_ref().zip(executor.program) {
            let is_healthy = executor.is_healthy;
            return self.tick_program(machine, task, program, is_healthy);
        }
        if let Some(task) = first.filter(|_| self.chance(8)) {
            let states = [State::Running, State::Finished, State::Failed];
            let state = states[self.context.rng().below(3) as usize];
            self.change_task(machine, &task, state);
        }
    }

    fn tick_program(&mut self, machine: usize, task: &Task, program: Program, is_healthy: bool) {
        match program {
            Program::Hanging => return,
            Program::Crashing => return self.change_task(machine, task, State::Failed),
            Program::Good if !is_healthy && !self.chance(40) => {}
            Program::Good if is_healthy && self.chance(1) && self.chance(30) => {
                self.world.checker.availability.have_failed.insert(task.key.clone());
            }
            Program::Good => return,
        }
        let executors = &mut self.world.machines[machine].executors;
        executors.get_mut(&task.container).expect("the task runs").is_healthy = !is_healthy;
        self.change_task(machine, task, State::Running);
    }

    fn change_task(&mut self, machine: usize, task: &Task, state: State) {
        let input = self.world.change_task(machine, task, state, self.now_ms());
        self.send_to_agent(machine, input);
    }

    fn send_to_agent(&mut self, machine: usize, input: Option<Input>) {
        let Some(input) = input else { return };
        self.world.machines[machine].in_flight.push_back(input);
        let delay =
            self.context.rng().duration(Duration::from_micros(100), Duration::from_millis(10));
        self.context.alarm(delay, EXECUTOR_ALARM);
    }

    /// Delivers the oldest input in flight. A call is lost if its connection has been closed.
    pub(crate) fn deliver_to_agent(&mut self, machine: usize) {
        let machine = &mut self.world.machines[machine];
        match machine.in_flight.pop_front() {
            Some(Input::Executor(link, ..)) if machine.subscriber(link).is_none() => {}
            Some(input) => self.request(Request::Agent(input)),
            None => {}
        }
    }

    fn end_executor(&mut self, machine: usize, container: ContainerId) {
        self.world.machines[machine].executors.remove(&container);
        self.send_to_agent(machine, Some(Input::Exited(container, KILLED, None)));
    }

    pub(crate) fn perform(&mut self, number: usize, agent: &AgentId, effect: Effect) {
        let machine = &mut self.world.machines[number];
        match effect {
            Effect::Executor(link, event) => self.executor_receives(number, agent, link, event),
            Effect::Close(link) => {
                machine.subscriber(link).into_iter().for_each(|executor| executor.link = None);
            }
            Effect::Run(container, _) if machine.started.insert(container.id) => {
                machine.executors.insert(container.id, Executor::new(container));
            }
            Effect::Run(container, _) if machine.executors.contains_key(&container.id) => {}
            Effect::Run(container, _) => self.end_executor(number, container.id),
            Effect::Destroy(container) => self.end_executor(number, container),
            Effect::Reply(..) => {}
            Effect::Master(_) | Effect::Disconnect(_) => unreachable!("the engine performs these"),
        }
    }

    fn executor_receives(
        &mut self,
        machine: usize,
        agent: &AgentId,
        link: Link,
        event: ToExecutor,
    ) {
        let is_broken = self.chance(1);
        let ignores_kills = self.world.machines[machine].ignores_kills;
        let Some(executor) = self.world.machines[machine].subscriber(link) else { return };
        if is_broken {
            executor.link = None;
            return self.send_to_agent(machine, Some(Input::Closed(link)));
        }
        match event {
            ToExecutor::Subscribed { .. } | ToExecutor::Message(_) => {}
            ToExecutor::Kill { .. } | ToExecutor::Shutdown if ignores_kills => {}
            ToExecutor::Launch { tasks, .. } => {
                for (task, json) in &tasks {
                    self.start_task(machine, agent, link, task, Program::of(json));
                }
            }
            ToExecutor::Kill { task, .. } => {
                if let Some(task) = executor.running.get(&task).cloned() {
                    let now_ms = self.now_ms();
                    let result = self.world.checker.availability.task_terminated(&task.key, now_ms);
                    self.check(result);
                    self.change_task(machine, &task, State::Killed);
                }
            }
            ToExecutor::Acknowledged { task, uuid } => {
                executor.unacknowledged_updates.retain(|(_, status)| status.uuid != Some(uuid));
                executor.unacknowledged_tasks.remove(&task);
                let key = (executor.container.framework.clone(), task);
                self.world.checker.agent_accepted(key, uuid);
            }
            ToExecutor::Shutdown => {
                let container = executor.container.id;
                self.end_executor(machine, container);
            }
        }
    }

    fn start_task(
        &mut self,
        machine: usize,
        agent: &AgentId,
        link: Link,
        task: &Arc<Task>,
        program: Option<Program>,
    ) {
        let World { machines, checker, .. } = &mut *self.world;
        let Machine { fault, occupied_ports, .. } = &machines[machine];
        let is_blocked = task.resources.ports().any(|port| occupied_ports.contains(&port));
        let fault = is_blocked.then_some(Program::Crashing).or(*fault);
        let executor = machines[machine].subscriber(link).expect("the launch came on this link");
        executor.program = program.map(|program| fault.unwrap_or(program));
        executor.unacknowledged_tasks.insert(task.key.1.clone());
        executor.is_healthy = false;
        let is_running = executor.running.insert(task.key.1.clone(), task.clone()).is_some();
        let mut result = Ok(());
        if checker.is_restart(&task.key) {
            self.context.reached("an agent restarted a task without a master");
            result = checker.task_restarts(task, is_running);
        }
        let result = result.and(checker.task_started(&task.key, agent, machine, machines));
        let result = result.and(self.check_unattended(machine, task));
        self.check(result);
        self.context.narrate(format_args!("started {}", task.key.1));
        // Some tasks do not report at once that they run.
        if !self.chance(30) {
            self.change_task(machine, task, State::Running);
        }
    }
}
