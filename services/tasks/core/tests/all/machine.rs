//! A machine: an agent that may be killed between any two things that it does, its disk, and executors that outlive it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_engine::{Incarnation, NodeId, Without};
use synod_tasks::agent::{Agent, Effect, ExecutorCall, Input, Record};
use synod_tasks::master::{self, Output};
use synod_tasks::{
    AgentId, AgentInfo, Container, ContainerId, Link, Resource, Resources, Source, State, Status,
    Task, TaskId, ToExecutor, node_attributes,
};

use crate::world::{Packet, World};

pub(crate) struct Machine {
    info: Arc<AgentInfo>,
    pub(crate) agent: Option<Agent<Without>>,
    disk: Vec<Record>,
    pub(crate) link: Option<Link>,
    pub(crate) is_cut_off: bool,
    /// Delay of the first messages on the next link.
    pub(crate) clog_ms: u64,
    /// Whether executors fail to subscribe.
    pub(crate) are_mute: bool,
    /// Whether executors ignore kills.
    pub(crate) are_stubborn: bool,
    /// The pid files.
    started: BTreeSet<ContainerId>,
    pub(crate) executors: BTreeMap<ContainerId, Executor>,
}

pub(crate) struct Executor {
    container: Arc<Container>,
    link: Option<Link>,
    pub(crate) running: BTreeMap<TaskId, Arc<Task>>,
    unacknowledged_tasks: BTreeSet<TaskId>,
    unacknowledged_updates: Vec<(TaskId, Status)>,
}

impl Machine {
    pub(crate) fn new(number: usize, resources: &Resources) -> Self {
        let info = AgentInfo {
            hostname: format!("m{number}").into(),
            resources: resources.iter().cloned().chain([Resource::ports(1, 100)]).collect(),
            attributes: node_attributes(NodeId(number as u64 + 1), Incarnation(7))
                .into_iter()
                .chain([("rack".into(), number.to_string().into())])
                .collect(),
            isolation: "".into(),
        };
        Self {
            info: Arc::new(info),
            agent: None,
            disk: Vec::new(),
            link: None,
            is_cut_off: false,
            clog_ms: 0,
            are_mute: false,
            are_stubborn: false,
            started: BTreeSet::new(),
            executors: BTreeMap::new(),
        }
    }

    pub(crate) fn id(&self) -> AgentId {
        self.agent.as_ref().unwrap().id().clone()
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.executors.values().flat_map(|it| it.running.values())
    }

    fn is_overbooked(&self) -> bool {
        let mut rest = self.info.resources.clone();
        let executors = self.executors.values().map(|it| &it.container.executor.resources);
        !executors
            .chain(self.running().map(|it| &it.resources))
            .all(|it| rest.take(&it.reserved_for(None)))
    }
}

impl World {
    pub(crate) fn start_agent(&mut self, at: usize) {
        let Machine { info, disk, agent, .. } = &mut self.machines[at];
        *agent = Some(Agent::new(
            self.rules,
            info.clone(),
            disk.clone(),
            self.random.bits(),
            self.now_ms,
        ));
        self.flush(at);
    }

    pub(crate) fn kill_agent(&mut self, at: usize) {
        self.hang_up(at);
        self.machines[at].agent = None;
        self.machines[at].executors.values_mut().for_each(|it| it.link = None);
    }

    pub(crate) fn reboot(&mut self, at: usize) {
        self.kill_agent(at);
        self.machines[at].executors.clear();
    }

    pub(crate) fn cut_off(&mut self, at: usize, is_cut_off: bool) {
        self.machines[at].is_cut_off = is_cut_off;
        self.cut.extend(self.machines[at].link.filter(|_| is_cut_off));
    }

    pub(crate) fn hang_up(&mut self, at: usize) {
        if let Some(link) = self.machines[at].link.take() {
            self.send(link, Packet::ToMaster(master::Input::Closed(link)));
        }
    }

    pub(crate) fn step(&mut self, at: usize, input: Input) {
        if let Some(agent) = &mut self.machines[at].agent {
            agent.step(self.now_ms, input);
            self.flush(at);
        }
    }

    fn flush(&mut self, at: usize) {
        let Some((records, effects)) = self.machines[at].agent.as_mut().map(Agent::take) else {
            return;
        };
        let (is_writing, is_rewriting) = (!records.is_empty(), self.chance(5));
        if is_writing && self.chance(1) {
            return self.kill_agent(at);
        }
        let Machine { disk, agent, .. } = &mut self.machines[at];
        disk.extend(records);
        if is_writing && is_rewriting {
            *disk = vec![agent.as_ref().unwrap().checkpoint()];
        }
        for effect in effects {
            if is_writing && self.chance(1) {
                return self.kill_agent(at);
            }
            self.perform(at, effect);
        }
    }

    fn perform(&mut self, at: usize, effect: Effect) {
        let machine = &mut self.machines[at];
        match effect {
            Effect::Master(message) => {
                let link = machine.link.expect("an agent says nothing without a link");
                self.send(link, Packet::ToMaster(master::Input::Agent(link, message)));
            }
            Effect::Disconnect(_) => self.hang_up(at),
            Effect::Reply(..) => {}
            Effect::Executor(link, event) => self.send(link, Packet::ToExecutor(at, event)),
            Effect::Close(link) => machine
                .executors
                .values_mut()
                .filter(|it| it.link == Some(link))
                .for_each(|it| it.link = None),
            Effect::Run(container, _) if machine.started.insert(container.id) => {
                let (running, unacknowledged_tasks, unacknowledged_updates) = Default::default();
                let executor = Executor {
                    container,
                    link: None,
                    running,
                    unacknowledged_tasks,
                    unacknowledged_updates,
                };
                machine.executors.insert(executor.container.id, executor);
            }
            Effect::Run(container, _) if machine.executors.contains_key(&container.id) => {}
            Effect::Run(container, _) => self.end_executor(at, container.id),
            Effect::Destroy(id) => self.end_executor(at, id),
        }
    }

