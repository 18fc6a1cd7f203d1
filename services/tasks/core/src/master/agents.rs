//! The master's handling of agents: registration, reports, timeouts, and return or removal.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_codec::encode;

use super::{Master, Output, PROPOSAL_BYTES, Peer};
use crate::registry::Change;
use crate::{
    Admission, AgentId, AgentView, BUILT_IN, Event, Link, News, Registration, Report, Resources,
    Rules, Source, Standing, State, Status, TaskKey, ToAgent, ToMaster, check_name,
};

/// Time without a message after which an agent has missed a ping.
const SILENT_MS: u64 = 2 * crate::agent::PING_MS;
const MAX_AGENTS: usize = 20_000;
const MAX_INFO_BYTES: usize = 16 << 10;
/// Number of gone agents that stay in the registry with their tasks.
const MAX_GONE: usize = 100;
/// Number of ended tasks that are kept for display.
const MAX_ENDED: usize = 1_000;

impl<R: Rules> Master<R> {
    /// Loads the agents, and the tasks recorded for them, from the registry into a new master.
    pub(super) fn load_agents(&mut self) {
        let registry = self.cluster.registry.clone();
        let unreachable = self.unreachable();
        let unknown = self.status(
            State::Unknown,
            "REASON_MASTER_DISCONNECTED",
            "its agent has not registered with the new master yet",
        );
        for (id, admission) in
            registry.agents.iter().filter(|(_, entry)| entry.standing != Standing::Gone)
        {
            self.cluster.agents.insert(id.clone(), Arc::default());
            self.cluster.awaited += usize::from(admission.standing == Standing::Admitted);
            self.last_received_ms.insert(id.clone(), self.cluster.now_ms);
            self.changed.insert(id.clone());
            for task in admission.tasks.iter().cloned() {
                self.store_report(id, Report { task, status: unreachable.clone(), pending: None });
            }
        }
        let slots =
            registry.apps.values().flat_map(|app| app.slots.values().chain(app.previous.values()));
        for slot in slots.filter(|slot| slot.end.is_none()) {
            if self
                .cluster
                .agents
                .get(&slot.agent)
                .is_some_and(|agent| !agent.tasks.contains_key(&slot.task.key))
            {
                let (task, status) = (slot.task.clone(), unknown.clone());
                self.store_report(&slot.agent, Report { task, status, pending: None });
            }
        }
    }

    pub(super) fn receive_from_agent(&mut self, link: Link, message: &ToMaster) {
        let id = match (self.peers.get(&link), message) {
            (None, ToMaster::Register(registration)) => return self.register(link, registration),
            (Some(Peer::Agent(id)), _) => id.clone(),
            (None | Some(Peer::Scheduler(_)), _) => return,
        };
        self.last_received_ms.insert(id.clone(), self.cluster.now_ms);
        self.note_holder(&id);
        match message {
            ToMaster::Register(_) => {}
            ToMaster::Ping { trouble } => {
                if self.cluster.agents[&id].trouble != *trouble {
                    self.agent(&id).trouble.clone_from(trouble);
                    self.rescind_at(&id);
                }
                self.send(link, Output::Agent(ToAgent::Pong));
            }
            ToMaster::Report(report) => self.report(&id, report),
            ToMaster::Forgotten(key) => {
                if self.cluster.agents[&id].tasks.get(key).is_some_and(|report| !report.is_live()) {
                    self.forget(&id, key);
                }
            }
            ToMaster::Exited { container, status } => {
                if let Some(exited) = self.agent(&id).containers.remove(container) {
                    let executor = Some((exited.executor.id.clone(), *status));
                    self.send_to_scheduler(
                        &exited.framework,
                        Event::Failure { agent: id, executor },
                    );
                }
            }
            ToMaster::Message { framework, executor, data } if &**framework == BUILT_IN => {
                self.note_rests(&id, executor, data);
            }
            ToMaster::Message { framework, executor, data } => {
                let (executor, data) = (executor.clone(), data.clone());
                self.send_to_scheduler(framework, Event::Message { agent: id, executor, data });
            }
        }
    }

