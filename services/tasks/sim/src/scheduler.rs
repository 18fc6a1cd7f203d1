//! Frameworks, and schedulers that follow the rules of Mesos: they acknowledge and reconcile.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_engine::NodeId;
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{
    AgentId, Call, Event, ExecutorKind, ExecutorSpec, FrameworkId, FrameworkInfo, Link, Offer,
    Operation, Resources, State, Status, Subscription, TaskId, TaskSpec,
};

use crate::node::{Connection, Packet};
use crate::resources;
use crate::world::{FIRST_MASTER, Host, World};

/// The state that the schedulers of one framework share.
pub struct Framework {
    pub(crate) id: FrameworkId,
    /// The description with which its schedulers subscribe.
    pub info: FrameworkInfo,
    /// The tasks that the framework considers running.
    pub live: BTreeMap<TaskId, AgentId>,
    /// All updates that its schedulers have received.
    pub updates: Vec<(TaskId, Arc<Status>)>,
    /// Whether its schedulers acknowledge updates.
    pub acknowledges: bool,
    /// If set, the framework launches a task of this size on each offer that has room, and declines
    /// the rest. Otherwise it keeps its offers.
    pub(crate) task_size: Option<Resources>,
}

/// One scheduler process of a framework.
#[derive(Default)]
pub struct Scheduler {
    pub(crate) framework: usize,
    /// The scheduler's event stream.
    pub connection: Option<Connection>,
    is_standby: bool,
    /// Whether the master has confirmed the subscription.
    pub is_active: bool,
    /// Whether the scheduler has stopped subscribing.
    is_retired: bool,
    /// Whether the scheduler misses all events. It keeps sending calls beside its successor.
    is_stream_blocked: bool,
    /// The offers that the scheduler has not answered.
    pub offers: Vec<Arc<Offer>>,
    pub errors: Vec<String>,
}

impl Scheduler {
    /// The scheduler's state in one word.
    pub(crate) fn state(&self) -> &'static str {
        match self {
            Self { is_active: true, .. } => "active",
            Self { is_retired: true, .. } => "dead",
            Self { is_standby: true, .. } => "standby",
            _ => "subscribing",
        }
    }

    pub(crate) fn disconnect(&mut self) {
        (self.connection, self.is_active, self.offers) = (None, false, Vec::new());
    }
}

/// A custom executor that uses one core.
pub fn executor() -> ExecutorSpec {
    ExecutorSpec {
        id: "e".into(),
        kind: ExecutorKind::Custom,
        resources: resources(1, 10),
        json: "{}".into(),
    }
}

/// A command task.
pub fn task(id: &str, agent: &AgentId, resources: Resources) -> TaskSpec {
    TaskSpec {
        id: id.into(),
        name: id.into(),
        agent: agent.clone(),
        resources,
        executor: None,
        flaw: None,
        json: "{}".into(),
    }
}

impl World {
    /// Adds a framework with one scheduler, and returns the scheduler's index.
    pub(crate) fn add_framework(&mut self, role: &str, task_size: Option<Resources>) -> usize {
        let name = format!("f{}", self.frameworks.len());
        let info = FrameworkInfo {
            name: name.as_str().into(),
            roles: vec![role.into()],
            failover_ms: 60_000,
            is_partition_aware: true,
            refines_reservations: true,
            json: "{}".into(),
        };
        let (id, live, updates) = (name.into(), BTreeMap::new(), Vec::new());
        self.frameworks.push(Framework { id, info, live, updates, acknowledges: true, task_size });
        self.add_scheduler(self.frameworks.len() - 1, false)
    }

    /// Adds a scheduler to a framework, and returns the scheduler's index.
    pub fn add_scheduler(&mut self, framework: usize, is_standby: bool) -> usize {
        self.schedulers.push(Scheduler { framework, is_standby, ..Scheduler::default() });
        self.schedulers.len() - 1
    }

    fn framework_of(&mut self, scheduler: usize) -> &mut Framework {
        &mut self.frameworks[self.schedulers[scheduler].framework]
    }
}

