//! A scheduler accepts offers: tasks are checked, booked and sent to their agent.

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::slice;

use synod_error::{ErrorMessage, bail, message};

use super::{Master, TICK_MS};
use crate::explain::MAX_TASKS;
use crate::{
    AgentId, Container, ContainerId, ExecutorKind, ExecutorSpec, FrameworkId, Launch, Offer,
    OfferId, Operation, Report, Resources, Role, Rules, Source, State, Status, Task, TaskSpec,
    ToAgent,
};

impl<R: Rules> Master<R> {
    pub(super) fn accept(
        &mut self,
        id: &FrameworkId,
        named: &[OfferId],
        operations: &[Operation],
        refuse_ms: u64,
    ) {
        let offers: Vec<_> = named.iter().filter_map(|offer| self.withdraw(id, offer)).collect();
        self.framework(id).is_unresponsive &= offers.is_empty();
        // An unused offer is always filtered briefly. Otherwise a framework with a low share could
        // keep it from all others.
        let unused_ms = refuse_ms.max(TICK_MS);
        if operations.is_empty() {
            return offers
                .iter()
                .for_each(|offer| self.filter(offer, offer.resources.clone(), unused_ms));
        }
        let alike = |first: &&Arc<Offer>| {
            offers.len() == named.len()
                && offers
                    .iter()
                    .all(|offer| (&offer.agent, &offer.role) == (&first.agent, &first.role))
        };
        let Some(offer) = offers.first().filter(alike) else {
            let why = "its offers are no longer valid, or are not all of one agent and role";
            let dropped = self.status(State::Dropped, "REASON_INVALID_OFFERS", why);
            for task in operations.iter().flat_map(tasks_of) {
                // The call may be a repeated one, whose task runs.
                let is_unregistered = self
                    .cluster
                    .agents
                    .get(&task.agent)
                    .is_some_and(|agent| agent.session.is_none());
                if is_unregistered || self.knows(&(id.clone(), task.id.clone())) {
                    self.reconcile(id, &[(task.id.clone(), Some(task.agent.clone()))]);
                } else {
                    self.refuse(id, slice::from_ref(task), &dropped);
                }
            }
            return;
        };
        let mut pool = Resources::default();
        offers.iter().for_each(|each| pool.add(&each.resources));
        let offered = pool.quantities();
        for operation in operations {
            let (tasks, role) = (tasks_of(operation), Some(&offer.role));
            let (executor, reason) = match operation {
                Operation::Launch(task) => (task.executor.as_ref(), "REASON_TASK_INVALID"),
                Operation::LaunchGroup(executor, _) => {
                    (Some(executor), "REASON_TASK_GROUP_INVALID")
                }
                // As in Mesos, the next offer shows whether these were done.
                Operation::Reserve(resources) => {
                    self.reserve(&offer.agent, &mut pool, &resources.reserved_for(role));
                    continue;
                }
                Operation::Unreserve(resources) => {
                    self.unreserve(&offer.agent, &mut pool, resources);
                    continue;
                }
            };
            match self.check(offer, &mut pool, executor, tasks) {
                Ok(()) => {
                    let is_group = matches!(operation, Operation::LaunchGroup(..));
                    self.launch(id, &offer.role, &offer.agent, executor, tasks, is_group);
                }
                Err(why) => {
                    self.refuse(id, tasks, &self.status(State::Error, reason, &why.to_string()));
                }
            }
        }
        let for_ms = if pool.quantities() == offered { unused_ms } else { refuse_ms };
        self.filter(offer, pool, for_ms);
    }

    fn refuse(&mut self, id: &FrameworkId, tasks: &[TaskSpec], status: &Arc<Status>) {
        for task in tasks {
            self.update(Some(&task.agent), &(id.clone(), task.id.clone()), status.clone());
        }
    }