    /// The rejection to send if this agent cannot be admitted.
    fn rejection(&self, Registration { id, cluster, info, .. }: &Registration) -> Option<ToAgent> {
        let refused = |why: String| Some(ToAgent::Refused(why.into()));
        let mut bytes = Vec::new();
        encode(info, &mut bytes);
        if check_name("", id).is_err() || bytes.len() > MAX_INFO_BYTES {
            return refused("the agent's id, resources or attributes are too long".into());
        }
        if cluster.is_some() && *cluster != self.cluster.registry.cluster {
            return refused("its directory belongs to another cluster".into());
        }
        match self.cluster.registry.agents.get(id) {
            // `ToAgent::Gone` would make the agent return under a new id and take tasks again.
            Some(_) if self.cluster.is_retired(id) => {
                refused(format!("it was drained for good; reactivate agent {id} to let it return"))
            }
            Some(admission) if admission.standing == Standing::Gone => Some(ToAgent::Gone),
            // The agent was admitted once but is no longer recorded, so it was declared gone long
            // ago.
            None if cluster.is_some() => Some(ToAgent::Gone),
            _ if self.cluster.nodes.has_left(info) => {
                refused("its node is not a member of the cluster".into())
            }
            Some(admission) if !info.resources.contains(&admission.reserved.reserved_for(None)) => {
                refused(format!(
                    "the agent no longer has the resources that are reserved on it: {}",
                    admission.reserved
                ))
            }
            Some(_) => None,
            None if self.cluster.agents.len() >= MAX_AGENTS => {
                refused(format!("the cluster has {MAX_AGENTS} agents"))
            }
            None => None,
        }
    }

    fn register(&mut self, link: Link, registration: &Registration) {
        let Registration { id, session, info, .. } = registration;
        if let Some(rejection) = self.rejection(registration) {
            self.send(link, Output::Agent(rejection));
            return self.close(link);
        }
        let latest = self.cluster.agents.get(id).and_then(|agent| agent.session);
        let logged = self.cluster.registry.sessions.get(id).copied();
        let is_late = latest.max(logged) >= Some(*session);
        if self.rules.late_registrations_are_ignored()
            && (self.is_held(link, registration) || is_late)
        {
            return self.close(link);
        }
        self.cluster.awaited -= usize::from(self.cluster.awaits(id));
        self.needs_allocation |=
            self.cluster.awaited == 0 && !self.cluster.registry.quotas.is_empty();
        self.cluster.agents.entry(id.clone()).or_default();
        self.disconnect_agent(id);
        let before = self.cluster.registry.agents.get(id).cloned();
        let standing = before.as_ref().map(|admission| admission.standing);
        if before.is_none() {
            self.inherit_deactivation(id, info);
        }
        if standing != Some(Standing::Admitted)
            || before.as_ref().is_some_and(|admission| admission.info != *info)
        {
            let admission = Admission {
                info: info.clone(),
                standing: Standing::Admitted,
                since_ms: self.cluster.now_ms,
                reserved: before
                    .map_or_else(Resources::default, |admission| admission.reserved.clone()),
                tasks: Vec::new(),
            };
            self.record(Change::Agent(id.clone(), Arc::new(admission)));
        }
        if latest.is_none() || standing != Some(Standing::Admitted) {
            self.publish(|| News::AgentAdded(id.clone(), info.clone()));
        }
        self.peers.insert(link, Peer::Agent(id.clone()));
        self.last_received_ms.insert(id.clone(), self.cluster.now_ms);
        let agent = self.agent(id);
        (agent.link, agent.session) = (Some(link), Some(*session));
        agent.trouble.clone_from(&registration.trouble);
        let cluster =
            self.cluster.registry.cluster.expect("a master records the cluster id when it starts");
        self.send(link, Output::Agent(ToAgent::Registered { cluster }));
        self.start_resting(id);
        self.take_over(registration, standing == Some(Standing::Unreachable));
    }

    /// Adopts the tasks and executors that an agent reports, and sends it what it has missed.
    fn take_over(
        &mut self,
        Registration { id, tasks, containers, .. }: &Registration,
        is_back: bool,
    ) {
        if !self.cluster.agents[id].tasks.is_empty() {
            let there: BTreeSet<_> = tasks.iter().map(|report| &report.task.key).collect();
            let known = self.cluster.agents[id].tasks.keys();
            let missing: Vec<_> = known.filter(|key| !there.contains(key)).cloned().collect();
            let why = "it never reached its agent";
            let dropped = self.status(State::Dropped, "REASON_AGENT_DISCONNECTED", why);
            let gone =
                self.status(State::Gone, "REASON_AGENT_REREGISTERED", "its agent has no such task");
            for key in &missing {
                // A task known from a delayed registration may have run and ended under an earlier
                // master. The end of an app's task would be in the registry.
                let status = &self.cluster.agents[id].tasks[key].status;
                let never_ran = &*key.0 == BUILT_IN
                    || status.state == State::Staging && status.source == Source::Master;
                self.abandon_task(id, key, if never_ran { &dropped } else { &gone });
            }
        }
        let running =
            containers.iter().map(|container| (container.id, container.clone())).collect();
        for (container, old) in core::mem::replace(&mut self.agent(id).containers, running) {
            if !self.cluster.agents[id].containers.contains_key(&container) {
                let executor = Some((old.executor.id.clone(), -1));
                self.send_to_scheduler(
                    &old.framework,
                    Event::Failure { agent: id.clone(), executor },
                );
            }
        }
        let is_counted = self.rules.returning_tasks_are_counted();
        for report in tasks.iter().filter(|_| is_counted) {
            self.report(id, report);
            if is_back && report.is_live() {
                let why = "its agent is back";
                let status = report.status.brief().because("REASON_AGENT_REREGISTERED", why);
                self.update(Some(id), &report.task.key, Arc::new(status));
            }
        }
        let AgentView { kills, tasks: known, .. } = self.agent(id);
        kills.retain(|key, _| known.contains_key(key));
        for (task, grace_ms) in kills.clone() {
            self.send_to_agent(id, ToAgent::Kill { task, grace_ms });
        }
        let owners = tasks
            .iter()
            .map(|report| &report.task.key.0)
            .chain(containers.iter().map(|container| &container.framework));
        for owner in owners.collect::<BTreeSet<_>>() {
            if &**owner != BUILT_IN && !self.cluster.frameworks.contains_key(owner) {
                self.send_to_agent(id, ToAgent::Teardown(owner.clone()));
            }
        }
    }

