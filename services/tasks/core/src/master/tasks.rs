//! All tasks: their launch, their status, and the answers that schedulers get about them.
//!
//! # Invariants
//!
//! 1. `agents` lists exactly the tasks in the agents' views. Tasks enter and leave both only here.
//! 2. A task is not reported as unknown while the master awaits an agent that might have it. Such
//!    queries, and kills, are kept until there is an answer: up to `MAX_QUERIES` for each framework.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use synod_engine::{SmallMap, SmallSet};

use super::context::Context;
use crate::{
    AgentId, Cluster, Container, ContainerId, ExecutorKind, ExecutorSpec, FrameworkId, Launch,
    News, Report, Resources, Role, Source, Standing, State, Status, Task, TaskId, TaskKey,
    TaskSpec, ToAgent,
};

/// Maximum open queries per framework. Further ones get no answer, as in Mesos, and the scheduler
/// repeats them.
const MAX_QUERIES: usize = 10_000;
/// Number of ended tasks that are kept for display.
const MAX_ENDED: usize = 1_000;

#[derive(Default)]
struct Query {
    agent: Option<AgentId>,
    /// Set if the task must be killed, with the optional grace period.
    kill: Option<Option<u64>>,
}

/// The place and the owner of a launch.
pub(super) struct Placement<'a> {
    pub(super) framework: &'a FrameworkId,
    pub(super) role: &'a Role,
    pub(super) agent: &'a AgentId,
}

#[derive(Default)]
pub(super) struct Tasks {
    /// The agent of each task. An id is at two agents only if it was reused before a new master
    /// knew of it.
    agents: BTreeSet<(TaskKey, AgentId)>,
    /// Frameworks that asked about all their tasks. However often they do, they are answered once in a tick.
    asked_for_all: SmallSet<FrameworkId>,
    queries: SmallMap<FrameworkId, BTreeMap<TaskId, Query>>,
}

impl Tasks {
    /// The tasks that a new master knows from the registry.
    pub(super) fn load(cx: &mut Context) -> Self {
        let mut tasks = Self::default();
        let registry = cx.cluster.registry.clone();
        let status = unreachable(cx);
        for (id, admission) in &registry.agents {
            if admission.standing != Standing::Gone {
                for task in admission.tasks.iter().cloned() {
                    tasks.store(cx, id, Report { task, status: status.clone(), pending: None });
                }
            }
        }

        let why = "its agent has not registered with the new master yet";
        let unknown = cx.status(State::Unknown, "REASON_MASTER_DISCONNECTED", why);
        let slots =
            registry.apps.values().flat_map(|app| app.slots.values().chain(app.previous.values()));
        for slot in slots.filter(|slot| slot.end.is_none()) {
            let agent = cx.cluster.agents.get(&slot.agent);
            if agent.is_some_and(|agent| !agent.tasks.contains_key(&slot.task.key)) {
                let report =
                    Report { task: slot.task.clone(), status: unknown.clone(), pending: None };
                tasks.store(cx, &slot.agent, report);
            }
        }
        tasks
    }

    /// Stores the report of a task and returns the previous one.
    pub(super) fn store(
        &mut self,
        cx: &mut Context,
        id: &AgentId,
        report: Report,
    ) -> Option<Report> {
        let key = &report.task.key;
        match cx.cluster.agents[id].tasks.get(key) {
            None => {
                self.agents.insert((key.clone(), id.clone()));
                cx.links.publish(|| News::TaskAdded(id.clone(), report.clone()));
            }
            Some(before) if before.status != report.status => {
                cx.links.publish(|| News::TaskUpdated(id.clone(), report.clone()));
            }
            Some(_) => {}
        }
        cx.cluster.agents.tasks_mut(id).store(report, cx.cluster.now_ms)
    }

    pub(super) fn forget(&mut self, cx: &mut Context, id: &AgentId, key: &TaskKey) {
        let Some(report) = cx.cluster.agents.tasks_mut(id).remove(key) else { return };
        self.agents.remove(&(key.clone(), id.clone()));
        let ended = Arc::make_mut(&mut cx.cluster.ended);
        ended.truncate(MAX_ENDED - 1);
        ended.push_front((id.clone(), Report { pending: None, ..report }));
    }

    /// Sets the status of a live task on behalf of its agent.
    pub(super) fn declare(
        &mut self,
        cx: &mut Context,
        id: &AgentId,
        key: &TaskKey,
        status: &Arc<Status>,
    ) {
        let report = &cx.cluster.agents[id].tasks[key];
        if report.is_live() {
            self.store(
                cx,
                id,
                Report { task: report.task.clone(), status: status.clone(), pending: None },
            );
            cx.send_update(Some(id), key, status.clone());
        }
    }

