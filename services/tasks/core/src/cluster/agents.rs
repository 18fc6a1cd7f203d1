//! The agents that are not gone, and the resources that each has free.
//!
//! # Invariants
//!
//! 1. An agent whose tasks, executors, offers, rests or link have changed is in `changed` until
//!    the allocator takes that set. All changes pass through `Agents::change`, which notes them.
//! 2. Only a registered agent is connected, and only a connected one has offers.
//! 3. Only an agent that has not registered has kills of unknown tasks.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use core::mem::{replace, take};

use super::rests::RestingPorts;
use super::{AgentTasks, Holdings};
use crate::{
    Admission, AgentId, AppName, Container, ContainerId, FrameworkId, Link, Offer, OfferId,
    Resources, Role, Text,
};

/// The quantities that agents add to the cluster's sums: their total while they are connected, and
/// what is used or offered.
type Counted = (Resources, Holdings);

/// An agent that is not gone.
#[derive(Clone, Debug, Default)]
pub struct AgentView {
    /// The agent's link, while it is connected.
    pub link: Option<Link>,
    /// The session of the latest registration with this master. While it is `None`, the agent's
    /// tasks are unknown.
    pub session: Option<(u64, u64)>,
    /// Whether the agent has missed a ping, or has not registered with this master in that time.
    pub is_silent: bool,
    /// The reason why the agent accepts no tasks.
    pub trouble: Option<Text>,
    /// All resources of the agent, with reservations.
    pub total: Resources,
    /// The resources that are neither used nor offered.
    pub free: Resources,
    /// The agent's tasks, until their end is acknowledged.
    pub tasks: AgentTasks,
    /// The agent's executors, except those of commands.
    pub containers: BTreeMap<ContainerId, Arc<Container>>,
    /// The outstanding offers of the agent's resources.
    pub offers: BTreeMap<OfferId, Arc<Offer>>,
    /// The last time at which a copy of this agent was refused.
    pub(crate) duplicate_refused_ms: Option<u64>,
    pub(crate) resting: RestingPorts,
    counted: Counted,
}

impl AgentView {
    /// The free resources that `role` may use, without the ports that rest for another app than `app`.
    pub(crate) fn free_for(&self, role: &Role, app: Option<&AppName>) -> Resources {
        let mut usable = self.free.usable_by(role);
        usable.remove_ports(self.resting.closed_to(app));
        usable
    }

    /// The resources used by tasks and executors, with their role and framework.
    pub fn uses(&self) -> impl Iterator<Item = (&Role, &FrameworkId, &Resources)> {
        let tasks =
            self.tasks.values().filter(|report| report.is_live()).map(|report| &*report.task);
        let tasks = tasks.map(|task| (&task.role, &task.key.0, &task.resources));
        tasks.chain(self.containers.values().map(|container| {
            (&container.role, &container.framework, &container.executor.resources)
        }))
    }

    /// The resources that are used or offered.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&Role, &FrameworkId, &Resources)> {
        self.uses().chain(
            self.offers.values().map(|offer| (&offer.role, &offer.framework, &offer.resources)),
        )
    }
}

/// The view of each agent that is not gone.
#[derive(Clone, Debug, Default)]
pub struct Agents {
    views: BTreeMap<AgentId, Arc<AgentView>>,
    /// Agents whose resources must be counted again.
    changed: BTreeSet<AgentId>,
}

read_as_map!(Agents, views: BTreeMap<AgentId, Arc<AgentView>>);

impl Agents {
    fn change(&mut self, id: &AgentId) -> &mut AgentView {
        self.note_change(id);
        Arc::make_mut(self.views.get_mut(id).expect("the caller knows the agent"))
    }

    /// Notes a change of an agent's resources that is not in its view, such as a reservation.
    pub(crate) fn note_change(&mut self, id: &AgentId) {
        self.changed.insert(id.clone());
    }

    pub(crate) fn changed(&self) -> &BTreeSet<AgentId> {
        &self.changed
    }

