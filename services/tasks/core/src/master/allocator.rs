//! Allocates free resources to the role with the lowest weighted dominant share, and within it to
//! the framework with the lowest (Ghodsi et al., algorithm 1). Runs at the end of each batch of inputs, over
//! the agents that changed. When it is an app's turn, `Spread` chooses the agent.
//!
//! # Invariants
//!
//! 1. No id of an offer or inverse offer is used twice, even by different masters.
//! 2. An agent is counted before each grant, so only free resources are granted.
//! 3. Each app in `waiting` has an instance that waits.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use synod_engine::SmallMap;

use super::context::Context;
use crate::cluster::Downtimes;
use crate::spread::Spread;
use crate::{
    AgentId, AppName, BUILT_IN, Cluster, Event, FrameworkId, InverseOffer, Obstacle, Offer,
    OfferId, Resources, Role, Rules, Unavailability,
};

/// Shorter timeout for an offer that keeps an app from starting.
const CONTESTED_MS: u64 = 1_000;

/// The instances of each app that need a task now.
pub(super) type Waiting = SmallMap<AppName, VecDeque<u32>>;

/// A recipient of resources.
enum Taker {
    Framework(FrameworkId, Role),
    App(AppName),
}

pub(super) struct Allocator {
    incarnation: u64,
    /// Number of offers and inverse offers so far.
    grants: u64,
    /// Recomputed on each tick, and with `needs_allocation`.
    waiting: Waiting,
}

impl Allocator {
    pub(super) fn new(incarnation: u64) -> Self {
        Self { incarnation, grants: 0, waiting: Waiting::new() }
    }

    /// Looks for instances that wait, which the next allocation then serves.
    pub(super) fn find_waiting(&mut self, cx: &mut Context) -> &Waiting {
        self.waiting = waiting_instances(&cx.cluster);
        cx.needs_allocation |= !self.waiting.is_empty();
        &self.waiting
    }

    /// `place` must launch a task for an instance of an app, with these resources of this agent.
    pub(super) fn allocate(
        &mut self,
        cx: &mut Context,
        mut place: impl FnMut(&mut Context, &AppName, u32, &AgentId, Resources),
    ) {
        let changed = cx.cluster.agents.take_changed();
        changed.iter().for_each(|id| cx.cluster.count(id));
        // Resources released at one agent free quota that the role may use at any agent.
        cx.needs_allocation |= !changed.is_empty() && !cx.cluster.registry.quotas.is_empty();
        let considers_all = take(&mut cx.needs_allocation);
        if considers_all {
            self.waiting = waiting_instances(&cx.cluster);
        }
        // Without a taker, each agent that fails would cost a pass over all others for nothing.
        if self.waiting.is_empty() && cx.cluster.frameworks.is_empty() {
            return;
        }

        let candidates: Vec<_> = if considers_all {
            cx.cluster.agents.keys().cloned().collect()
        } else {
            changed.into_iter().collect()
        };
        let mut agents = candidates.clone();
        let mut waiting = take(&mut self.waiting);
        let mut spreads = SmallMap::new();
        let mut offers = SmallMap::<_, Vec<_>>::new();
        while !agents.is_empty() {
            agents.sort_by_cached_key(|id| cx.cluster.agents[id].tasks.len());
            agents.retain(|agent| {
                match next_taker(&cx.cluster, agent, &waiting) {
                    None => return false,
                    Some((Taker::App(name), _)) => {
                        let choice =
                            self.choose(cx, &name, &mut waiting, &mut spreads, &candidates);
                        if let Some((instance, chosen, resources)) = choice {
                            place(cx, &name, instance, &chosen, resources);
                            cx.cluster.count(&chosen);
                        }
                    }
                    Some((Taker::Framework(id, role), resources)) => {
                        let offer = self.offer(&mut cx.cluster, &id, role, agent, resources);
                        offers.entry(id).or_default().push(offer);
                        cx.cluster.count(agent);
                    }
                }
                true
            });
        }

        self.waiting.extend(waiting);
        // Each agent was counted after its last grant.
        cx.cluster.agents.take_changed();
        for (id, batch) in offers {
            cx.send_to_scheduler(&id, Event::Offers(batch));
        }
    }

    /// Chooses the best of the `candidates` for the next instance of an app. If the app prefers to
    /// wait, it leaves `waiting` until the next allocation.
    fn choose(
        &mut self,
        cx: &Context,
        name: &AppName,
        waiting: &mut Waiting,
        spreads: &mut SmallMap<AppName, Spread>,
        candidates: &[AgentId],
    ) -> Option<(u32, AgentId, Resources)> {
        let cluster = &cx.cluster;
        let app = &cluster.registry.apps[name];
        let avoids_failures = cx.rules().failed_machines_are_avoided();
        let mut instances = waiting.remove(name).expect("the app waits");
        let spread = spreads
            .entry(name.clone())
            .or_insert_with(|| Spread::new(cluster, app, &instances, candidates, avoids_failures));
        let Some((agent, resources)) = spread.choose(cluster, &app.spec) else {
            self.waiting.insert(name.clone(), instances);
            return None;
        };

        let instance = instances.pop_front().expect("the app has a waiting instance");
        if !instances.is_empty() {
            waiting.insert(name.clone(), instances);
        }
        Some((instance, agent, resources))
    }

    fn next_id(&mut self, kind: char) -> OfferId {
        self.grants += 1;
        format!("{:016x}-{kind}{}", self.incarnation, self.grants).into()
    }

