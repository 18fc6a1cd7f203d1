//! The state that the master's activities share: the view of the cluster, and the links.
//!
//! # Invariants
//!
//! 1. The master's copy of the registry changes only through `record`, so the log gets the same
//!    changes in the same order.
//! 2. The links with a party are exactly those of the view's agents, schedulers and standbys.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use synod_engine::{Random, Without};

use super::Output;
use super::links::{Links, Peer};
use crate::registry::Change;
use crate::{
    AgentId, Cluster, Event, FrameworkId, Link, Obstacle, Offer, OfferId, Resources, Source, State,
    Status, TaskKey, ToAgent,
};

pub(super) struct Context {
    pub(super) cluster: Cluster,
    pub(super) links: Links,
    pub(super) random: Random,
    /// Whether the allocator must reconsider all agents, because demand may have changed.
    pub(super) needs_allocation: bool,
    rules: Without,
    /// The changes of the current batch.
    changes: Vec<Change>,
}

impl Context {
    pub(super) fn new(cluster: Cluster, rules: Without, seed: u64) -> Self {
        Self {
            cluster,
            links: Links::default(),
            random: Random::new(seed),
            needs_allocation: false,
            rules,
            changes: Vec::new(),
        }
    }

    pub(super) fn rules(&self) -> Without {
        self.rules
    }

    pub(super) fn record(&mut self, change: Change) {
        Arc::make_mut(&mut self.cluster.registry).apply(change.clone());
        self.changes.push(change);
    }

    pub(super) fn take_changes(&mut self) -> Vec<Change> {
        take(&mut self.changes)
    }

    /// A status that the master gives a task now.
    pub(super) fn status(&self, state: State, reason: &str, message: &str) -> Arc<Status> {
        let status = Status::new(state, Source::Master, self.cluster.now_ms);
        Arc::new(status.because(reason, message))
    }

    pub(super) fn send_view(&mut self, link: Link) {
        self.cluster.agents.changed().clone().iter().for_each(|id| self.cluster.count(id));
        self.links.send(link, Output::View(Arc::new(self.cluster.clone())));
    }

    /// Sends to an agent, if it is connected.
    pub(super) fn send_to_agent(&mut self, id: &AgentId, message: ToAgent) {
        if let Some(link) = self.cluster.agents.get(id).and_then(|agent| agent.link) {
            self.links.send(link, Output::Agent(message));
        }
    }

    /// Sends to the scheduler of a framework, if it has one.
    pub(super) fn send_to_scheduler(&mut self, id: &FrameworkId, event: Event) {
        if let Some(link) = self.cluster.frameworks.scheduler(id) {
            self.links.send(link, Output::Event(event));
        }
    }

    /// Sends a status, translated into the states that the framework supports.
    pub(super) fn send_update(
        &mut self,
        agent: Option<&AgentId>,
        key: &TaskKey,
        mut status: Arc<Status>,
    ) {
        let Some(info) = self.cluster.registry.frameworks.get(&key.0) else { return };
        if status.state > State::Lost && !info.is_partition_aware {
            Arc::make_mut(&mut status).state = State::Lost;
        }
        let report = agent.and_then(|agent| self.cluster.report_at(agent, key));
        let executor = report.and_then(|report| report.task.executor.clone());
        let (task, agent) = (key.1.clone(), agent.cloned());
        self.send_to_scheduler(&key.0, Event::Update { task, agent, executor, status });
    }

    /// Removes an offer, if this framework holds it.
    pub(super) fn withdraw(&mut self, id: &FrameworkId, offer: &OfferId) -> Option<Arc<Offer>> {
        // A framework at its limit of offers may now get one from any agent.
        let roles = &self.cluster.info(id).roles;
        self.needs_allocation |= roles.iter().any(|role| {
            matches!(
                self.cluster.wants_offers(id, role),
                Err(Obstacle::TooManyOffers | Obstacle::Sluggish)
            )
        });
        self.cluster.remove_offer(id, offer)
    }

    pub(super) fn rescind(&mut self, offer: &Offer) {
        self.withdraw(&offer.framework, &offer.id);
        self.send_to_scheduler(&offer.framework, Event::Rescind(offer.id.clone()));
    }

    pub(super) fn rescind_at(&mut self, agent: &AgentId) {
        self.cluster.agents[agent].offers.clone().values().for_each(|offer| self.rescind(offer));
    }

    pub(super) fn rescind_of(&mut self, id: &FrameworkId) {
        self.cluster.offers_of(id).iter().for_each(|offer| self.rescind(offer));
    }

    /// Stops offering `resources`, or less, of the offer's agent to its framework for `for_ms`.
    pub(super) fn filter(&mut self, offer: &Offer, resources: Resources, for_ms: u64) {
        let until_ms = self.cluster.now_ms.saturating_add(for_ms);
        self.cluster.frameworks.offers_mut(&offer.framework).filter(offer, resources, until_ms);
    }

    pub(super) fn assert_invariants(&self) {
        self.cluster.assert_invariants();

        let Cluster { agents, frameworks, .. } = &self.cluster;
        let of_agents =
            agents.iter().filter_map(|(id, view)| Some((view.link?, Peer::Agent(id.clone()))));
        let of_schedulers = frameworks.iter().flat_map(|(id, view)| {
            let links = view.standbys.iter().map(|(link, _)| *link).chain(view.link);
            links.map(|link| (link, Peer::Scheduler(id.clone())))
        });
        let mut count = 0;
        for (link, peer) in of_agents.chain(of_schedulers) {
            assert_eq!(self.links.peers().get(&link), Some(&peer), "a link has its party");
            count += 1;
        }
        assert_eq!(self.links.peers().len(), count, "each party is in the view");
    }
}

#[cfg(test)]
impl Context {
    /// A cluster in which agent `a` has four cores and link 1. The scheduler of `f` has link 2.
    pub(super) fn sample() -> Self {
        use crate::samples::{admission, cpus, framework_info};

        let cluster = Cluster::new(Arc::default(), crate::Policy::default(), 0);
        let mut cx = Self::new(cluster, Without::default(), 1);
        let agent = AgentId::from("a");
        cx.record(Change::Agent(agent.clone(), admission(cpus(4)).into()));
        cx.cluster.agents.add(&agent);
        cx.cluster.agents.connect(&agent, Link(1), (1, 1));
        cx.links.open(Link(1), Peer::Agent(agent));

        let id = FrameworkId::from("f");
        cx.record(Change::Framework(id.clone(), framework_info()));
        cx.cluster.frameworks.add(&id);
        cx.cluster.frameworks.set_scheduler(&id, Link(2), 0);
        cx.links.open(Link(2), Peer::Scheduler(id));
        cx
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Registry;
    use crate::samples::{cpus, offer};

    #[test]
    fn the_changes_rebuild_the_registry_and_an_offer_is_rescinded_on_both_sides() {
        let mut cx = Context::sample();
        let mut registry = Registry::default();
        cx.take_changes().into_iter().for_each(|change| registry.apply(change));
        assert_eq!(registry, *cx.cluster.registry);

        cx.cluster.add_offer(&offer("o", cpus(1)).into(), 1);
        cx.assert_invariants();
        cx.rescind_at(&"a".into());
        assert!(cx.cluster.offers_of(&"f".into()).is_empty());
        let outputs = cx.links.take_outputs();
        assert!(matches!(outputs[..], [(Link(2), Output::Event(Event::Rescind(_)))]));
        cx.assert_invariants();
    }
}
