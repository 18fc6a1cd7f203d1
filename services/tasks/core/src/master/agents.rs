//! The master's handling of agents: registration, reports, timeouts, and return or removal.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::replace;

use super::links::Peer;
use super::liveness::Takeover;
use super::{Master, Output, admission, maintenance, tasks};
use crate::agent::{AFTER_ANOTHER, START_RESTING};
use crate::registry::Change;
use crate::{
    Admission, AgentId, BUILT_IN, Event, Link, News, Registration, Report, Resources, Rules,
    Source, Standing, State, Status, TaskKey, ToAgent, ToMaster,
};

impl Master {
    pub(super) fn receive_from_agent(&mut self, link: Link, message: &ToMaster) {
        let id = match (self.cx.links.peers().get(&link), message) {
            (None, ToMaster::Register(registration)) => return self.register(link, registration),
            (Some(Peer::Agent(id)), _) => id.clone(),
            (None | Some(Peer::Scheduler(_)), _) => return,
        };
        self.liveness.receive(&id, self.cx.cluster.now_ms);
        match message {
            ToMaster::Register(_) => {}
            ToMaster::Ping { trouble } => {
                if self.cx.cluster.agents.set_trouble(&id, trouble.as_ref()) {
                    self.cx.rescind_at(&id);
                }
                self.cx.links.send(link, Output::Agent(ToAgent::Pong));
            }
            ToMaster::Report(report) => self.report(&id, report),
            ToMaster::Forgotten(key) => {
                if self.cx.cluster.report_at(&id, key).is_some_and(|report| !report.is_live()) {
                    self.tasks.forget(&mut self.cx, &id, key);
                }
            }
            ToMaster::Exited { container, status } => {
                if let Some(exited) = self.cx.cluster.agents.containers_mut(&id).remove(container) {
                    let executor = Some((exited.executor.id.clone(), *status));
                    self.cx.send_to_scheduler(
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
                self.cx.send_to_scheduler(framework, Event::Message { agent: id, executor, data });
            }
        }
    }

    /// Handles an agent's list of the ports that rest for `app`.
    fn note_rests(&mut self, id: &AgentId, app: &str, words: &str) {
        let cluster = &mut self.cx.cluster;
        cluster.agents.rests_mut(id).add(app, words, cluster.now_ms);

        // The list follows the registration, and an offer may have been made between them.
        let agent = &cluster.agents[id];
        let mut offered = agent.offers.values().map(|offer| &offer.resources);
        if offered.any(|resources| resources.ports().any(|port| agent.resting.contains(port))) {
            self.cx.rescind_at(id);
        }
    }

    fn register(&mut self, link: Link, registration: &Registration) {
        let Registration { id, session, info, .. } = registration;
        if let Some(rejection) = admission::rejection(self.cluster(), registration) {
            self.cx.links.send(link, Output::Agent(rejection));
            return self.cx.links.close(link);
        }
        let latest = self.cluster().agents.get(id).and_then(|agent| agent.session);
        let logged = self.cluster().registry.sessions.get(id).copied();
        let is_late = latest.max(logged) >= Some(*session);
        if self.cx.rules().late_registrations_are_ignored()
            && (self.is_held(link, registration) || is_late)
        {
            return self.cx.links.close(link);
        }

        let cluster = &mut self.cx.cluster;
        cluster.stop_awaiting(id);
        // Roles with a quota get nothing until the last awaited agent has reported its tasks.
        self.cx.needs_allocation |= cluster.awaited == 0 && !cluster.registry.quotas.is_empty();
        cluster.agents.add(id);
        self.disconnect_agent(id);

        let cx = &mut self.cx;
        let before = cx.cluster.registry.agents.get(id).cloned();
        let standing = before.as_ref().map(|admission| admission.standing);
        if before.is_none() {
            maintenance::inherit_deactivation(cx, id, info);
        }
        if standing != Some(Standing::Admitted)
            || before.as_ref().is_some_and(|admission| admission.info != *info)
        {
            let admission = Admission {
                info: info.clone(),
                standing: Standing::Admitted,
                since_ms: cx.cluster.now_ms,
                reserved: before
                    .map_or_else(Resources::default, |admission| admission.reserved.clone()),
                tasks: Vec::new(),
            };
            cx.record(Change::Agent(id.clone(), Arc::new(admission)));
        }
        if latest.is_none() || standing != Some(Standing::Admitted) {
            cx.links.publish(|| News::AgentAdded(id.clone(), info.clone()));
        }

        cx.links.open(link, Peer::Agent(id.clone()));
        self.liveness.receive(id, cx.cluster.now_ms);
        cx.cluster.agents.connect(id, link, *session);
        cx.cluster.agents.set_trouble(id, registration.trouble.as_ref());
        let cluster =
            cx.cluster.registry.cluster.expect("a master records the cluster id when it starts");
        cx.links.send(link, Output::Agent(ToAgent::Registered { cluster }));
        // The agent's freed ports rest from now on.
        let data = if admission::has_predecessor(&cx.cluster, id) { AFTER_ANOTHER } else { "" };
        cx.send_to_agent(id, ToAgent::Message { container: START_RESTING, data: data.into() });
        self.take_over(registration, standing == Some(Standing::Unreachable));
    }

    /// Whether another process may hold the id of a registration. A proven duplicate gets a refusal.
    fn is_held(&mut self, link: Link, Registration { id, info, .. }: &Registration) -> bool {
        let cluster = &mut self.cx.cluster;
        let Some(agent) = cluster.agents.get(id) else { return false };
        let host = cluster.admission(id).info.hostname.clone();
        // A copy on another machine must not win the race for a new master.
        let is_expected_elsewhere = cluster.awaits(id) && host != info.hostname;
        if agent.link.is_none() && !is_expected_elsewhere {
            return false;
        }

        let takeover = self.liveness.contest(id, cluster.now_ms);
        if takeover == Takeover::Duplicate {
            cluster.agents.note_duplicate(id, cluster.now_ms);
            let why = format!("another process runs as agent {id} at {host}");
            self.cx.links.send(link, Output::Agent(ToAgent::Duplicate(why.into())));
        }
        takeover != Takeover::Allowed
    }

    /// Adopts the tasks and executors that an agent reports, and sends it what it has missed.
    fn take_over(
        &mut self,
        Registration { id, tasks, containers, .. }: &Registration,
        is_back: bool,
    ) {
        if !self.cx.cluster.agents[id].tasks.is_empty() {
            let there: BTreeSet<_> = tasks.iter().map(|report| &report.task.key).collect();
            let known = self.cx.cluster.agents[id].tasks.keys();
            let missing: Vec<_> = known.filter(|key| !there.contains(key)).cloned().collect();
            let why = "it never reached its agent";
            let dropped = self.cx.status(State::Dropped, "REASON_AGENT_DISCONNECTED", why);
            let gone = self.cx.status(
                State::Gone,
                "REASON_AGENT_REREGISTERED",
                "its agent has no such task",
            );
            for key in &missing {
                // A task known from a delayed registration may have run and ended under an earlier
                // master. The end of an app's task would be in the registry.
                let status = &self.cx.cluster.agents[id].tasks[key].status;
                let never_ran = &*key.0 == BUILT_IN
                    || status.state == State::Staging && status.source == Source::Master;
                self.abandon_task(id, key, if never_ran { &dropped } else { &gone });
            }
        }

        let running =
            containers.iter().map(|container| (container.id, container.clone())).collect();
        for (container, old) in replace(self.cx.cluster.agents.containers_mut(id), running) {
            if !self.cx.cluster.agents[id].containers.contains_key(&container) {
                let executor = Some((old.executor.id.clone(), -1));
                self.cx.send_to_scheduler(
                    &old.framework,
                    Event::Failure { agent: id.clone(), executor },
                );
            }
        }

        let counted = if self.cx.rules().returning_tasks_are_counted() { &tasks[..] } else { &[] };
        for report in counted {
            self.report(id, report);
            if is_back && report.is_live() {
                let why = "its agent is back";
                let status = report.status.brief().because("REASON_AGENT_REREGISTERED", why);
                self.cx.send_update(Some(id), &report.task.key, Arc::new(status));
            }
        }

        let known = self.cx.cluster.agents.tasks_mut(id);
        known.drop_kills_of_unknown_tasks();
        for (task, grace_ms) in known.kills().clone() {
            self.cx.send_to_agent(id, ToAgent::Kill { task, grace_ms });
        }
        let owners = tasks
            .iter()
            .map(|report| &report.task.key.0)
            .chain(containers.iter().map(|container| &container.framework));
        for owner in owners.collect::<BTreeSet<_>>() {
            if &**owner != BUILT_IN && !self.cx.cluster.frameworks.contains_key(owner) {
                self.cx.send_to_agent(id, ToAgent::Teardown(owner.clone()));
            }
        }
    }

    fn report(&mut self, id: &AgentId, report: &Report) {
        let key = &report.task.key;
        let before = self.tasks.store(&mut self.cx, id, report.clone());
        if &*key.0 == BUILT_IN {
            self.apps().handle_status(id, key, &report.status);
        }
        let Some(pending) = &report.pending else { return };
        if !self.cx.cluster.frameworks.contains_key(&key.0) {
            // No scheduler will ever acknowledge this update.
            tasks::acknowledge(&mut self.cx, id, key, pending.uuid.unwrap_or_default());
        } else if before.is_none_or(|before| before.pending != report.pending) {
            self.cx.send_update(Some(id), key, pending.clone());
        }
    }

    fn abandon_task(&mut self, id: &AgentId, key: &TaskKey, status: &Arc<Status>) {
        self.tasks.declare(&mut self.cx, id, key, status);
        if &*key.0 == BUILT_IN {
            self.apps().handle_status(id, key, status);
        }
        self.tasks.forget(&mut self.cx, id, key);
    }

    /// Closes an agent's link. Its tasks are unchanged, because most agents reconnect within a
    /// second.
    pub(super) fn disconnect_agent(&mut self, id: &AgentId) {
        self.liveness.disconnect(id);
        if let Some(link) = self.cx.cluster.agents.disconnect(id) {
            self.cx.links.close(link);
        }
        self.cx.rescind_at(id);
    }

    pub(super) fn watch_agents(&mut self) {
        let now_ms = self.cluster().now_ms;
        let policy = self.cluster().policy;
        self.cx.cluster.agents.set_silences(self.liveness.silences(now_ms));

        let silent = self.liveness.last_received_ms().iter().filter(|(id, at_ms)| {
            now_ms >= **at_ms + policy.unreachable_ms || self.cluster().is_restarting(id)
        });
        for id in silent.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let admission = self.cluster().admission(&id);
            if self.cluster().is_restarting(&id) {
                // The silence of a restarting agent counts from the end of the restart.
                self.liveness.restart_silence(&id, now_ms);
            } else if admission.standing == Standing::Admitted {
                self.mark(&id, Standing::Unreachable);
            } else if now_ms >= admission.since_ms.saturating_add(policy.gone_ms)
                && !self.cluster().is_drained(&id)
            {
                self.mark(&id, Standing::Gone);
            }
        }
    }

    /// Marks an agent as unreachable or gone.
    pub(super) fn mark(&mut self, id: &AgentId, standing: Standing) {
        self.cx.cluster.stop_awaiting(id);
        self.cx.needs_allocation = true;
        self.disconnect_agent(id);

        let was_admitted = self.cluster().admission(id).standing == Standing::Admitted;
        let admission = admission::after_leaving(self.cluster(), id, standing);
        if standing == Standing::Gone {
            self.remove_agent(id);
        } else {
            let unreachable = tasks::unreachable(&self.cx);
            for key in self.cluster().agents[id].clone().tasks.keys() {
                self.tasks.declare(&mut self.cx, id, key, &unreachable);
            }
        }
        // Last, so that no master finds an app's task on an agent that is gone, however the changes are cut.
        self.cx.record(Change::Agent(id.clone(), admission));

        if was_admitted {
            self.cx.links.publish(|| News::AgentRemoved(id.clone()));
            for framework in self.cluster().frameworks.keys().cloned().collect::<Vec<_>>() {
                let failure = Event::Failure { agent: id.clone(), executor: None };
                self.cx.send_to_scheduler(&framework, failure);
            }
        }
    }

    fn remove_agent(&mut self, id: &AgentId) {
        let agent = self.cluster().agents[id].clone();
        for (key, ended) in agent.tasks.iter().filter(|(_, report)| !report.is_live()) {
            self.cx.send_update(Some(id), key, Arc::new(ended.status.brief()));
        }
        let gone = tasks::gone(&self.cx);
        agent.tasks.keys().for_each(|key| self.abandon_task(id, key, &gone));

        // Counting the empty agent takes its resources out of the cluster's sums.
        let cluster = &mut self.cx.cluster;
        cluster.agents.containers_mut(id).clear();
        cluster.count(id);
        cluster.agents.remove(id);
        self.liveness.remove(id);
        if let Some(oldest) = admission::gone_to_forget(&cluster.registry) {
            self.cx.record(Change::ForgetAgent(oldest));
        }
    }
}
