//! The master's handling of frameworks: subscriptions, calls, scheduler failover and removal.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::links::Peer;
use super::{Master, Output, launch, tasks};
use crate::cluster::Succession;
use crate::registry::Change;
use crate::{
    BUILT_IN, Call, Event, FrameworkId, FrameworkInfo, Link, News, Refusal, Role, Rules,
    Subscription, ToAgent,
};

impl Master {
    pub(super) fn subscribe(&mut self, link: Link, subscription: &Subscription) {
        let id = subscription.id.clone();
        let id = id.unwrap_or_else(|| format!("{:016x}", self.cx.random.bits()).into());
        if &*id == BUILT_IN {
            return self.dismiss(link, "This id is that of the built-in scheduler");
        }
        if self.cluster().registry.removed.contains(&id) {
            return self.dismiss(link, "Framework has been removed");
        }
        let frameworks = &mut self.cx.cluster.frameworks;
        if let Some(why) = frameworks.refusal(&id, subscription.is_standby) {
            return self.dismiss(link, why);
        }

        if subscription.is_standby && frameworks.scheduler(&id).is_some() {
            frameworks.add_standby(&id, link, subscription.clone());
            self.cx.links.open(link, Peer::Scheduler(id));
        } else {
            self.activate(&id, link, subscription);
        }
    }

    fn dismiss(&mut self, link: Link, why: &str) {
        self.cx.links.send(link, Output::Event(Event::Error(why.into())));
        self.cx.links.close(link);
    }

    fn activate(&mut self, id: &FrameworkId, link: Link, subscription: &Subscription) {
        self.cx.cluster.frameworks.add(id);
        if let Some(old) = self.cx.cluster.frameworks.take_scheduler(id) {
            self.dismiss(old, "Framework failed over");
        }
        self.describe(id, &subscription.info, &subscription.suppressed);

        let cx = &mut self.cx;
        cx.cluster.frameworks.set_scheduler(id, link, cx.cluster.now_ms);
        cx.links.open(link, Peer::Scheduler(id.clone()));
        cx.links.send(link, Output::Event(Event::Subscribed(id.clone())));
        self.tasks.catch_up(cx, id);
    }

    /// Stores a framework's description, and resets its offers and filters.
    fn describe(&mut self, id: &FrameworkId, info: &Arc<FrameworkInfo>, suppressed: &[Role]) {
        let registry = &self.cx.cluster.registry;
        let before = registry.frameworks.get(id).cloned();
        if before.as_ref() != Some(info) || registry.deadlines_ms.contains_key(id) {
            self.cx.record(Change::Framework(id.clone(), info.clone()));
        }
        self.cx.links.publish(|| match before {
            None => News::FrameworkAdded(id.clone(), info.clone()),
            Some(_) => {
                News::FrameworkUpdated { id: id.clone(), info: info.clone(), is_connected: true }
            }
        });
        self.cx.rescind_of(id);
        self.cx.cluster.frameworks.offers_mut(id).reset(suppressed);
        self.cx.needs_allocation = true;
    }

    pub(super) fn lose_scheduler(&mut self, id: &FrameworkId, link: Link) {
        let cx = &mut self.cx;
        match cx.cluster.frameworks.disconnect(id, link) {
            Succession::Unchanged => {}
            Succession::Standby(next, subscription) => self.activate(id, next, &subscription),
            Succession::Vacant => {
                cx.rescind_of(id);
                let info = cx.cluster.info(id).clone();
                let deadline_ms = cx.cluster.now_ms.saturating_add(info.failover_ms);
                cx.record(Change::Deadline(id.clone(), deadline_ms));
                cx.links.publish(|| News::FrameworkUpdated {
                    id: id.clone(),
                    info: info.clone(),
                    is_connected: false,
                });
            }
        }
    }