    fn offer(
        &mut self,
        cluster: &mut Cluster,
        id: &FrameworkId,
        role: Role,
        agent: &AgentId,
        resources: Resources,
    ) -> Arc<Offer> {
        let containers = cluster.agents[agent].containers.values();
        let own = containers.filter(|container| container.framework == *id);
        let offer = Arc::new(Offer {
            id: self.next_id('O'),
            framework: id.clone(),
            role,
            agent: agent.clone(),
            agent_info: cluster.admission(agent).info.clone(),
            resources,
            since_ms: cluster.now_ms,
            executors: own.map(|container| container.executor.id.clone()).collect(),
            unavailability: cluster.unavailability(agent),
        });
        cluster.add_offer(&offer, self.grants);
        offer
    }

    /// Lifts the filters that have expired, and rescinds the offers that were held for too long.
    pub(super) fn watch_offers(&self, cx: &mut Context) {
        let now_ms = cx.cluster.now_ms;
        let offer_ms = cx.cluster.policy.offer_ms;
        for id in cx.cluster.frameworks.keys().cloned().collect::<Vec<_>>() {
            if cx.cluster.frameworks[&id].offers.has_expired_filter(now_ms) {
                cx.cluster.frameworks.offers_mut(&id).expire_filters(now_ms);
                cx.needs_allocation = true;
            }
            for offer in cx.cluster.offers_of(&id) {
                let blocks = |name| {
                    let spec = &cx.cluster.registry.apps[name].spec;
                    cx.cluster.placeable(spec, &offer.agent) == Err(Obstacle::Offered)
                };
                let age_ms = now_ms - offer.since_ms;
                if age_ms >= offer_ms || age_ms >= CONTESTED_MS && self.waiting.keys().any(blocks) {
                    cx.rescind(&offer);
                    cx.filter(&offer, cx.cluster.agents[&offer.agent].total.clone(), offer_ms);
                    cx.cluster.frameworks.offers_mut(&id).set_unresponsive(true);
                }
            }
        }
    }

    /// Rescinds outdated inverse offers and sends the ones that are due.
    pub(super) fn watch_inverse_offers(&mut self, cx: &mut Context) {
        let mut affected = affected_frameworks(&cx.cluster);
        let frameworks = cx.cluster.frameworks.iter();
        let involved = frameworks
            .filter(|(id, view)| affected.contains_key(*id) || !view.inverse_offers.is_empty());
        for id in involved.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let needed = affected.remove(&id).unwrap_or_default();
            let mut offers = take(cx.cluster.frameworks.inverse_offers_mut(&id));
            for offer in offers.rescind(&needed, |agent| announced_downtime(&cx.cluster, agent)) {
                cx.send_to_scheduler(&id, Event::RescindInverseOffer(offer));
            }
            if cx.cluster.frameworks.scheduler(&id).is_some() {
                let due =
                    offers.ask(needed, cx.cluster.now_ms, |agent, unavailability| InverseOffer {
                        id: self.next_id('I'),
                        framework: id.clone(),
                        agent,
                        unavailability,
                    });
                if !due.is_empty() {
                    cx.send_to_scheduler(&id, Event::InverseOffers(due));
                }
            }
            *cx.cluster.frameworks.inverse_offers_mut(&id) = offers;
        }
    }

    pub(super) fn assert_invariants(&self) {
        assert!(!self.waiting.values().any(VecDeque::is_empty), "a waiting app has an instance");
    }
}

/// The instances that need a task, and are not bound to a volume.
fn waiting_instances(cluster: &Cluster) -> Waiting {
    let apps = cluster.registry.apps.iter();
    let apps = apps.map(|(name, app)| {
        let mut waiting = cluster.waiting_instances(app);
        waiting.retain(|instance| app.home(*instance).is_none());
        (name, waiting)
    });
    apps.filter(|(_, instances)| !instances.is_empty())
        .map(|(name, instances)| (name.clone(), instances.into()))
        .collect()
}

fn next_taker(cluster: &Cluster, agent: &AgentId, waiting: &Waiting) -> Option<(Taker, Resources)> {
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
            let offers = &framework.offers;
            let rank = (offers.is_unresponsive(), shares(role, id), offers.last_grant());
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

fn affected_frameworks(cluster: &Cluster) -> SmallMap<FrameworkId, Downtimes> {
    let mut affected = SmallMap::<_, Downtimes>::new();
    if cluster.registry.maintenance.schedule.is_empty() {
        return affected;
    }
    for (id, agent) in &cluster.agents {
        let Some(downtime) = announced_downtime(cluster, id) else { continue };
        for (_, framework, _) in agent.uses() {
            affected.entry(framework.clone()).or_default().insert(id.clone(), downtime);
        }
    }
    affected
}

/// The downtime of an agent whose machine is scheduled but not down yet.
fn announced_downtime(cluster: &Cluster, agent: &AgentId) -> Option<Unavailability> {
    let is_up = cluster.agents.contains_key(agent) && !cluster.is_down(agent);
    if is_up { cluster.unavailability(agent) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::State;
    use crate::registry::Change;
    use crate::samples::{app, cpus, report};

    #[test]
    fn an_app_and_a_framework_share_an_agent_and_an_ignored_offer_expires() {
        let mut cx = Context::sample();
        let mut allocator = Allocator::new(7);
        cx.record(Change::Run(app(1)));
        allocator.find_waiting(&mut cx);
        allocator.allocate(&mut cx, |cx, _, _, agent, _| {
            let running = report(BUILT_IN, "web.0.1", State::Running);
            cx.cluster.agents.tasks_mut(agent).store(running, 0);
        });
        let offers = cx.cluster.offers_of(&"f".into());
        assert_eq!((&*offers[0].id, &offers[0].resources), ("0000000000000007-O1", &cpus(3)));
        allocator.assert_invariants();

        cx.cluster.now_ms = cx.cluster.policy.offer_ms;
        allocator.watch_offers(&mut cx);
        assert!(cx.cluster.offers_of(&"f".into()).is_empty());
    }
}
