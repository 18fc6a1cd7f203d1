//! Allocates free resources to the role with the lowest weighted dominant share, and within it to
//! the framework with the lowest (Ghodsi et al., algorithm 1). Runs at the end of each batch of inputs, over
//! the agents that changed. When it is an app's turn, `Spread` chooses the agent.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::{replace, take};

use super::Master;
use super::apps::Waiting;
use crate::cluster::Holdings;
use crate::spread::Spread;
use crate::{
    AgentId, AppName, BUILT_IN, Event, FrameworkId, Obstacle, Offer, OfferId, Resources, Role,
    Rules,
};

/// Shorter timeout for an offer that keeps an app from starting.
const CONTESTED_MS: u64 = 1_000;

/// A recipient of resources.
enum Taker {
    Framework(FrameworkId, Role),
    App(AppName),
}

impl<R: Rules> Master<R> {
    /// Works out from its tasks, executors and offers what an agent has free, and what it adds to the cluster's sums.
    pub(super) fn count(&mut self, id: &AgentId) {
        let admission = self.cluster.admission(id).clone();
        let agent = self.cluster.agents.get_mut(id).map(Arc::make_mut).expect("it is not gone");
        agent.total = admission.info.resources.without(&admission.reserved.reserved_for(None));
        agent.total.add(&admission.reserved);
        let (mut claimed, mut free, mut held) =
            (BTreeMap::new(), agent.total.clone(), Holdings::new());
        for (role, framework, resources) in agent.claims() {
            claimed.entry((role, framework)).or_insert_with(Resources::default).add(resources);
        }
        for ((role, framework), resources) in claimed {
            free.subtract(&resources);
            held.insert((role.clone(), framework.clone()), resources.quantities());
        }
        // The agent itself listens on this port, which may be one of its range.
        free.remove_ports(admission.info.confirm_port().map(u32::from));
        agent.free = free;
        let total = agent.link.map_or_else(Resources::default, |_| agent.total.quantities());
        self.cluster.total.add(&total);
        for (holder, resources) in &held {
            self.cluster.held.entry(holder.clone()).or_default().add(resources);
        }
        let (total, held) = replace(&mut agent.counted, (total, held));
        self.cluster.total.subtract(&total);
        for (holder, less) in held {
            let rest = self.cluster.held.remove(&holder).unwrap_or_default().without(&less);
            self.cluster.held.extend((!rest.is_empty()).then_some((holder, rest)));
        }
    }

    pub(super) fn allocate(&mut self) {
        let changed = take(&mut self.changed);
        changed.iter().for_each(|id| self.count(id));
        // Resources released at one agent free quota that the role may use at any agent.
        self.needs_allocation |= !changed.is_empty() && !self.cluster.registry.quotas.is_empty();
        let considers_all = take(&mut self.needs_allocation);
        if considers_all {
            self.waiting = self.find_waiting();
        }
        // Without a taker, each agent that fails would cost a pass over all others for nothing.
        if self.waiting.is_empty() && self.cluster.frameworks.is_empty() {
            return;
        }

        let candidates: Vec<_> = match considers_all {
            true => self.cluster.agents.keys().cloned().collect(),
            false => changed.into_iter().collect(),
        };
        let (mut agents, mut waiting) = (candidates.clone(), take(&mut self.waiting));
        let (mut spreads, mut offers) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        while !agents.is_empty() {
            agents.sort_by_cached_key(|id| self.cluster.agents[id].tasks.len());
            agents.retain(|agent| {
                match self.next_taker(agent, &waiting) {
                    None => return false,
                    Some((Taker::App(name), _)) => {
                        self.serve_app(&name, &mut waiting, &mut spreads, &candidates);
                    }
                    Some((Taker::Framework(id, role), resources)) => {
                        let offer = self.offer(&id, role, agent, resources);
                        offers.entry(id).or_default().push(offer);
                        self.count(agent);
                    }
                }
                true
            });
        }
        self.waiting.append(&mut waiting);
        self.changed.clear();
        offers
            .into_iter()
            .for_each(|(id, batch)| self.send_to_scheduler(&id, Event::Offers(batch)));
    }

    /// Places the next instance of an app on the best of the `candidates`. If the app prefers to
    /// wait, it leaves `waiting` until the next allocation.
    fn serve_app(
        &mut self,
        name: &AppName,
        waiting: &mut Waiting,
        spreads: &mut BTreeMap<AppName, Spread>,
        candidates: &[AgentId],
    ) {
        let (cluster, avoids_failures) = (&self.cluster, self.rules.failed_machines_are_avoided());
        let app = &cluster.registry.apps[name];
        let mut instances = waiting.remove(name).expect("the app waits");
        let spread = spreads
            .entry(name.clone())
            .or_insert_with(|| Spread::new(cluster, app, &instances, candidates, avoids_failures));
        let Some((agent, resources)) = spread.choose(cluster, &app.spec) else {
            self.waiting.insert(name.clone(), instances);
            return;
        };
        let instance = instances.pop_front().expect("the app has a waiting instance");
        waiting.extend((!instances.is_empty()).then(|| (name.clone(), instances)));
        self.place(name, instance, &agent, resources);
        self.count(&agent);
    }

