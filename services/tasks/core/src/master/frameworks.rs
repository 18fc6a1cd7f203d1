//! The master's handling of frameworks: subscriptions, calls, scheduler failover and removal.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use super::{Master, Output, Peer};
use crate::registry::Change;
use crate::{
    AgentId, BUILT_IN, Call, ContainerId, Event, ExecutorId, FrameworkId, FrameworkInfo, Link,
    News, Refusal, Role, Rules, Subscription, ToAgent,
};

const MAX_FRAMEWORKS: usize = 1_000;
const MAX_STANDBYS: usize = 8;

impl<R: Rules> Master<R> {
    pub(super) fn subscribe(&mut self, link: Link, subscription: &Subscription) {
        let id = subscription.id.clone();
        let id = id.unwrap_or_else(|| format!("{:016x}", self.random.bits()).into());
        if &*id == BUILT_IN {
            return self.dismiss(link, "This id is that of the built-in scheduler");
        }
        if self.cluster.registry.removed.contains(&id) {
            return self.dismiss(link, "Framework has been removed");
        }
        match self.cluster.frameworks.get(&id) {
            None if self.cluster.frameworks.len() >= MAX_FRAMEWORKS => {
                self.dismiss(link, "The cluster has too many frameworks");
            }
            Some(known) if subscription.is_standby && known.standbys.len() >= MAX_STANDBYS => {
                self.dismiss(link, "The framework has too many standbys");
            }
            Some(known) if subscription.is_standby && known.link.is_some() => {
                self.framework(&id).standbys.push_back((link, subscription.clone()));
                self.peers.insert(link, Peer::Scheduler(id));
            }
            Some(_) | None => self.activate(&id, link, subscription),
        }
    }

    fn dismiss(&mut self, link: Link, why: &str) {
        self.send(link, Output::Event(Event::Error(why.into())));
        self.close(link);
    }

    fn activate(&mut self, id: &FrameworkId, link: Link, subscription: &Subscription) {
        self.cluster.frameworks.entry(id.clone()).or_default();
        if let Some(old) = self.framework(id).link.take() {
            self.dismiss(old, "Framework failed over");
        }
        self.describe(id, &subscription.info, &subscription.suppressed);
        self.renew_inverse_offers(id);
        let now_ms = self.cluster.now_ms;
        let framework = self.framework(id);
        framework.subscribed_ms.get_or_insert(now_ms);
        (framework.link, framework.is_unresponsive) = (Some(link), false);
        self.peers.insert(link, Peer::Scheduler(id.clone()));
        self.send(link, Output::Event(Event::Subscribed(id.clone())));
        self.catch_up(id);
    }

    /// Stores a framework's description, and resets its offers and filters.
    fn describe(&mut self, id: &FrameworkId, info: &Arc<FrameworkInfo>, suppressed: &[Role]) {
        let registry = &self.cluster.registry;
        let before = registry.frameworks.get(id).cloned();
        if before.as_ref() != Some(info) || registry.deadlines_ms.contains_key(id) {
            self.record(Change::Framework(id.clone(), info.clone()));
        }
        self.publish(|| match before {
            None => News::FrameworkAdded(id.clone(), info.clone()),
            Some(_) => {
                News::FrameworkUpdated { id: id.clone(), info: info.clone(), is_connected: true }
            }
        });
        self.rescind_of(id);
        let framework = self.framework(id);
        framework.filters.clear();
        framework.suppressed = suppressed.iter().cloned().collect();
        self.needs_allocation = true;
    }

    pub(super) fn lose_scheduler(&mut self, id: &FrameworkId, link: Link) {
        let framework = self.framework(id);
        framework.standbys.retain(|(standby, _)| *standby != link);
        if framework.link.take_if(|current| *current == link).is_none() {
            return;
        }
        if let Some((next, subscription)) = framework.standbys.pop_front() {
            return self.activate(id, next, &subscription);
        }
        self.rescind_of(id);
        let info = self.cluster.info(id).clone();
        self.record(Change::Deadline(
            id.clone(),
            self.cluster.now_ms.saturating_add(info.failover_ms),
        ));
        self.publish(|| News::FrameworkUpdated {
            id: id.clone(),
            info: info.clone(),
            is_connected: false,
        });
    }