    /// Books tasks that were checked, and sends them off.
    pub(super) fn launch(
        &mut self,
        cx: &mut Context,
        &Placement { framework, role, agent }: &Placement<'_>,
        executor: Option<&ExecutorSpec>,
        specs: &[TaskSpec],
        is_group: bool,
    ) -> Arc<Launch> {
        let running = executor.and_then(|spec| cx.cluster.container(agent, framework, &spec.id));
        let container = if let Some(running) = running {
            cx.cluster.agents[agent].containers[&running].clone()
        } else {
            let id = ContainerId(cx.random.bits());
            let executor = executor.cloned().unwrap_or_else(|| ExecutorSpec {
                id: id.to_string().into(),
                kind: ExecutorKind::Command,
                resources: Resources::default(),
                json: "{}".into(),
            });
            Arc::new(Container { id, framework: framework.clone(), role: role.clone(), executor })
        };
        if executor.is_some() {
            cx.cluster.agents.containers_mut(agent).insert(container.id, container.clone());
        }

        let status = Arc::new(Status::new(State::Staging, Source::Master, cx.cluster.now_ms));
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
            self.store(
                cx,
                agent,
                Report { task: task.clone(), status: status.clone(), pending: None },
            );
            tasks.push((task, spec.json.clone()));
        }

        let info = cx.cluster.registry.frameworks.get(framework);
        let framework = info.map_or_else(|| "{}".into(), |info| info.json.clone());
        let launch =
            Arc::new(Launch { container, is_new: running.is_none(), framework, tasks, is_group });
        cx.send_to_agent(agent, ToAgent::Launch(launch.clone()));
        launch
    }

    fn agents_of(&self, key: &TaskKey) -> Vec<AgentId> {
        let from = self.agents.range((key.clone(), AgentId::from(""))..);
        from.take_while(|(task, _)| task == key).map(|(_, agent)| agent.clone()).collect()
    }

    pub(super) fn knows(&self, key: &TaskKey) -> bool {
        !self.agents_of(key).is_empty()
    }

    fn tasks_of(&self, cluster: &Cluster, id: &FrameworkId) -> Vec<(AgentId, Report)> {
        let from = self.agents.range(((id.clone(), TaskId::from("")), AgentId::from(""))..);
        let own = from.take_while(|(key, _)| key.0 == *id);
        own.map(|(key, agent)| (agent.clone(), cluster.agents[agent].tasks[key].clone())).collect()
    }

    /// Sends a newly subscribed scheduler the updates that its predecessor may have missed.
    pub(super) fn catch_up(&self, cx: &mut Context, id: &FrameworkId) {
        for (agent, Report { task, status, pending }) in self.tasks_of(&cx.cluster, id) {
            if let Some(status) = pending.or((status.state == State::Unreachable).then_some(status))
            {
                cx.send_update(Some(&agent), &task.key, status);
            }
        }

        let registry = cx.cluster.registry.clone();
        let gone = gone(cx);
        for (agent, admission) in
            registry.agents.iter().filter(|(_, admission)| admission.standing == Standing::Gone)
        {
            for task in admission.tasks.iter().filter(|task| task.key.0 == *id) {
                if !self.knows(&task.key) {
                    cx.send_update(Some(agent), &task.key, gone.clone());
                }
            }
        }
    }

    pub(super) fn kill(
        &mut self,
        cx: &mut Context,
        key: &TaskKey,
        agent: Option<&AgentId>,
        grace_ms: Option<u64>,
    ) {
        self.ask(cx, key, Query { agent: agent.cloned(), kill: Some(grace_ms) });
    }

    pub(super) fn reconcile(
        &mut self,
        cx: &mut Context,
        id: &FrameworkId,
        tasks: &[(TaskId, Option<AgentId>)],
    ) {
        if tasks.is_empty() {
            self.asked_for_all.insert(id.clone());
        }
        for (task, agent) in tasks {
            self.ask(cx, &(id.clone(), task.clone()), Query { agent: agent.clone(), kill: None });
        }
    }

    pub(super) fn answer_queries(&mut self, cx: &mut Context) {
        for id in take(&mut self.asked_for_all) {
            for (agent, report) in self.tasks_of(&cx.cluster, &id) {
                answer(cx, &agent, &report);
            }
        }
        for (id, open) in take(&mut self.queries) {
            open.into_iter().for_each(|(task, query)| self.ask(cx, &(id.clone(), task), query));
        }
    }

    fn ask(&mut self, cx: &mut Context, key: &TaskKey, Query { agent, kill }: Query) {
        let agents = self.agents_of(key);
        for id in &agents {
            let report = cx.cluster.agents[id].tasks[key].clone();
            if let Some(grace_ms) = kill
                && report.is_live()
            {
                cx.cluster.agents.tasks_mut(id).add_kill(key, grace_ms);
                cx.send_to_agent(id, ToAgent::Kill { task: key.clone(), grace_ms });
            }
            if kill.is_none() || report.status.state == State::Unreachable {
                answer(cx, id, &report);
            }
        }
        if !agents.is_empty() {
            return;
        }

        if agent.as_ref().map_or(cx.cluster.awaited > 0, |id| cx.cluster.awaits(id)) {
            let open = self.queries.entry(key.0.clone()).or_default();
            if open.len() < MAX_QUERIES {
                let query = open.entry(key.1.clone()).or_default();
                *query = Query { agent, kill: kill.or(query.kill) };
            }
            return;
        }

        if let Some(grace_ms) = kill {
            // An agent that has not registered with this master may still report the task.
            let unregistered = cx.cluster.agents.iter().filter(|(id, view)| {
                let is_selected = agent.as_ref().is_none_or(|named| named == *id);
                is_selected && view.session.is_none() && view.tasks.kills().len() < MAX_QUERIES
            });
            for id in unregistered.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
                cx.cluster.agents.tasks_mut(&id).add_kill(key, grace_ms);
            }
        }
        let admission = agent.as_ref().and_then(|id| cx.cluster.registry.agents.get(id));
        let (state, why) = match admission.map(|admission| admission.standing) {
            Some(Standing::Admitted) => (State::Gone, "its agent has no such task"),
            Some(Standing::Unreachable) => (State::Unreachable, "its agent is silent"),
            Some(Standing::Gone) => (State::GoneByOperator, "its agent was declared gone"),
            None => (State::Unknown, "no agent that can be reached has such a task"),
        };
        cx.send_update(agent.as_ref(), key, cx.status(state, "REASON_RECONCILIATION", why));
    }

    pub(super) fn assert_invariants(&self, cluster: &Cluster) {
        let is_stored = self.agents.iter().all(|(key, id)| cluster.report_at(id, key).is_some());
        assert!(is_stored && cluster.tasks().count() == self.agents.len(), "all tasks are indexed");
        assert!(self.queries.values().all(|open| open.len() <= MAX_QUERIES), "queries are bounded");
    }
}