    /// Returns the changed agents, which the caller must count.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<AgentId> {
        take(&mut self.changed)
    }

    /// Adds an agent, unless it is known.
    pub(crate) fn add(&mut self, id: &AgentId) {
        self.views.entry(id.clone()).or_default();
        self.note_change(id);
    }

    pub(crate) fn remove(&mut self, id: &AgentId) {
        let agent = self.views.remove(id).expect("the caller knows the agent");
        assert!(agent.link.is_none() && agent.tasks.is_empty(), "an agent is emptied first");
        self.changed.remove(id);
    }

    pub(crate) fn connect(&mut self, id: &AgentId, link: Link, session: (u64, u64)) {
        let agent = self.change(id);
        assert!(agent.link.is_none(), "an agent's old link is closed first");
        agent.link = Some(link);
        agent.session = Some(session);
    }

    /// Returns the link that the agent had. The caller must rescind the agent's offers.
    pub(crate) fn disconnect(&mut self, id: &AgentId) -> Option<Link> {
        self.change(id).link.take()
    }

    /// Returns whether the trouble differs from the last one.
    pub(crate) fn set_trouble(&mut self, id: &AgentId, trouble: Option<&Text>) -> bool {
        let differs = self.views[id].trouble.as_ref() != trouble;
        if differs {
            self.change(id).trouble = trouble.cloned();
        }
        differs
    }

    /// Sets `is_silent` of all agents, in the order of their ids. A lookup for each agent would be
    /// most of an idle master's work.
    pub(crate) fn set_silences(&mut self, silences: impl ExactSizeIterator<Item = bool>) {
        assert_eq!(silences.len(), self.views.len(), "each agent has a time");
        for (is_silent, agent) in silences.zip(self.views.values_mut()) {
            if agent.is_silent != is_silent {
                Arc::make_mut(agent).is_silent = is_silent;
            }
        }
    }

    pub(crate) fn note_duplicate(&mut self, id: &AgentId, now_ms: u64) {
        self.change(id).duplicate_refused_ms = Some(now_ms);
    }

    pub(crate) fn tasks_mut(&mut self, id: &AgentId) -> &mut AgentTasks {
        &mut self.change(id).tasks
    }

    pub(crate) fn containers_mut(
        &mut self,
        id: &AgentId,
    ) -> &mut BTreeMap<ContainerId, Arc<Container>> {
        &mut self.change(id).containers
    }

    pub(crate) fn rests_mut(&mut self, id: &AgentId) -> &mut RestingPorts {
        &mut self.change(id).resting
    }

    pub(crate) fn expire_rests(&mut self, now_ms: u64) {
        for (id, agent) in &mut self.views {
            if agent.resting.has_expired(now_ms) {
                Arc::make_mut(agent).resting.expire(now_ms);
                self.changed.insert(id.clone());
            }
        }
    }

    pub(super) fn book(&mut self, offer: Arc<Offer>) {
        let agent = self.change(&offer.agent);
        assert!(agent.link.is_some(), "only a connected agent is offered");
        agent.offers.insert(offer.id.clone(), offer);
    }

    pub(super) fn release(&mut self, id: &AgentId, offer: &OfferId) -> Arc<Offer> {
        self.change(id).offers.remove(offer).expect("the offer is booked")
    }

    /// Works out from its tasks, executors and offers what an agent has free. Returns what the
    /// agent added to the cluster's sums before, and what it adds now.
    pub(super) fn count(&mut self, id: &AgentId, admission: &Admission) -> (Counted, &Counted) {
        let agent = self.views.get_mut(id).map(Arc::make_mut).expect("the agent is not gone");
        agent.total = admission.info.resources.without(&admission.reserved.reserved_for(None));
        agent.total.add(&admission.reserved);

        let mut claimed = BTreeMap::new();
        for (role, framework, resources) in agent.claims() {
            claimed.entry((role, framework)).or_insert_with(Resources::default).add(resources);
        }
        let mut free = agent.total.clone();
        let mut held = Holdings::new();
        for ((role, framework), resources) in claimed {
            free.subtract(&resources);
            held.insert((role.clone(), framework.clone()), resources.quantities());
        }
        // The agent itself listens on this port, which may be one of its range.
        free.remove_ports(admission.info.confirm_port().map(u32::from));
        agent.free = free;

        let total = agent.link.map_or_else(Resources::default, |_| agent.total.quantities());
        (replace(&mut agent.counted, (total, held)), &agent.counted)
    }

    /// The sums over all agents.
    pub(super) fn counted(&self) -> Counted {
        let (mut total, mut held) = Counted::default();
        for agent in self.views.values() {
            total.add(&agent.counted.0);
            for (holder, resources) in &agent.counted.1 {
                held.entry(holder.clone()).or_default().add(resources);
            }
        }
        (total, held)
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.changed.iter().all(|id| self.views.contains_key(id)), "no gone agent changes");
        for (id, agent) in &self.views {
            agent.tasks.assert_invariants();
            assert!(agent.link.is_some() || agent.offers.is_empty(), "{id} has offers but no link");
            if agent.session.is_some() {
                let is_known = agent.tasks.kills().keys().all(|key| agent.tasks.contains_key(key));
                assert!(is_known, "{id} has registered, but has a kill of an unknown task");
            } else {
                assert!(agent.link.is_none(), "{id} is connected without a registration");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::State;
    use crate::samples::{admission, cpus, offer, report};

    #[test]
    fn each_change_is_noted_and_tasks_and_offers_are_not_free() {
        let id = AgentId::from("a");
        let mut agents = Agents::default();
        agents.add(&id);
        agents.connect(&id, Link(1), (1, 1));
        agents.take_changed();

        agents.tasks_mut(&id).store(report("f", "t", State::Running), 0);
        assert_eq!(agents.take_changed().len(), 1);
        agents.book(offer("o", cpus(2)).into());
        assert_eq!(agents.take_changed().len(), 1);

        agents.count(&id, &admission(cpus(4)));
        assert_eq!(agents[&id].free, cpus(1));
        assert_eq!(agents.counted(), (cpus(4), [(("*".into(), "f".into()), cpus(3))].into()));
        agents.assert_invariants();
    }
}
