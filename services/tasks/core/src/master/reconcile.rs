//! Task status for schedulers: updates, reconciliation, and catching up after a subscription.
//!
//! A new master cannot report a task as unknown while it awaits an agent that might have it. It
//! keeps such queries, and kills, until it can answer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use super::Master;
use crate::{
    AgentId, Event, FrameworkId, Report, Rules, Source, Standing, State, Status, TaskId, TaskKey,
    ToAgent,
};

/// Maximum open queries per framework. Further ones get no answer, as in Mesos, and the scheduler
/// repeats them.
const MAX_QUERIES: usize = 10_000;

#[derive(Default)]
pub(super) struct Queries {
    /// Frameworks that asked about all their tasks. However often they do, they are answered once in a tick.
    all: BTreeSet<FrameworkId>,
    open: BTreeMap<FrameworkId, BTreeMap<TaskId, Query>>,
}

#[derive(Default)]
struct Query {
    agent: Option<AgentId>,
    /// Set if the task must be killed, with the optional grace period.
    kill: Option<Option<u64>>,
}

impl<R: Rules> Master<R> {
    /// Sends a status, translated into the states that the framework supports.
    pub(super) fn update(
        &mut self,
        agent: Option<&AgentId>,
        key: &TaskKey,
        mut status: Arc<Status>,
    ) {
        let Some(info) = self.cluster.registry.frameworks.get(&key.0) else { return };
        if status.state > State::Lost && !info.is_partition_aware {
            Arc::make_mut(&mut status).state = State::Lost;
        }
        let report = agent.and_then(|agent| self.cluster.agents.get(agent)?.tasks.get(key));
        let executor = report.and_then(|report| report.task.executor.clone());
        let (task, agent) = (key.1.clone(), agent.cloned());
        self.send_to_scheduler(&key.0, Event::Update { task, agent, executor, status });
    }

    fn agents_of(&self, key: &TaskKey) -> Vec<AgentId> {
        let from = self.task_agents.range((key.clone(), AgentId::from(""))..);
        from.take_while(|(task, _)| task == key).map(|(_, agent)| agent.clone()).collect()
    }

    pub(super) fn knows(&self, key: &TaskKey) -> bool {
        !self.agents_of(key).is_empty()
    }

    fn tasks_of(&self, id: &FrameworkId) -> Vec<(AgentId, Report)> {
        let from = self.task_agents.range(((id.clone(), TaskId::from("")), AgentId::from(""))..);
        let own = from.take_while(|(key, _)| key.0 == *id);
        own.map(|(key, agent)| (agent.clone(), self.cluster.agents[agent].tasks[key].clone()))
            .collect()
    }

    /// Sends a newly subscribed scheduler the updates that its predecessor may have missed.
    pub(super) fn catch_up(&mut self, id: &FrameworkId) {
        for (agent, Report { task, status, pending }) in self.tasks_of(id) {
            if let Some(status) = pending.or((status.state == State::Unreachable).then_some(status))
            {
                self.update(Some(&agent), &task.key, status);
            }
        }
        let (registry, gone) = (self.cluster.registry.clone(), self.gone());
        for (agent, admission) in
            registry.agents.iter().filter(|(_, admission)| admission.standing == Standing::Gone)
        {
            for task in admission.tasks.iter().filter(|task| task.key.0 == *id) {
                if !self.knows(&task.key) {
                    self.update(Some(agent), &task.key, gone.clone());
                }
            }
        }
    }

    pub(super) fn repeat_updates(&mut self) {
        let pending = self.cluster.tasks().filter(|(_, report)| report.pending.is_some());
        let pending: Vec<_> =
            pending.map(|(agent, report)| (agent.clone(), report.clone())).collect();
        for (agent, Report { task, pending, .. }) in pending {
            pending.into_iter().for_each(|status| self.update(Some(&agent), &task.key, status));
        }
    }

    pub(super) fn kill(&mut self, key: &TaskKey, agent: Option<&AgentId>, grace_ms: Option<u64>) {
        self.ask(key, Query { agent: agent.cloned(), kill: Some(grace_ms) });
    }

    pub(super) fn reconcile(&mut self, id: &FrameworkId, tasks: &[(TaskId, Option<AgentId>)]) {
        if tasks.is_empty() {
            self.queries.all.insert(id.clone());
        }
        for (task, agent) in tasks {
            self.ask(&(id.clone(), task.clone()), Query { agent: agent.clone(), kill: None });
        }
    }

    pub(super) fn answer_queries(&mut self) {
        for id in take(&mut self.queries.all) {
            self.tasks_of(&id).iter().for_each(|(agent, report)| self.answer(agent, report));
        }
        for (id, open) in take(&mut self.queries.open) {
            open.into_iter().for_each(|(task, query)| self.ask(&(id.clone(), task), query));
        }
    }

    fn ask(&mut self, key: &TaskKey, Query { agent, kill }: Query) {
        let agents = self.agents_of(key);
        for id in &agents {
            let report = self.cluster.agents[id].tasks[key].clone();
            if let Some(grace_ms) = kill.filter(|_| report.is_live()) {
                self.agent(id).kills.insert(key.clone(), grace_ms);
                self.send_to_agent(id, ToAgent::Kill { task: key.clone(), grace_ms });
            }
            if kill.is_none() || report.status.state == State::Unreachable {
                self.answer(id, &report);
            }
        }
        if !agents.is_empty() {
            return;
        }
        if agent.as_ref().map_or(self.cluster.awaited > 0, |id| self.cluster.awaits(id)) {
            let open = self.queries.open.entry(key.0.clone()).or_default();
            if open.len() < MAX_QUERIES {
                let query = open.entry(key.1.clone()).or_default();
                *query = Query { agent, kill: kill.or(query.kill) };
            }
            return;
        }
        if let Some(grace_ms) = kill {
            // An agent that has not registered with this master may still report the task.
            let unregistered = self.cluster.agents.iter().filter(|(id, view)| {
                let is_selected = agent.as_ref().is_none_or(|named| named == *id);
                is_selected && view.session.is_none() && view.kills.len() < MAX_QUERIES
            });
            for id in unregistered.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
                self.agent(&id).kills.insert(key.clone(), grace_ms);
            }
        }
        let admission = agent.as_ref().and_then(|id| self.cluster.registry.agents.get(id));
        let (state, why) = match admission.map(|admission| admission.standing) {
            Some(Standing::Admitted) => (State::Gone, "its agent has no such task"),
            Some(Standing::Unreachable) => (State::Unreachable, "its agent is silent"),
            Some(Standing::Gone) => (State::GoneByOperator, "its agent was declared gone"),
            None => (State::Unknown, "no agent that can be reached has such a task"),
        };
        self.update(agent.as_ref(), key, self.status(state, "REASON_RECONCILIATION", why));
    }

    /// Answers with the state of the pending update, so that a scheduler does not see a task's end
    /// before its start.
    fn answer(&mut self, agent: &AgentId, report: &Report) {
        let status = report.pending.as_ref().unwrap_or(&report.status).brief();
        let reason = Some("REASON_RECONCILIATION".into());
        let status = Status { source: Source::Master, reason, ..status };
        self.update(Some(agent), &report.task.key, Arc::new(status));
    }
}