    /// Takes from `pool` what these tasks need, if they can be launched.
    fn check(
        &self,
        Offer { framework, agent, .. }: &Offer,
        pool: &mut Resources,
        executor: Option<&ExecutorSpec>,
        tasks: &[TaskSpec],
    ) -> Result<(), ErrorMessage> {
        let view = &self.cluster.agents[agent];
        let mut ids = BTreeSet::new();
        // The pool stays unchanged unless all tasks fit.
        let mut rest = pool.clone();
        let mut take = |needed: &Resources| match rest.take(needed) {
            true => Ok(()),
            false => Err(message!("it needs {needed}, and the offer has {rest} left")),
        };

        // Ends that are not acknowledged count against their own framework only.
        let counts = |report: &&Report| report.is_live() || report.task.key.0 == *framework;
        if view.tasks.values().filter(counts).count() + tasks.len() > MAX_TASKS {
            bail!("an agent takes {MAX_TASKS} tasks, with those not acknowledged");
        }

        for task in tasks {
            if let Some(flaw) = &task.flaw {
                bail!("{flaw}");
            }
            if task.agent != *agent {
                bail!("it names agent {}, and the offer is of {agent}", task.agent);
            }
            if self.knows(&(framework.clone(), task.id.clone())) || !ids.insert(&task.id) {
                bail!("the id {} is in use", task.id);
            }
            if task.resources.is_empty() {
                bail!("it uses no resources");
            }
            take(&task.resources)?;
        }

        // A running executor already has its resources.
        if let Some(executor) = executor {
            match self.container(agent, framework, &executor.id) {
                Some(running) if view.containers[&running].executor != *executor => {
                    bail!("executor {} runs with another ExecutorInfo", executor.id);
                }
                Some(_) => {}
                None if view.containers.len() >= MAX_TASKS => {
                    bail!("an agent takes {MAX_TASKS} executors");
                }
                None => take(&executor.resources)?,
            }
        }
        *pool = rest;
        Ok(())
    }

    /// Books tasks that were checked, and sends them off.
    pub(super) fn launch(
        &mut self,
        framework: &FrameworkId,
        role: &Role,
        agent: &AgentId,
        executor: Option<&ExecutorSpec>,
        specs: &[TaskSpec],
        is_group: bool,
    ) -> Arc<Launch> {
        let running = executor.and_then(|spec| self.container(agent, framework, &spec.id));
        let container = if let Some(running) = running {
            self.cluster.agents[agent].containers[&running].clone()
        } else {
            let id = ContainerId(self.random.bits());
            let executor = executor.cloned().unwrap_or_else(|| ExecutorSpec {
                id: id.to_string().into(),
                kind: ExecutorKind::Command,
                resources: Resources::default(),
                json: "{}".into(),
            });
            Arc::new(Container { id, framework: framework.clone(), role: role.clone(), executor })
        };
        if executor.is_some() {
            self.agent(agent).containers.insert(container.id, container.clone());
        }
        let status = Arc::new(Status::new(State::Staging, Source::Master, self.cluster.now_ms));
        let mut tasks = Vec::new();
        for spec in specs {
            let task = Arc::new(Task {
                key: (framework.clone(), spec.id.clone()),
                name: spec.name.clone(),
                role: role.clone(),
                resources: spec.resources.clone(),
                container: container.id,
                executor: executor.map(|spec| spec.id.clone()),
            });
            self.store_report(
                agent,
                Report { task: task.clone(), status: status.clone(), pending: None },
            );
            tasks.push((task, spec.json.clone()));
        }
        let info = self.cluster.registry.frameworks.get(framework);
        let framework = info.map_or_else(|| "{}".into(), |info| info.json.clone());
        let launch =
            Arc::new(Launch { container, is_new: running.is_none(), framework, tasks, is_group });
        self.send_to_agent(agent, ToAgent::Launch(launch.clone()));
        launch
    }
}

fn tasks_of(operation: &Operation) -> &[TaskSpec] {
    match operation {
        Operation::Launch(task) => slice::from_ref(task),
        Operation::LaunchGroup(_, tasks) => tasks,
        Operation::Reserve(_) | Operation::Unreserve(_) => &[],
    }
}
