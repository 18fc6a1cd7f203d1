//! Frameworks, and schedulers that behave as Mesos asks them to: they acknowledge, and they reconcile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_tasks::master::{Input, Output};
use synod_tasks::{
    AgentId, Call, Event, ExecutorKind, ExecutorSpec, FrameworkId, FrameworkInfo, Link, Offer,
    Operation, Resources, State, Status, Subscription, TaskId, TaskSpec,
};

use crate::world::{Packet, World, resources};

/// State shared by the schedulers of one framework.
pub(crate) struct Framework {
    pub(crate) id: FrameworkId,
    pub(crate) info: FrameworkInfo,
    /// The tasks that the framework considers running.
    pub(crate) live: BTreeMap<TaskId, AgentId>,
    pub(crate) heard: Vec<(TaskId, Arc<Status>)>,
    pub(crate) acknowledges: bool,
    /// If set, the framework launches a task of this size on each offer that has room, and declines
    /// the rest.
    pub(crate) appetite: Option<Resources>,
}

#[derive(Default)]
pub(crate) struct Scheduler {
    pub(crate) framework: usize,
    pub(crate) link: Option<Link>,
    pub(crate) is_standby: bool,
    pub(crate) is_active: bool,
    /// Whether the scheduler has stopped subscribing. While it has a link, it still acts as the
    /// active one.
    pub(crate) is_retired: bool,
    pub(crate) offers: Vec<Arc<Offer>>,
    pub(crate) errors: Vec<String>,
}

pub(crate) fn executor() -> ExecutorSpec {
    ExecutorSpec {
        id: "e".into(),
        kind: ExecutorKind::Custom,
        resources: resources(1, 10),
        json: "{}".into(),
    }
}