/// Answers with the state of the pending update, so that a scheduler does not see a task's end
/// before its start.
fn answer(cx: &mut Context, agent: &AgentId, report: &Report) {
    let status = report.pending.as_ref().unwrap_or(&report.status).brief();
    let reason = Some("REASON_RECONCILIATION".into());
    let status = Status { source: Source::Master, reason, ..status };
    cx.send_update(Some(agent), &report.task.key, Arc::new(status));
}

/// Passes the acknowledgement of a task's pending update on to its agent.
pub(super) fn acknowledge(cx: &mut Context, id: &AgentId, key: &TaskKey, uuid: u128) {
    let pending = cx.cluster.report_at(id, key).and_then(|report| report.pending.as_ref());
    if pending.is_some_and(|status| status.uuid == Some(uuid)) {
        cx.cluster.agents.tasks_mut(id).acknowledge(key);
        cx.send_to_agent(id, ToAgent::Acknowledge { task: key.clone(), uuid });
    }
}

pub(super) fn repeat_updates(cx: &mut Context) {
    let pending = cx.cluster.tasks().filter(|(_, report)| report.pending.is_some());
    let pending: Vec<_> = pending.map(|(agent, report)| (agent.clone(), report.clone())).collect();
    for (agent, Report { task, pending, .. }) in pending {
        pending.into_iter().for_each(|status| cx.send_update(Some(&agent), &task.key, status));
    }
}

pub(super) fn unreachable(cx: &Context) -> Arc<Status> {
    cx.status(State::Unreachable, "REASON_AGENT_REMOVED", "its agent is silent; it may still run")
}

pub(super) fn gone(cx: &Context) -> Arc<Status> {
    cx.status(
        State::GoneByOperator,
        "REASON_AGENT_REMOVED_BY_OPERATOR",
        "its agent was declared gone",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::Output;
    use crate::samples::report;
    use crate::{Event, Link};

    #[test]
    fn a_kill_waits_for_the_agent_that_may_have_the_task() {
        let mut cx = Context::sample();
        let mut tasks = Tasks::default();
        let running = report("f", "t", State::Running);
        let key = running.task.key.clone();
        cx.cluster.awaited = 1;
        tasks.kill(&mut cx, &key, None, None);
        tasks.answer_queries(&mut cx);
        assert!(cx.links.take_outputs().is_empty());

        cx.cluster.awaited = 0;
        tasks.store(&mut cx, &"a".into(), running);
        tasks.answer_queries(&mut cx);
        let outputs = cx.links.take_outputs();
        assert!(matches!(outputs[..], [(Link(1), Output::Agent(ToAgent::Kill { .. }))]));
        tasks.assert_invariants(&cx.cluster);

        tasks.forget(&mut cx, &"a".into(), &key);
        tasks.kill(&mut cx, &key, None, None);
        let outputs = cx.links.take_outputs();
        let [(_, Output::Event(Event::Update { status, .. }))] = &outputs[..] else { panic!() };
        assert_eq!(status.state, State::Unknown);
    }
}