    pub(super) fn watch_frameworks(&mut self) {
        let (now_ms, since_ms) = (self.cluster.now_ms, self.cluster.since_ms);
        // Schedulers need time to find a new master, whatever their deadlines say.
        if now_ms < since_ms + 2 * self.cluster.policy.unreachable_ms {
            return;
        }
        let alone = self.cluster.frameworks.iter().filter(|(_, view)| view.link.is_none());
        for id in alone.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            match self.cluster.registry.deadlines_ms.get(&id) {
                Some(deadline_ms) if now_ms >= *deadline_ms => self.remove_framework(&id),
                Some(_) => {}
                None => {
                    let deadline_ms = since_ms.saturating_add(self.cluster.info(&id).failover_ms);
                    self.record(Change::Deadline(id, deadline_ms));
                }
            }
        }
    }

    /// Removes a framework. Disconnected agents are notified when they register.
    pub(super) fn remove_framework(&mut self, id: &FrameworkId) {
        if let Some(link) = self.framework(id).link.take() {
            self.dismiss(link, "Framework has been removed");
        }
        for (standby, _) in take(&mut self.framework(id).standbys) {
            self.dismiss(standby, "Framework has been removed");
        }
        self.rescind_of(id);
        let info = self.cluster.info(id).clone();
        self.cluster.frameworks.remove(id);
        self.record(Change::RemoveFramework(id.clone()));
        self.publish(|| News::FrameworkRemoved(id.clone(), info.clone()));
        for (agent, view) in self.cluster.agents.clone() {
            if view.uses().any(|(_, owner, _)| owner == id) {
                self.send_to_agent(&agent, ToAgent::Teardown(id.clone()));
            }
            for (key, report) in view.tasks.iter().filter(|(key, _)| key.0 == *id) {
                if let Some(uuid) = report.pending.as_ref().and_then(|status| status.uuid) {
                    self.acknowledge(&agent, key, uuid);
                }
            }
        }
    }

    pub(super) fn call(
        &mut self,
        stream: Link,
        id: &FrameworkId,
        call: &Call,
    ) -> Result<(), Refusal> {
        let framework = self.cluster.frameworks.get(id);
        let framework =
            framework.ok_or_else(|| Refusal::Invalid(format!("there is no framework {id}")))?;
        if framework.link.ok_or(Refusal::NotSubscribed)? != stream
            && self.rules.old_streams_are_fenced()
        {
            return Err(Refusal::Invalid(
                "the stream id is not that of the framework's scheduler".into(),
            ));
        }
        let info = self.cluster.info(id).clone();
        let is_among = |roles: &[Role], role: &Role| roles.is_empty() || roles.contains(role);
        match call {
            Call::Accept { offers, operations, refuse_ms } => {
                self.accept(id, offers, operations, *refuse_ms);
            }
            Call::AnswerInverseOffers { offers, is_accepted, refuse_ms } => {
                self.answer_inverse_offers(id, offers, *is_accepted, *refuse_ms);
            }
            Call::Revive(roles) => {
                let framework = self.framework(id);
                framework.suppressed.retain(|role| !is_among(roles, role));
                if !framework.is_unresponsive {
                    framework.filters.retain(|(_, role), _| !is_among(roles, role));
                }
                self.needs_allocation = true;
            }
            Call::Suppress(roles) => {
                let roles = info.roles.iter().filter(|role| is_among(roles, role));
                self.framework(id).suppressed.extend(roles.cloned());
            }
            Call::Kill { task, agent, grace_ms } => {
                self.kill(&(id.clone(), task.clone()), agent.as_ref(), *grace_ms);
            }
            Call::Shutdown { agent, executor } => {
                if let Some(container) = self.container(agent, id, executor) {
                    self.send_to_agent(agent, ToAgent::Shutdown(container));
                }
            }
            Call::Acknowledge { agent, task, uuid } => {
                self.acknowledge(agent, &(id.clone(), task.clone()), *uuid);
            }
            Call::Reconcile(tasks) => self.reconcile(id, tasks),
            Call::Message { agent, executor, data } => {
                if let Some(container) = self.container(agent, id, executor) {
                    self.send_to_agent(agent, ToAgent::Message { container, data: data.clone() });
                }
            }
            Call::Update { info, suppressed } => self.describe(id, info, suppressed),
            Call::Request => {}
            Call::Teardown => {
                // The scheduler requested the teardown, so its stream ends without an error.
                self.framework(id).link.take().into_iter().for_each(|link| self.close(link));
                self.remove_framework(id);
            }
        }
        Ok(())
    }

    /// The container in which an executor runs.
    pub(super) fn container(
        &self,
        agent: &AgentId,
        framework: &FrameworkId,
        executor: &ExecutorId,
    ) -> Option<ContainerId> {
        let mut containers = self.cluster.agents.get(agent)?.containers.values();
        containers
            .find(|container| {
                container.framework == *framework && container.executor.id == *executor
            })
            .map(|container| container.id)
    }
}
