//! Passes each order of an operator to the part that carries it out, and sets weights and quotas.

use alloc::format;
use alloc::vec::Vec;

use super::apps::{definitions, runs};
use super::context::Context;
use super::{Master, maintenance, reservations};
use crate::registry::Change;
use crate::{Order, Refusal, Role, Standing, Text};

/// Maximum roles with a weight, and maximum roles with a quota.
const MAX_ROLES: usize = 1_000;

impl Master {
    pub(super) fn order(&mut self, order: &Order) -> Result<(), Refusal> {
        let cx = &mut self.cx;
        match order {
            Order::Weights(weights) => set_weights(cx, weights)?,
            Order::Quotas(quotas) => set_quotas(cx, quotas)?,
            Order::Reserve(id, resources) | Order::Unreserve(id, resources) => {
                reservations::order(cx, id, resources, order)?;
            }
            Order::MarkGone(id) => match cx.cluster.registry.agents.get(id) {
                None => return Err(Refusal::Unknown(format!("there is no agent {id}"))),
                Some(admission) if admission.standing == Standing::Gone => {}
                Some(_) => self.mark(id, Standing::Gone),
            },
            Order::Teardown(id) if cx.cluster.frameworks.contains_key(id) => {
                self.remove_framework(id);
            }
            Order::Teardown(id) => {
                return Err(Refusal::Unknown(format!("there is no framework {id}")));
            }
            Order::Run { spec, options } => self.apps().run(spec, options)?,
            Order::Scale(name, instances) => self.apps().scale(name, *instances)?,
            Order::Apply { spec, settings, options } => {
                self.apps().apply(spec, *settings, options)?;
            }
            Order::Trigger(name, at_ms) => runs::trigger(cx, name, *at_ms)?,
            Order::Restart { name, generation, abandons_volumes } => {
                self.apps().restart(name, *generation, *abandons_volumes)?;
            }
            Order::Rollback(name, version) => self.apps().roll_back(name, *version)?,
            Order::KeepVersions(name, count) => {
                let kept = cx.cluster.app(name)?.extras.kept.versions.iter().take(*count);
                definitions::keep_versions(cx, name, kept.cloned().collect());
            }
            Order::ChangeOwner { name, from, to } => {
                definitions::change_owner(cx, name, from, to.as_ref())?;
            }
            Order::Forget(name) => self.apps().forget(name)?,
            Order::Maintenance(order) => maintenance::order(cx, order)?,
        }
        self.cx.needs_allocation = true;
        Ok(())
    }
}

fn check_roles(count: usize) -> Result<(), Refusal> {
    if count > MAX_ROLES {
        return Err(Refusal::Conflict(format!("{MAX_ROLES} roles may have weights or quotas")));
    }
    Ok(())
}

fn set_weights(cx: &mut Context, weights: &[(Role, u64)]) -> Result<(), Refusal> {
    if weights.iter().any(|(_, weight)| *weight == 0) {
        return Err(Refusal::Invalid("a weight must be at least 0.001".into()));
    }
    let known = &cx.cluster.registry.weights;
    check_roles(
        known.len() + weights.iter().filter(|(role, _)| !known.contains_key(role)).count(),
    )?;
    for (role, weight) in weights {
        cx.record(Change::Weight(role.clone(), *weight));
    }
    Ok(())
}

fn set_quotas(cx: &mut Context, quotas: &[(Role, Vec<(Text, u64)>)]) -> Result<(), Refusal> {
    let known = &cx.cluster.registry.quotas;
    check_roles(known.len() + quotas.iter().filter(|(role, _)| !known.contains_key(role)).count())?;
    for (role, limits) in quotas {
        cx.record(Change::Quota(role.clone(), limits.clone()));
    }

    // Outstanding offers may exceed the new limits.
    let has_quota = |role: &Role| quotas.iter().any(|(limited, _)| limited == role);
    let frameworks = cx.cluster.frameworks.keys();
    let hit = frameworks.filter(|id| cx.cluster.info(id).roles.iter().any(has_quota));
    for id in hit.cloned().collect::<Vec<_>>() {
        cx.rescind_of(&id);
    }
    Ok(())
}