    fn next_taker(&self, agent: &AgentId, waiting: &Waiting) -> Option<(Taker, Resources)> {
        let cluster = &self.cluster;
        let shares = |role: &Role, id: &FrameworkId| {
            let held = cluster.held.get(&(role.clone(), id.clone()));
            (
                cluster.weighted_share(role),
                held.map_or(0, |resources| resources.dominant_share(&cluster.total)),
            )
        };
        let frameworks = cluster.frameworks.iter().flat_map(|(id, framework)| {
            cluster.info(id).roles.iter().filter_map(move |role| {
                let resources = cluster.offerable(id, role, agent).ok()?;
                let rank = (framework.is_unresponsive, shares(role, id), framework.served);
                Some((rank, Taker::Framework(id.clone(), role.clone()), resources))
            })
        });
        let apps = waiting.keys().filter_map(|name| {
            let app = &cluster.registry.apps[name];
            let resources = cluster.placeable(&app.spec, agent).ok()?;
            let rank = (false, shares(&app.spec.role, &BUILT_IN.into()), app.slots.len() as u64);
            Some((rank, Taker::App(name.clone()), resources))
        });
        apps.chain(frameworks)
            .min_by_key(|(rank, ..)| *rank)
            .map(|(_, taker, resources)| (taker, resources))
    }

    fn offer(
        &mut self,
        id: &FrameworkId,
        role: Role,
        agent: &AgentId,
        resources: Resources,
    ) -> Arc<Offer> {
        self.grants += 1;
        let containers = self.cluster.agents[agent].containers.values();
        let own = containers.filter(|container| container.framework == *id);
        let offer = Arc::new(Offer {
            id: format!("{:016x}-O{}", self.incarnation, self.grants).into(),
            framework: id.clone(),
            role,
            agent: agent.clone(),
            agent_info: self.cluster.admission(agent).info.clone(),
            resources,
            since_ms: self.cluster.now_ms,
            executors: own.map(|container| container.executor.id.clone()).collect(),
            unavailability: self.cluster.unavailability(agent),
        });
        self.framework(id).served = self.grants;
        self.framework(id).offers.insert(offer.id.clone(), agent.clone());
        self.agent(agent).offers.insert(offer.id.clone(), offer.clone());
        offer
    }

    /// Removes an offer, if this framework holds it.
    pub(super) fn withdraw(&mut self, id: &FrameworkId, offer: &OfferId) -> Option<Arc<Offer>> {
        let roles = &self.cluster.info(id).roles;
        self.needs_allocation |= roles.iter().any(|role| {
            matches!(
                self.cluster.wants_offers(id, role),
                Err(Obstacle::TooManyOffers | Obstacle::Sluggish)
            )
        });
        let agent = self.framework(id).offers.remove(offer)?;
        self.agent(&agent).offers.remove(offer)
    }

    fn rescind(&mut self, offer: &Offer) {
        self.withdraw(&offer.framework, &offer.id);
        self.send_to_scheduler(&offer.framework, Event::Rescind(offer.id.clone()));
    }

    pub(super) fn rescind_at(&mut self, agent: &AgentId) {
        self.cluster.agents[agent].offers.clone().values().for_each(|offer| self.rescind(offer));
    }

    pub(super) fn rescind_of(&mut self, id: &FrameworkId) {
        self.offers_of(id).iter().for_each(|offer| self.rescind(offer));
    }

    fn offers_of(&self, id: &FrameworkId) -> Vec<Arc<Offer>> {
        let offers = self.cluster.frameworks[id].offers.iter();
        offers.map(|(offer, agent)| self.cluster.agents[agent].offers[offer].clone()).collect()
    }

    /// Stops offering `resources`, or less, of the offer's agent to its framework for `for_ms`.
    pub(super) fn filter(&mut self, offer: &Offer, resources: Resources, for_ms: u64) {
        let until_ms = self.cluster.now_ms.saturating_add(for_ms);
        let key = (offer.agent.clone(), offer.role.clone());
        self.framework(&offer.framework).filters.insert(key, (until_ms, resources));
    }

    pub(super) fn watch_offers(&mut self) {
        let (now_ms, offer_ms) = (self.cluster.now_ms, self.cluster.policy.offer_ms);
        let waiting: Vec<_> = self.waiting.keys().cloned().collect();
        for id in self.cluster.frameworks.keys().cloned().collect::<Vec<_>>() {
            if self.cluster.frameworks[&id]
                .filters
                .values()
                .any(|(until_ms, _)| *until_ms <= now_ms)
            {
                self.framework(&id).filters.retain(|_, (until_ms, _)| *until_ms > now_ms);
                self.needs_allocation = true;
            }
            for offer in self.offers_of(&id) {
                let blocks = |name| {
                    let spec = &self.cluster.registry.apps[name].spec;
                    self.cluster.placeable(spec, &offer.agent) == Err(Obstacle::Offered)
                };
                let age_ms = now_ms - offer.since_ms;
                if age_ms >= offer_ms || age_ms >= CONTESTED_MS && waiting.iter().any(blocks) {
                    self.rescind(&offer);
                    self.filter(&offer, self.cluster.agents[&offer.agent].total.clone(), offer_ms);
                    self.framework(&id).is_unresponsive = true;
                }
            }
        }
    }
}
