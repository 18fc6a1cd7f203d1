//! Reserves resources of an agent for a role, on request of an operator or a scheduler.

use alloc::format;
use alloc::sync::Arc;

use super::context::Context;
use crate::registry::Change;
use crate::{Admission, AgentId, Order, Refusal, Resources};

/// Maximum reservations per agent, counting each role's part of each resource.
const MAX_RESERVATIONS: usize = 64;

/// Carries out an operator's [`Order::Reserve`] or [`Order::Unreserve`].
pub(super) fn order(
    cx: &mut Context,
    id: &AgentId,
    resources: &Resources,
    order: &Order,
) -> Result<(), Refusal> {
    let agent = cx
        .cluster
        .agents
        .get(id)
        .ok_or_else(|| Refusal::Unknown(format!("there is no agent {id}")))?;
    if agent.link.is_none() {
        return Err(Refusal::Conflict(format!("agent {id} is not connected")));
    }
    if resources.iter().any(|resource| resource.role.is_none()) {
        return Err(Refusal::Invalid("each resource must name a role".into()));
    }

    cx.cluster.count(id);
    let agent = &cx.cluster.agents[id];
    let mut unused = agent.free.clone();
    agent.offers.values().for_each(|offer| unused.add(&offer.resources));
    let is_done = match order {
        Order::Reserve(..) => reserve(cx, id, &mut unused, resources),
        _ => unreserve(cx, id, &mut unused, resources),
    };
    if !is_done {
        let why = format!("agent {id} has {unused} unused, or too many reservations");
        return Err(Refusal::Conflict(why));
    }
    cx.rescind_at(id);
    Ok(())
}

/// Creates the reservations `reserved` from the unreserved resources in `pool`, if they
/// suffice.
pub(super) fn reserve(
    cx: &mut Context,
    id: &AgentId,
    pool: &mut Resources,
    reserved: &Resources,
) -> bool {
    let mut all = cx.cluster.admission(id).reserved.clone();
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
    set_reserved(cx, id, all);
    true
}

/// Releases the reservations `reserved`, if `pool` has them.
pub(super) fn unreserve(
    cx: &mut Context,
    id: &AgentId,
    pool: &mut Resources,
    reserved: &Resources,
) -> bool {
    let is_possible = pool.take(reserved);
    if is_possible {
        pool.add(&reserved.reserved_for(None));
        set_reserved(cx, id, cx.cluster.admission(id).reserved.without(reserved));
    }
    is_possible
}

fn set_reserved(cx: &mut Context, id: &AgentId, reserved: Resources) {
    let admission = Admission { reserved, ..(**cx.cluster.admission(id)).clone() };
    cx.record(Change::Agent(id.clone(), Arc::new(admission)));
    cx.cluster.agents.note_change(id);
}