    fn report(&mut self, id: &AgentId, report: &Report) {
        let key = &report.task.key;
        let before = self.store_report(id, report.clone());
        if &*key.0 == BUILT_IN {
            self.handle_app_status(id, key, &report.status);
        }
        let Some(pending) = &report.pending else { return };
        if !self.cluster.frameworks.contains_key(&key.0) {
            // No scheduler will ever acknowledge this update.
            self.acknowledge(id, key, pending.uuid.unwrap_or_default());
        } else if before.is_none_or(|before| before.pending != report.pending) {
            self.update(Some(id), key, pending.clone());
        }
    }

    pub(super) fn acknowledge(&mut self, id: &AgentId, key: &TaskKey, uuid: u128) {
        let is_pending = |report: &Report| {
            report.pending.as_ref().is_some_and(|status| status.uuid == Some(uuid))
        };
        if self
            .cluster
            .agents
            .get(id)
            .and_then(|agent| agent.tasks.get(key))
            .is_some_and(is_pending)
        {
            self.agent(id).tasks.entry(key.clone()).and_modify(|report| report.pending = None);
            self.send_to_agent(id, ToAgent::Acknowledge { task: key.clone(), uuid });
        }
    }

    /// Stores the report of a task and returns the previous one.
    pub(super) fn store_report(&mut self, id: &AgentId, report: Report) -> Option<Report> {
        let key = report.task.key.clone();
        match self.cluster.agents[id].tasks.get(&key) {
            None => {
                self.task_agents.insert((key.clone(), id.clone()));
                self.publish(|| News::TaskAdded(id.clone(), report.clone()));
            }
            Some(before) if before.status != report.status => {
                self.publish(|| News::TaskUpdated(id.clone(), report.clone()));
            }
            Some(_) => {}
        }
        let now_ms = self.cluster.now_ms;
        let agent = self.agent(id);
        if &*key.0 == BUILT_IN && report.is_healthy() {
            agent.healthy_since_ms.entry(key.clone()).or_insert(now_ms);
        } else {
            agent.healthy_since_ms.remove(&key);
        }
        agent.tasks.insert(key, report)
    }

    fn forget(&mut self, id: &AgentId, key: &TaskKey) {
        self.agent(id).kills.remove(key);
        self.agent(id).stopping.remove(key);
        let Some(report) = self.agent(id).tasks.remove(key) else { return };
        self.task_agents.remove(&(key.clone(), id.clone()));
        let ended = Arc::make_mut(&mut self.cluster.ended);
        ended.truncate(MAX_ENDED - 1);
        ended.push_front((id.clone(), Report { pending: None, ..report }));
    }

    /// Sets the status of a live task on behalf of its agent.
    fn declare(&mut self, id: &AgentId, key: &TaskKey, status: &Arc<Status>) {
        let report = &self.cluster.agents[id].tasks[key];
        if report.is_live() {
            self.store_report(
                id,
                Report { task: report.task.clone(), status: status.clone(), pending: None },
            );
            self.update(Some(id), key, status.clone());
        }
    }

    fn abandon_task(&mut self, id: &AgentId, key: &TaskKey, status: &Arc<Status>) {
        self.declare(id, key, status);
        if &*key.0 == BUILT_IN {
            self.handle_app_status(id, key, status);
        }
        self.forget(id, key);
    }

