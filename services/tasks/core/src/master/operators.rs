//! Operator requests: weights, quotas, reservations, and the removal of agents and frameworks.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Master;
use crate::registry::Change;
use crate::{Admission, AgentId, Order, Refusal, Resources, Rules, Standing};

/// Maximum roles with a weight, and maximum roles with a quota.
const MAX_ROLES: usize = 1_000;
/// Maximum reservations per agent, counting each role's part of each resource.
const MAX_RESERVATIONS: usize = 64;

fn no_agent(id: &AgentId) -> Refusal {
    Refusal::Unknown(format!("there is no agent {id}"))
}

impl<R: Rules> Master<R> {
    pub(super) fn order(&mut self, order: &Order) -> Result<(), Refusal> {
        let registry = &self.cluster.registry;
        let too_many =
            || Refusal::Conflict(format!("{MAX_ROLES} roles may have weights or quotas"));
        match order {
            Order::Weights(weights) => {
                if weights.iter().any(|(_, weight)| *weight == 0) {
                    return Err(Refusal::Invalid("a weight must be at least 0.001".into()));
                }
                let new = weights.iter().filter(|(role, _)| !registry.weights.contains_key(role));
                (registry.weights.len() + new.count() <= MAX_ROLES)
                    .then_some(())
                    .ok_or_else(too_many)?;
                weights
                    .iter()
                    .for_each(|(role, weight)| self.record(Change::Weight(role.clone(), *weight)));
            }
            Order::Quotas(quotas) => {
                let new = quotas.iter().filter(|(role, _)| !registry.quotas.contains_key(role));
                (registry.quotas.len() + new.count() <= MAX_ROLES)
                    .then_some(())
                    .ok_or_else(too_many)?;
                quotas.iter().for_each(|(role, limits)| {
                    self.record(Change::Quota(role.clone(), limits.clone()));
                });
                // Outstanding offers may exceed the new limits.
                let is_hit = |id: &&_| {
                    self.cluster
                        .info(id)
                        .roles
                        .iter()
                        .any(|named| quotas.iter().any(|(role, _)| role == named))
                };
                let hit: Vec<_> = self.cluster.frameworks.keys().filter(is_hit).cloned().collect();
                hit.iter().for_each(|id| self.rescind_of(id));
            }
            Order::Reserve(id, resources) | Order::Unreserve(id, resources) => {
                self.change_reservation(id, resources, order)?;
            }
            Order::MarkGone(id) => {
                if registry.agents.get(id).ok_or_else(|| no_agent(id))?.standing != Standing::Gone {
                    self.mark(id, Standing::Gone);
                }
            }
            Order::Teardown(id) if self.cluster.frameworks.contains_key(id) => {
                self.remove_framework(id);
            }
            Order::Teardown(id) => {
                return Err(Refusal::Unknown(format!("there is no framework {id}")));
            }
            Order::Run { spec, options } => self.run(spec, options)?,
            Order::Scale(name, instances) => self.scale(name, *instances)?,
            Order::Apply { spec, settings, options } => self.apply(spec, *settings, options)?,
            Order::Trigger(name, at_ms) => self.trigger(name, *at_ms)?,
            Order::Restart { name, generation, abandons_volumes } => {
                self.restart(name, *generation, *abandons_volumes)?;
            }
            Order::Rollback(name, version) => self.roll_back(name, *version)?,
            Order::KeepVersions(name, count) => {
                let kept = self.app(name)?.extras.kept.versions.iter().take(*count);
                self.keep_versions(name, kept.cloned().collect());
            }
            Order::ChangeOwner { name, from, to } => self.change_owner(name, from, to.as_ref())?,
            Order::Forget(name) => self.forget_app(name)?,
            Order::Maintenance(order) => self.order_maintenance(order)?,
        }
        self.needs_allocation = true;
        Ok(())
    }

    fn change_reservation(
        &mut self,
        id: &AgentId,
        resources: &Resources,
        order: &Order,
    ) -> Result<(), Refusal> {
        let agent = self.cluster.agents.get(id).ok_or_else(|| no_agent(id))?;
        if agent.link.is_none() {
            return Err(Refusal::Conflict(format!("agent {id} is not connected")));
        }
        if resources.iter().any(|resource| resource.role.is_none()) {
            return Err(Refusal::Invalid("each resource must name a role".into()));
        }
        self.count(id);
        let agent = &self.cluster.agents[id];
        let mut unused = agent.free.clone();
        agent.offers.values().for_each(|offer| unused.add(&offer.resources));
        let is_done = match order {
            Order::Reserve(..) => self.reserve(id, &mut unused, resources),
            _ => self.unreserve(id, &mut unused, resources),
        };
        if !is_done {
            let why = format!("agent {id} has {unused} unused, or too many reservations");
            return Err(Refusal::Conflict(why));
        }
        self.rescind_at(id);
        Ok(())
    }

    /// Creates the reservations `reserved` from the unreserved resources in `pool`, if they
    /// suffice.
    pub(super) fn reserve(
        &mut self,
        id: &AgentId,
        pool: &mut Resources,
        reserved: &Resources,
    ) -> bool {
        let mut all = self.cluster.admission(id).reserved.clone();
        all.add(reserved);
        // Role by role, so that two cannot have the same port.
        let mut rest = pool.clone();
        let is_possible = reserved.iter().all(|resource| {
            let one: Resources = [resource.clone()].into_iter().collect();
            resource.role.as_deref() != Some("*") && rest.take(&one.reserved_for(None))
        });
        if !is_possible || all.iter().count() > MAX_RESERVATIONS {
            return false;
        }
        *pool = rest;
        pool.add(reserved);
        self.set_reserved(id, all);
        true
    }

    /// Releases the reservations `reserved`, if `pool` has them.
    pub(super) fn unreserve(
        &mut self,
        id: &AgentId,
        pool: &mut Resources,
        reserved: &Resources,
    ) -> bool {
        let is_possible = pool.take(reserved);
        if is_possible {
            pool.add(&reserved.reserved_for(None));
            self.set_reserved(id, self.cluster.admission(id).reserved.without(reserved));
        }
        is_possible
    }

    fn set_reserved(&mut self, id: &AgentId, reserved: Resources) {
        let admission = Admission { reserved, ..(**self.cluster.admission(id)).clone() };
        self.record(Change::Agent(id.clone(), Arc::new(admission)));
        self.changed.insert(id.clone());
    }
}