impl Host<'_, '_> {
    pub(crate) fn kill_scheduler(&mut self, scheduler: usize) {
        if let Some(Connection { master, link }) = self.world.schedulers[scheduler].connection {
            self.send(master, Packet::ToMaster(link, Input::Closed(link)));
        }
        self.world.schedulers[scheduler].disconnect();
        self.world.schedulers[scheduler].is_retired = true;
    }

    pub(crate) fn schedulers_lose(&mut self, master: NodeId) {
        for scheduler in &mut self.world.schedulers {
            if scheduler.connection.is_some_and(|connection| connection.master == master) {
                scheduler.disconnect();
            }
        }
    }

    /// Sends a call, if the scheduler has a stream. Returns the key of the reply.
    ///
    /// The calls of one scheduler stay in order, since a reconciliation must not overtake a launch.
    pub(crate) fn call(&mut self, scheduler: usize, call: Call) -> Link {
        let reply = Link(self.world.new_id());
        let connection = self.world.schedulers[scheduler].connection;
        if let Some(Connection { master, link: stream }) = connection.filter(|_| !self.chance(3)) {
            let framework = self.world.framework_of(scheduler).id.clone();
            self.world.checker.calls.insert(reply, (framework.clone(), stream));
            let input = Input::Call { reply, stream, framework, call: Arc::new(call) };
            self.send(master, Packet::ToMaster(stream, input));
        }
        reply
    }

    /// Answers all offers that the scheduler has for one agent.
    pub(crate) fn accept(&mut self, scheduler: usize, agent: &AgentId, operations: Vec<Operation>) {
        let offers = &mut self.world.schedulers[scheduler].offers;
        let offers = offers.extract_if(.., |offer| offer.agent == *agent);
        let offers = offers.map(|offer| offer.id.clone()).collect();
        for operation in &operations {
            let tasks = match operation {
                Operation::Launch(task) => std::slice::from_ref(task),
                Operation::LaunchGroup(_, tasks) => tasks,
                Operation::Reserve(_) | Operation::Unreserve(_) => &[],
            };
            let live = &mut self.world.framework_of(scheduler).live;
            live.extend(tasks.iter().map(|task| (task.id.clone(), agent.clone())));
        }
        let refuse_ms = if operations.is_empty() { 2_000 } else { 0 };
        self.call(scheduler, Call::Accept { offers, operations, refuse_ms });
    }

    pub(crate) fn kill(&mut self, scheduler: usize, task: TaskId) -> Link {
        self.call(scheduler, Call::Kill { task, agent: None, grace_ms: None })
    }

    pub(crate) fn reconcile(&mut self, scheduler: usize) {
        let live = self.world.framework_of(scheduler).live.iter();
        let tasks = live.map(|(task, agent)| (task.clone(), Some(agent.clone()))).collect();
        self.call(scheduler, Call::Reconcile(tasks));
    }

    pub(crate) fn tick_schedulers(&mut self) {
        if self.chance(4) {
            self.replace_scheduler();
        }
        for scheduler in 0..self.world.schedulers.len() {
            let Scheduler { connection, is_active, is_retired, .. } =
                self.world.schedulers[scheduler];
            if connection.is_none() && !is_retired {
                self.subscribe(scheduler);
            }
            if !is_active {
                continue;
            }
            let oldest = self.world.framework_of(scheduler).live.keys().next().cloned();
            if let Some(task) = oldest.filter(|_| self.chance(4)) {
                self.kill(scheduler, task);
            }
            if self.chance(2) {
                self.reconcile(scheduler);
            }
        }
    }

    /// Starts a successor for a random scheduler, which either dies or keeps sending calls.
    fn replace_scheduler(&mut self) {
        let framework = self.context.rng().below(self.world.frameworks.len() as u64) as usize;
        let is_standby = self.chance(25);
        let old = self.world.schedulers.iter().position(|scheduler| {
            (scheduler.framework, scheduler.is_standby) == (framework, is_standby)
                && !scheduler.is_retired
        });
        match old {
            Some(old) if is_standby || self.chance(50) => self.kill_scheduler(old),
            Some(old) => {
                let old = &mut self.world.schedulers[old];
                (old.is_retired, old.is_stream_blocked) = (true, true);
            }
            None => {}
        }
        self.world.add_scheduler(framework, is_standby);
    }