    /// Closes an agent's link. Its tasks are unchanged, because most agents reconnect within a
    /// second.
    pub(super) fn disconnect_agent(&mut self, id: &AgentId) {
        self.contests.remove(id);
        if let Some(link) = self.agent(id).link.take() {
            self.close(link);
        }
        self.rescind_at(id);
    }

    pub(super) fn watch_agents(&mut self) {
        let (now_ms, policy) = (self.cluster.now_ms, self.cluster.policy);

        // Both maps have the same keys. A lookup for each agent would be most of an idle master's work.
        assert_eq!(self.last_received_ms.len(), self.cluster.agents.len(), "each agent has a time");
        for (at_ms, agent) in self.last_received_ms.values().zip(self.cluster.agents.values_mut()) {
            let is_silent = now_ms >= at_ms + SILENT_MS;
            if agent.is_silent != is_silent {
                Arc::make_mut(agent).is_silent = is_silent;
            }
        }

        // The silence of a restarting agent counts from the end of the restart.
        let silent = self.last_received_ms.iter().filter(|(id, at)| {
            now_ms >= **at + policy.unreachable_ms || self.cluster.is_restarting(id)
        });
        for id in silent.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let admission = self.cluster.admission(&id);
            if self.cluster.is_restarting(&id) {
                self.last_received_ms.insert(id, now_ms);
            } else if admission.standing == Standing::Admitted {
                self.mark(&id, Standing::Unreachable);
            } else if now_ms >= admission.since_ms.saturating_add(policy.gone_ms)
                && !self.cluster.is_drained(&id)
            {
                self.mark(&id, Standing::Gone);
            }
        }
    }

    fn unreachable(&self) -> Arc<Status> {
        self.status(
            State::Unreachable,
            "REASON_AGENT_REMOVED",
            "its agent is silent; it may still run",
        )
    }

    pub(super) fn gone(&self) -> Arc<Status> {
        self.status(
            State::GoneByOperator,
            "REASON_AGENT_REMOVED_BY_OPERATOR",
            "its agent was declared gone",
        )
    }

    /// Marks an agent as unreachable or gone.
    pub(super) fn mark(&mut self, id: &AgentId, standing: Standing) {
        self.cluster.awaited -= usize::from(self.cluster.awaits(id));
        self.needs_allocation = true;
        self.disconnect_agent(id);
        let (before, agent) = (self.cluster.admission(id).clone(), self.cluster.agents[id].clone());
        let mut bytes = Vec::new();
        // A disconnected scheduler must also learn of tasks whose end it has not received.
        let is_away = |report: &Report| {
            self.cluster
                .frameworks
                .get(&report.task.key.0)
                .is_some_and(|report| report.link.is_none())
        };
        let is_open =
            |report: &&Report| report.is_live() || standing == Standing::Gone && is_away(report);
        let open = agent.tasks.values().filter(is_open).map(|report| report.task.clone());
        let tasks = open.take_while(|task| {
            encode(task, &mut bytes);
            bytes.len() < PROPOSAL_BYTES
        });
        let (since_ms, tasks) = (self.cluster.now_ms, tasks.collect());
        let admission = Arc::new(Admission { standing, since_ms, tasks, ..(*before).clone() });
        if standing == Standing::Gone {
            for (key, ended) in agent.tasks.iter().filter(|(_, report)| !report.is_live()) {
                self.update(Some(id), key, Arc::new(ended.status.brief()));
            }
            let gone = self.gone();
            agent.tasks.keys().for_each(|key| self.abandon_task(id, key, &gone));
            self.agent(id).containers.clear();
            self.count(id);
            self.cluster.agents.remove(id);
            self.last_received_ms.remove(id);
            self.changed.remove(id);
            self.make_room_for_gone();
        } else {
            let unreachable = self.unreachable();
            agent.tasks.keys().for_each(|key| self.declare(id, key, &unreachable));
        }
        // Last, so that no master finds an app's task on an agent that is gone, however the changes are cut.
        self.record(Change::Agent(id.clone(), admission));
        if before.standing == Standing::Admitted {
            self.publish(|| News::AgentRemoved(id.clone()));
            for framework in self.cluster.frameworks.keys().cloned().collect::<Vec<_>>() {
                self.send_to_scheduler(
                    &framework,
                    Event::Failure { agent: id.clone(), executor: None },
                );
            }
        }
    }

    fn make_room_for_gone(&mut self) {
        let gone = self
            .cluster
            .registry
            .agents
            .iter()
            .filter(|(_, admission)| admission.standing == Standing::Gone);
        let gone: Vec<_> = gone.map(|(id, admission)| (admission.since_ms, id)).collect();
        if let Some((_, oldest)) = gone.iter().min().filter(|_| gone.len() >= MAX_GONE) {
            self.record(Change::ForgetAgent((*oldest).clone()));
        }
    }
}
