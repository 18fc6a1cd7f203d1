//! Decides from the view whether an agent is admitted, and what the registry keeps of one that has left.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_codec::{encode, to_vec};

use super::proposals::PROPOSAL_BYTES;
use crate::routes::REST_MS;
use crate::{
    Admission, AgentId, AgentInfo, Cluster, Registration, Registry, Report, Standing, ToAgent,
    check_name,
};

const MAX_AGENTS: usize = 20_000;
const MAX_INFO_BYTES: usize = 16 << 10;
/// Number of gone agents that stay in the registry with their tasks.
const MAX_GONE: usize = 100;

/// The rejection to send if this agent cannot be admitted.
pub(super) fn rejection(
    cluster: &Cluster,
    Registration { id, cluster: joined, info, .. }: &Registration,
) -> Option<ToAgent> {
    let refused = |why: String| Some(ToAgent::Refused(why.into()));
    let bytes = to_vec(info);
    if check_name("", id).is_err() || bytes.len() > MAX_INFO_BYTES {
        return refused("the agent's id, resources or attributes are too long".into());
    }
    if joined.is_some() && *joined != cluster.registry.cluster {
        return refused("its directory belongs to another cluster".into());
    }
    match cluster.registry.agents.get(id) {
        // `ToAgent::Gone` would make the agent return under a new id and take tasks again.
        Some(_) if cluster.is_retired(id) => {
            refused(format!("it was drained for good; reactivate agent {id} to let it return"))
        }
        Some(admission) if admission.standing == Standing::Gone => Some(ToAgent::Gone),
        // The agent was admitted once but is no longer recorded, so it was declared gone long
        // ago.
        None if joined.is_some() => Some(ToAgent::Gone),
        _ if cluster.nodes.has_left(info) => {
            refused("its node is not a member of the cluster".into())
        }
        Some(admission) if !info.resources.contains(&admission.reserved.reserved_for(None)) => {
            refused(format!(
                "the agent no longer has the resources that are reserved on it: {}",
                admission.reserved
            ))
        }
        Some(_) => None,
        None if cluster.agents.len() >= MAX_AGENTS => {
            refused(format!("the cluster has {MAX_AGENTS} agents"))
        }
        None => None,
    }
}

/// Whether this agent has just taken over addresses from another one.
pub(super) fn has_predecessor(cluster: &Cluster, id: &AgentId) -> bool {
    let Admission { info, since_ms, .. } = &**cluster.admission(id);
    if cluster.now_ms >= since_ms + REST_MS {
        return false;
    }

    // An agent that still answers has its directory, and its own rests.
    let answers = |other| {
        cluster.agents.get(other).is_some_and(|view| view.link.is_some() && !view.is_silent)
    };
    let shares_port = |other: &AgentInfo| {
        info.resources.without(&other.resources).ports().ne(info.resources.ports())
    };
    cluster.registry.agents.iter().any(|(other, admission)| {
        admission.info.hostname == info.hostname
            && other != id
            && !answers(other)
            && shares_port(&admission.info)
    })
}

/// The registry's entry for an agent that becomes unreachable or gone now.
pub(super) fn after_leaving(cluster: &Cluster, id: &AgentId, standing: Standing) -> Arc<Admission> {
    // A disconnected scheduler must also learn of tasks whose end it has not received.
    let is_away = |report: &Report| {
        cluster.frameworks.get(&report.task.key.0).is_some_and(|view| view.link.is_none())
    };
    let is_open =
        |report: &&Report| report.is_live() || standing == Standing::Gone && is_away(report);
    let open = cluster.agents[id].tasks.values().filter(is_open).map(|report| report.task.clone());

    let mut bytes = Vec::new();
    let tasks = open.take_while(|task| {
        encode(task, &mut bytes);
        bytes.len() < PROPOSAL_BYTES
    });
    let before = Admission::clone(cluster.admission(id));
    Arc::new(Admission { standing, since_ms: cluster.now_ms, tasks: tasks.collect(), ..before })
}

/// The gone agent that must be forgotten to make room for another.
pub(super) fn gone_to_forget(registry: &Registry) -> Option<AgentId> {
    let gone = registry.agents.iter().filter(|(_, admission)| admission.standing == Standing::Gone);
    if gone.clone().count() < MAX_GONE {
        return None;
    }
    gone.min_by_key(|(_, admission)| admission.since_ms).map(|(id, _)| id.clone())
}