    pub(crate) fn end_executor(&mut self, at: usize, id: ContainerId) {
        self.machines[at].executors.remove(&id);
        let link = self.link();
        self.send(link, Packet::ToAgent(at, Input::Exited(id, 9, None)));
    }

    pub(crate) fn agent_hears(&mut self, link: Link, output: &Output) {
        let Some(at) = self.machines.iter().position(|it| it.link == Some(link)) else { return };
        if let Output::Agent(message) = output {
            return self.step(at, Input::Master(message.clone()));
        }
        self.machines[at].link = None;
        self.step(at, Input::Disconnected);
    }

    pub(crate) fn tick_machine(&mut self, at: usize) {
        let machine = &self.machines[at];
        if machine.agent.is_some()
            && machine.link.is_none()
            && !machine.is_cut_off
            && let Some(link) = self.connect()
        {
            let clog_ms = std::mem::take(&mut self.machines[at].clog_ms);
            self.clog(link, clog_ms);
            self.machines[at].link = Some(link);
            self.step(at, Input::Connected);
        }
        self.step(at, Input::Tick);
        for id in self.machines[at].executors.keys().copied().collect::<Vec<_>>() {
            let machine = &self.machines[at];
            let executor = &machine.executors[&id];
            let first = executor.running.keys().next().cloned();
            if executor.link.is_none() && machine.agent.is_some() && !machine.are_mute {
                let tasks = executor.unacknowledged_tasks.iter().cloned().collect();
                let call = ExecutorCall::Subscribe(tasks, executor.unacknowledged_updates.clone());
                self.machines[at].executors.get_mut(&id).unwrap().link = Some(self.link());
                self.executor_says(at, id, call);
            } else if let Some(task) = first.filter(|_| self.chance(8)) {
                let state =
                    [State::Running, State::Finished, State::Failed][self.random.below(3) as usize];
                self.change(at, id, &task, state);
            }
        }
    }

    fn executor_says(&mut self, at: usize, id: ContainerId, call: ExecutorCall) {
        let Executor { container, link: Some(link), .. } = &self.machines[at].executors[&id] else {
            return;
        };
        let who = (container.framework.clone(), container.executor.id.clone());
        self.send(*link, Packet::ToAgent(at, Input::Executor(*link, who, call)));
    }

    /// Delivers an executor's call only if the executor still has that connection.
    pub(crate) fn executor_calls(&mut self, at: usize, link: Link, input: Input) {
        if matches!(input, Input::Exited(..))
            || self.machines[at].executors.values().any(|it| it.link == Some(link))
        {
            self.step(at, input);
        }
    }

    fn change(&mut self, at: usize, id: ContainerId, task: &TaskId, state: State) {
        let status = Status {
            uuid: Some(self.random.bits().into()),
            ..Status::new(state, Source::Executor, self.now_ms)
        };
        let executor = self.machines[at].executors.get_mut(&id).unwrap();
        executor.running.retain(|it, _| it != task || !state.is_terminal());
        executor.unacknowledged_updates.push((task.clone(), status.clone()));
        self.executor_says(at, id, ExecutorCall::Update(task.clone(), status));
    }

    /// A task ends by itself.
    pub(crate) fn finish(&mut self, name: &str) {
        let found = self
            .machines
            .iter()
            .enumerate()
            .find_map(|(at, it)| Some((at, it.running().find(|it| &*it.key.1 == name)?)));
        let (at, task) = found.map(|(at, task)| (at, task.clone())).expect("it runs");
        self.change(at, task.container, &task.key.1, State::Finished);
    }

    pub(crate) fn running(&self) -> Vec<String> {
        let tasks = self.machines.iter().flat_map(Machine::running);
        BTreeSet::from_iter(tasks.map(|it| it.key.1.to_string())).into_iter().collect()
    }

    pub(crate) fn executor_hears(&mut self, at: usize, link: Link, event: ToExecutor) {
        let Machine { executors, are_stubborn, .. } = &mut self.machines[at];
        let Some((&id, executor)) = executors.iter_mut().find(|(_, it)| it.link == Some(link))
        else {
            return;
        };
        match event {
            ToExecutor::Subscribed { .. } | ToExecutor::Message(_) => {}
            ToExecutor::Launch { tasks, .. } => {
                executor.unacknowledged_tasks.extend(tasks.iter().map(|(it, _)| it.key.1.clone()));
                executor.running.extend(tasks.iter().map(|(it, _)| (it.key.1.clone(), it.clone())));
                assert!(!self.machines[at].is_overbooked(), "a resource is given twice on m{at}");
                for (task, _) in tasks {
                    self.judge.ran(&task, &self.machines[at].id(), &self.machines);
                    // Some tasks do not report at once that they run.
                    if !self.chance(30) {
                        self.change(at, id, &task.key.1, State::Running);
                    }
                }
            }
            ToExecutor::Kill { task, .. }
                if executor.running.contains_key(&task) && !*are_stubborn =>
            {
                self.change(at, id, &task, State::Killed);
            }
            ToExecutor::Kill { .. } => {}
            ToExecutor::Acknowledged { task, uuid } => {
                executor.unacknowledged_updates.retain(|(_, it)| it.uuid != Some(uuid));
                executor.unacknowledged_tasks.remove(&task);
                self.judge.accepted((executor.container.framework.clone(), task), uuid);
            }
            ToExecutor::Shutdown if *are_stubborn => {}
            ToExecutor::Shutdown => self.end_executor(at, id),
        }
    }
}