    pub(super) fn watch_frameworks(&mut self) {
        let (now_ms, since_ms) = (self.cx.cluster.now_ms, self.cx.cluster.since_ms);
        // Schedulers need time to find a new master, whatever their deadlines say.
        if now_ms < since_ms + 2 * self.cx.cluster.policy.unreachable_ms {
            return;
        }
        let alone = self.cx.cluster.frameworks.iter().filter(|(_, view)| view.link.is_none());
        for id in alone.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            match self.cx.cluster.registry.deadlines_ms.get(&id) {
                Some(deadline_ms) if now_ms >= *deadline_ms => self.remove_framework(&id),
                Some(_) => {}
                None => {
                    let deadline_ms =
                        since_ms.saturating_add(self.cx.cluster.info(&id).failover_ms);
                    self.cx.record(Change::Deadline(id, deadline_ms));
                }
            }
        }
    }

    /// Removes a framework. Disconnected agents are notified when they register.
    pub(super) fn remove_framework(&mut self, id: &FrameworkId) {
        if let Some(link) = self.cx.cluster.frameworks.take_scheduler(id) {
            self.dismiss(link, "Framework has been removed");
        }
        for (standby, _) in self.cx.cluster.frameworks.take_standbys(id) {
            self.dismiss(standby, "Framework has been removed");
        }
        self.cx.rescind_of(id);
        let info = self.cx.cluster.info(id).clone();
        self.cx.cluster.frameworks.remove(id);
        self.cx.record(Change::RemoveFramework(id.clone()));
        self.cx.links.publish(|| News::FrameworkRemoved(id.clone(), info.clone()));

        for (agent, view) in &self.cx.cluster.agents.clone() {
            if view.uses().any(|(_, owner, _)| owner == id) {
                self.cx.send_to_agent(agent, ToAgent::Teardown(id.clone()));
            }
            for (key, report) in view.tasks.iter().filter(|(key, _)| key.0 == *id) {
                if let Some(uuid) = report.pending.as_ref().and_then(|status| status.uuid) {
                    tasks::acknowledge(&mut self.cx, agent, key, uuid);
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
        let framework = self.cx.cluster.frameworks.get(id);
        let framework =
            framework.ok_or_else(|| Refusal::Invalid(format!("there is no framework {id}")))?;
        if framework.link.ok_or(Refusal::NotSubscribed)? != stream
            && self.cx.rules().old_streams_are_fenced()
        {
            return Err(Refusal::Invalid(
                "the stream id is not that of the framework's scheduler".into(),
            ));
        }

        let cx = &mut self.cx;
        match call {
            Call::Accept { offers, operations, refuse_ms } => {
                launch::accept(cx, &mut self.tasks, id, offers, operations, *refuse_ms);
            }
            Call::AnswerInverseOffers { offers, is_accepted, refuse_ms } => {
                let asked = cx.cluster.frameworks.inverse_offers_mut(id);
                asked.answer(offers, *is_accepted, *refuse_ms, cx.cluster.now_ms);
            }
            Call::Revive(roles) => {
                cx.cluster.frameworks.offers_mut(id).revive(roles);
                cx.needs_allocation = true;
            }
            Call::Suppress(roles) => {
                let info = cx.cluster.info(id).clone();
                cx.cluster.frameworks.offers_mut(id).suppress(&info.roles, roles);
            }
            Call::Kill { task, agent, grace_ms } => {
                self.tasks.kill(cx, &(id.clone(), task.clone()), agent.as_ref(), *grace_ms);
            }
            Call::Shutdown { agent, executor } => {
                if let Some(container) = cx.cluster.container(agent, id, executor) {
                    cx.send_to_agent(agent, ToAgent::Shutdown(container));
                }
            }
            Call::Acknowledge { agent, task, uuid } => {
                tasks::acknowledge(cx, agent, &(id.clone(), task.clone()), *uuid);
            }
            Call::Reconcile(tasks) => self.tasks.reconcile(cx, id, tasks),
            Call::Message { agent, executor, data } => {
                if let Some(container) = cx.cluster.container(agent, id, executor) {
                    cx.send_to_agent(agent, ToAgent::Message { container, data: data.clone() });
                }
            }
            Call::Update { info, suppressed } => self.describe(id, info, suppressed),
            Call::Request => {}
            Call::Teardown => {
                // The scheduler requested the teardown, so its stream ends without an error.
                if let Some(link) = cx.cluster.frameworks.take_scheduler(id) {
                    cx.links.close(link);
                }
                self.remove_framework(id);
            }
        }
        Ok(())
    }
}