pub(crate) fn task(id: &str, agent: &AgentId, resources: Resources) -> TaskSpec {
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
    pub(crate) fn add_framework(&mut self, role: &str, appetite: Option<Resources>) -> usize {
        let name = format!("f{}", self.frameworks.len());
        let info = FrameworkInfo {
            name: name.as_str().into(),
            roles: vec![role.into()],
            failover_ms: 60_000,
            is_partition_aware: true,
            refines_reservations: true,
            json: "{}".into(),
        };
        let (live, heard) = Default::default();
        self.frameworks.push(Framework {
            id: name.into(),
            info,
            live,
            heard,
            acknowledges: true,
            appetite,
        });
        let scheduler = self.add_scheduler(self.frameworks.len() - 1, false);
        self.pass(500);
        scheduler
    }

    pub(crate) fn add_scheduler(&mut self, framework: usize, is_standby: bool) -> usize {
        self.schedulers.push(Scheduler { framework, is_standby, ..Scheduler::default() });
        self.schedulers.len() - 1
    }

    pub(crate) fn kill_scheduler(&mut self, at: usize) {
        let scheduler = &mut self.schedulers[at];
        (scheduler.is_retired, scheduler.is_active) = (true, false);
        if let Some(link) = scheduler.link.take() {
            self.send(link, Packet::ToMaster(Input::Closed(link)));
        }
    }

    /// Calls travel in order, beside the stream: a reconciliation must not overtake a launch. Returns where the
    /// answer goes.
    pub(crate) fn call(&mut self, at: usize, call: Call) -> Link {
        let (reply, scheduler) = (self.link(), &self.schedulers[at]);
        let (stream, framework) =
            (scheduler.link.unwrap(), self.frameworks[scheduler.framework].id.clone());
        self.judge.calls.insert(reply, (framework.clone(), stream));
        if !self.chance(3) {
            self.send(
                Link(!stream.0),
                Packet::ToMaster(Input::Call { reply, stream, framework, call: Arc::new(call) }),
            );
        }
        reply
    }

    /// Answers all its offers of one agent.
    pub(crate) fn accept(&mut self, at: usize, agent: &AgentId, operations: Vec<Operation>) {
        let offers = self.schedulers[at]
            .offers
            .extract_if(.., |it| it.agent == *agent)
            .map(|it| it.id.clone())
            .collect();
        for operation in &operations {
            let tasks = match operation {
                Operation::Launch(task) => std::slice::from_ref(task),
                Operation::LaunchGroup(_, tasks) => tasks,
                Operation::Reserve(_) | Operation::Unreserve(_) => &[],
            };
            let live = &mut self.frameworks[self.schedulers[at].framework].live;
            live.extend(tasks.iter().map(|it| (it.id.clone(), agent.clone())));
        }
        let refuse_ms = if operations.is_empty() { 2_000 } else { 0 };
        self.call(at, Call::Accept { offers, operations, refuse_ms });
    }

    /// The first scheduler launches a task of one core on this machine, as soon as it is offered.
    pub(crate) fn launch(&mut self, id: &str, machine: usize, executor: Option<ExecutorSpec>) {
        let agent = self.machines[machine].id();
        for _ in 0..100 {
            self.pass(if self.schedulers[0].offers.iter().any(|it| it.agent == agent) {
                break;
            } else {
                250
            });
        }
        self.accept(
            0,
            &agent,
            vec![Operation::Launch(TaskSpec { executor, ..task(id, &agent, resources(1, 100)) })],
        );
    }

    pub(crate) fn kill(&mut self, at: usize, task: &str) -> Link {
        self.call(at, Call::Kill { task: task.into(), agent: None, grace_ms: None })
    }

    /// The states that the first framework has received for a task, without duplicates.
    pub(crate) fn states(&self, id: &str) -> Vec<State> {
        let (mut seen, heard) = (BTreeSet::new(), self.frameworks[0].heard.iter());
        let heard = heard
            .filter(|(task, it)| &**task == id && it.uuid.is_none_or(|uuid| seen.insert(uuid)));
        heard.map(|(_, it)| it.state).collect()
    }

    /// The reason and message of the last status that the first framework received.
    pub(crate) fn last_reason(&self) -> String {
        let (_, status) = self.frameworks[0].heard.last().unwrap();
        format!(
            "{}: {}",
            status.reason.as_deref().unwrap_or_default(),
            status.message.as_deref().unwrap_or_default()
        )
    }

    pub(crate) fn reconcile(&mut self, at: usize) {
        let live = &self.frameworks[self.schedulers[at].framework].live;
        self.call(
            at,
            Call::Reconcile(
                live.iter().map(|(task, agent)| (task.clone(), Some(agent.clone()))).collect(),
            ),
        );
    }

    pub(crate) fn tick_scheduler(&mut self, at: usize) {
        let Scheduler { framework, link, is_standby, is_active, is_retired, .. } =
            self.schedulers[at];
        if link.is_none()
            && !is_retired
            && let Some(link) = self.connect()
        {
            let Framework { id, info, .. } = &self.frameworks[framework];
            let subscription = Subscription {
                id: Some(id.clone()),
                info: Arc::new(info.clone()),
                is_standby,
                suppressed: Vec::new(),
            };
            self.schedulers[at].link = Some(link);
            self.send(link, Packet::ToMaster(Input::Subscribe(link, subscription)));
        }
        if !is_active {
            return;
        }
        if let Some(task) =
            self.frameworks[framework].live.keys().next().cloned().filter(|_| self.chance(4))
        {
            self.kill(at, &task);
        }
        if self.chance(2) {
            self.reconcile(at);
        }
    }

    pub(crate) fn scheduler_hears(&mut self, link: Link, output: &Output) {
        let Some(at) = self.schedulers.iter().position(|it| it.link == Some(link)) else { return };
        let scheduler = &mut self.schedulers[at];
        let framework = &mut self.frameworks[scheduler.framework];
        match output {
            Output::Event(Event::Subscribed(_)) => scheduler.is_active = true,
            Output::Event(Event::Offers(offers)) => {
                scheduler.offers.extend(offers.iter().cloned());
                offers.iter().for_each(|offer| self.consider(at, offer));
            }
            Output::Event(Event::Rescind(offer)) => scheduler.offers.retain(|it| it.id != *offer),
            Output::Event(Event::Update { task, agent, status, .. }) => {
                framework.heard.push((task.clone(), status.clone()));
                framework.live.retain(|it, _| it != task || !status.state.is_terminal());
                self.judge.heard((framework.id.clone(), task.clone()), status);
                if let Some(uuid) = status.uuid.filter(|_| framework.acknowledges) {
                    self.call(
                        at,
                        Call::Acknowledge {
                            agent: agent.clone().unwrap(),
                            task: task.clone(),
                            uuid,
                        },
                    );
                }
            }
            Output::Event(Event::Error(why)) => {
                scheduler.errors.push(why.to_string());
                scheduler.is_retired |= !scheduler.is_standby;
            }
            Output::Close => {
                (scheduler.link, scheduler.is_active, scheduler.offers) = (None, false, Vec::new());
            }
            _ => {}
        }
    }

    fn consider(&mut self, at: usize, Offer { agent, resources: offered, .. }: &Offer) {
        let Some(size) = self.frameworks[self.schedulers[at].framework].appetite.clone() else {
            return;
        };
        if self.chance(5) {
            return;
        }
        let new = |world: &mut Self| task(&format!("t{}", world.link().0), agent, size.clone());
        let operation = if !offered.contains(&size) || self.chance(30) {
            None
        } else if self.chance(25) {
            Some(Operation::Launch(TaskSpec { executor: Some(executor()), ..new(self) }))
        } else if self.chance(15) {
            let executor =
                ExecutorSpec { id: "group".into(), kind: ExecutorKind::Default, ..executor() };
            Some(Operation::LaunchGroup(executor, vec![new(self), new(self)]))
        } else {
            Some(Operation::Launch(new(self)))
        };
        self.accept(at, agent, operation.into_iter().collect());
    }
}