    /// Subscribes at the leader, or sometimes at another master node, which may have been deposed.
    fn subscribe(&mut self, scheduler: usize) {
        let master = match self.chance(30) {
            true => {
                NodeId(FIRST_MASTER + self.context.rng().below(self.world.masters.len() as u64))
            }
            false => self.world.log.leader,
        };
        let (link, is_standby) =
            (Link(self.world.new_id()), self.world.schedulers[scheduler].is_standby);
        let Framework { id, info, .. } = self.world.framework_of(scheduler);
        let (id, info) = (Some(id.clone()), Arc::new(info.clone()));
        let subscription = Subscription { id, info, is_standby, suppressed: Vec::new() };
        self.world.schedulers[scheduler].connection = Some(Connection { master, link });
        self.send(master, Packet::ToMaster(link, Input::Subscribe(link, subscription)));
    }

    pub(crate) fn scheduler_receives(&mut self, link: Link, output: Output) {
        let index = self.world.schedulers.iter().position(|scheduler| {
            !scheduler.is_stream_blocked
                && scheduler.connection.is_some_and(|connection| connection.link == link)
        });
        let Some(index) = index else { return };
        let scheduler = &mut self.world.schedulers[index];
        match output {
            Output::Event(Event::Subscribed(_)) => scheduler.is_active = true,
            Output::Event(Event::Offers(offers)) => {
                scheduler.offers.extend(offers.iter().cloned());
                offers.iter().for_each(|offer| self.answer_offer(index, offer));
            }
            Output::Event(Event::Rescind(id)) => scheduler.offers.retain(|offer| offer.id != id),
            Output::Event(Event::Update { task, agent, status, .. }) => {
                self.receive_update(index, task, agent, &status);
            }
            Output::Event(Event::Error(why)) => {
                scheduler.errors.push(why.to_string());
                scheduler.is_retired |= !scheduler.is_standby;
            }
            Output::Close => scheduler.disconnect(),
            _ => {}
        }
    }

    fn receive_update(
        &mut self,
        scheduler: usize,
        task: TaskId,
        agent: Option<AgentId>,
        status: &Arc<Status>,
    ) {
        coverage_point(status.state).into_iter().for_each(|point| self.context.reached(point));
        let framework = self.world.framework_of(scheduler);
        framework.updates.push((task.clone(), status.clone()));
        if status.state.is_terminal() {
            framework.live.remove(&task);
        }
        let (key, acknowledges) = ((framework.id.clone(), task.clone()), framework.acknowledges);
        let result = self.world.checker.scheduler_received(key, status);
        self.check(result);
        if let Some(uuid) = status.uuid.filter(|_| acknowledges) {
            let agent = agent.expect("an update with a uuid comes from an agent");
            self.call(scheduler, Call::Acknowledge { agent, task, uuid });
        }
    }

    fn answer_offer(&mut self, scheduler: usize, offer: &Offer) {
        let Some(size) = self.world.framework_of(scheduler).task_size.clone() else { return };
        if self.chance(5) {
            return;
        }
        let new_task = |host: &mut Self| {
            task(&format!("t{}", host.world.new_id()), &offer.agent, size.clone())
        };
        let operation = if !offer.resources.contains(&size) || self.chance(30) {
            None
        } else if self.chance(25) {
            Some(Operation::Launch(TaskSpec { executor: Some(executor()), ..new_task(self) }))
        } else if self.chance(15) {
            let executor =
                ExecutorSpec { id: "group".into(), kind: ExecutorKind::Default, ..executor() };
            Some(Operation::LaunchGroup(executor, vec![new_task(self), new_task(self)]))
        } else {
            Some(Operation::Launch(new_task(self)))
        };
        self.accept(scheduler, &offer.agent, operation.into_iter().collect());
    }
}

fn coverage_point(state: State) -> Option<&'static str> {
    Some(match state {
        State::Running => "a task was reported running",
        State::Finished => "a task finished",
        State::Failed => "a task failed",
        State::Killed => "a task was killed",
        State::Dropped => "a task was dropped",
        State::Unreachable => "a task was unreachable",
        State::GoneByOperator => "a task was gone with its agent",
        _ => return None,
    })
}
