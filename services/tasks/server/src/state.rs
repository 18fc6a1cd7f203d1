//! The master's view as Mesos shows it: for the operator API and `/metrics/snapshot`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::{Extension, extract};
use serde_json::{Value, json};
use synod_http::RequestContext;
use synod_tasks_client::api::{self, Amounts};
use synod_tasks_client::write::{self, id, sparse, units};
use synod_tasks_core::{
    AgentId, AgentView, Amount, BUILT_IN, Cluster, FrameworkView, Offer, Report, Resources,
    Standing, State,
};

use crate::pump::Front;
use crate::request::{Answer, AtMaster, json};
use crate::scheduler::write_offer;
use crate::{VERSION, maintenance};

/// An `Address`. `ip` is used if `host` is a name.
pub(crate) fn address(host: &str, ip: Option<IpAddr>, port: u16) -> Value {
    let ip = host.trim_matches(['[', ']']).parse().ok().or(ip);
    sparse(json!({ "hostname": host, "ip": ip.map(|ip| ip.to_string()), "port": port }))
}

pub(crate) fn master_info(front: &Front) -> Value {
    let own = front.address(front.me).unwrap_or_default();
    let (host, port) = own.rsplit_once(':').unwrap_or_default();
    let port = port.parse::<u16>().unwrap_or_default();
    json!({
        "id": front.me.to_string(),
        // Mesos sends the four bytes in network order, read as a little-endian number.
        "ip": host.parse::<Ipv4Addr>().map_or(0, |ip| u32::from_le_bytes(ip.octets())),
        "port": port,
        "pid": format!("master@{own}"),
        "hostname": host,
        "version": VERSION,
        "address": address(host, None, port),
        "capabilities": [{ "type": "AGENT_DRAINING" }, { "type": "QUOTA_V2" }],
    })
}

pub(crate) fn status(agent: &AgentId, Report { task, status, .. }: &Report) -> Value {
    write::status(&task.key.1, Some(agent), task.executor.as_deref(), status)
}

pub(crate) fn task(agent: &AgentId, report: &Report) -> Value {
    let task = &report.task;
    sparse(json!({
        "name": task.name,
        "task_id": id(&task.key.1),
        "framework_id": id(&task.key.0),
        "executor_id": task.executor.as_deref().map(id),
        "agent_id": id(agent),
        "state": write::state(report.status.state),
        "resources": write::resources(&task.resources, Some(&task.role), true),
        "statuses": [status(agent, report)],
    }))
}

/// An entry of `GET_FRAMEWORKS`, for a framework that has subscribed with this master.
pub(crate) fn framework(id: &str, info: &str, is_connected: bool) -> Value {
    let info = write::framework_info(id, info);
    json!({ "framework_info": info, "active": is_connected, "connected": is_connected, "recovered": false })
}

pub(crate) fn offers<'a>(
    cluster: &'a Cluster,
    framework: &'a FrameworkView,
) -> impl Iterator<Item = &'a Offer> {
    framework.offers.iter().map(|(offer, agent)| &*cluster.agents[agent].offers[offer])
}

/// Whether the agent's resources may be offered.
pub(crate) fn is_active(cluster: &Cluster, agent: &AgentId) -> bool {
    cluster.agents[agent].link.is_some() && !maintenance::is_deactivated(cluster, agent)
}

pub(crate) fn sum<'a>(parts: impl Iterator<Item = &'a Resources>) -> Resources {
    let mut sum = Resources::default();
    parts.for_each(|part| sum.add(part));
    sum
}

pub(crate) fn used(agent: &AgentView) -> Resources {
    sum(agent.uses().map(|(_, _, used)| used))
}

pub(crate) fn offered(agent: &AgentView) -> Resources {
    sum(agent.offers.values().map(|offer| &offer.resources))
}

pub(crate) fn admitted(cluster: &Cluster) -> impl Iterator<Item = (&AgentId, &AgentView)> {
    let agents = cluster.agents.iter().map(|(id, agent)| (id, &**agent));
    agents.filter(|(id, _)| cluster.admission(id).standing == Standing::Admitted)
}

/// The tasks that run or may, those that are unreachable, and those that have ended, under the names of Mesos.
pub(crate) fn by_list(
    cluster: &Cluster,
) -> impl Iterator<Item = (&'static str, &AgentId, &Report)> {
    let known = cluster.tasks().map(|(agent, report)| {
        (
            if report.status.state == State::Unreachable { "unreachable_tasks" } else { "tasks" },
            agent,
            report,
        )
    });
    known.chain(cluster.ended.iter().map(|(agent, report)| ("completed_tasks", agent, report)))
}

pub(crate) fn push(list: &mut Value, one: Value) {
    list.as_array_mut().expect("it was made as a list").push(one);
}

pub(crate) fn tasks(cluster: &Cluster) -> Value {
    let mut lists = json!({ "tasks": [], "unreachable_tasks": [], "completed_tasks": [] });
    by_list(cluster).for_each(|(list, agent, report)| push(&mut lists[list], task(agent, report)));
    lists
}

pub(crate) fn agents(cluster: &Cluster) -> Value {
    let mut lists = json!({ "agents": [], "recovered_agents": [] });
    for (id, agent) in admitted(cluster) {
        let info = write::agent(id, &cluster.admission(id).info);
        if agent.session.is_none() {
            push(&mut lists["recovered_agents"], info);
            continue;
        }
        let one = json!({
            "agent_info": info,
            "active": is_active(cluster, id),
            "deactivated": maintenance::is_deactivated(cluster, id),
            "drain_info": maintenance::drain_info(cluster, id),
            "registered_time": write::nanoseconds(cluster.admission(id).since_ms),
            "version": VERSION,
            "total_resources": write::resources(&agent.total, None, true),
            "allocated_resources": write::resources(&used(agent), None, true),
            "offered_resources": write::resources(&offered(agent), None, true),
        });
        push(&mut lists["agents"], sparse(one));
    }
    lists
}

pub(crate) fn frameworks(cluster: &Cluster) -> Value {
    let all = cluster.frameworks.iter().map(|(id, view)| {
        let mut one = framework(id, &cluster.info(id).json, view.link.is_some());
        one["recovered"] = view.is_recovered().into();
        one["offers"] = offers(cluster, view).map(|offer| write_offer(offer, None, true)).collect();
        let inverse = view.inverse_offers.values().filter(|status| status.is_outstanding);
        one["inverse_offers"] =
            inverse.map(|status| maintenance::write_inverse_offer(&status.offer)).collect();
        one
    });
    let built_in = has_apps(cluster).then(|| framework(BUILT_IN, "{}", true));
    json!({ "frameworks": Value::from_iter(all.chain(built_in)) })
}

pub(crate) fn has_apps(cluster: &Cluster) -> bool {
    !cluster.registry.apps.is_empty()
}

pub(crate) fn executors(cluster: &Cluster) -> Value {
    let all = cluster.agents.iter().flat_map(|(agent, view)| {
        view.containers.values().map(|container| {
            json!({ "executor_info": write::executor_info(container), "agent_id": id(agent) })
        })
    });
    json!({ "executors": Value::from_iter(all) })
}

pub(crate) fn all(cluster: &Cluster) -> Value {
    let parts = [
        ("get_tasks", tasks(cluster)),
        ("get_executors", executors(cluster)),
        ("get_frameworks", frameworks(cluster)),
        ("get_agents", agents(cluster)),
    ];
    parts.into_iter().collect()
}

/// Resources as `/state` has them: `{"cpus": 1.0, "ports": "[80-81]"}`.
pub(crate) fn flat(resources: &Resources) -> Amounts {
    let all = resources.reserved_for(None);
    let flat = all.iter().map(|resource| match &resource.amount {
        Amount::Scalar(value) => (resource.name.clone(), api::Amount::Scalar(units(*value))),
        Amount::Ranges(ranges) => {
            let ranges: Vec<_> =
                ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
            (resource.name.clone(), api::Amount::Ranges(format!("[{}]", ranges.join(", "))))
        }
    });
    flat.collect()
}

/// The master's metrics, all of them gauges.
pub(crate) fn metrics(cluster: &Cluster) -> BTreeMap<String, f64> {
    let connected = || cluster.agents.values().filter(|agent| agent.link.is_some());
    let subscribed = cluster.frameworks.values().filter(|view| view.link.is_some()).count();
    let mut states = [0; write::STATES.len()];
    cluster.tasks().for_each(|(_, report)| states[report.status.state as usize] += 1);
    let counts = [
        ("elected", 1),
        ("slaves_active", cluster.agents.keys().filter(|id| is_active(cluster, id)).count()),
        ("slaves_connected", connected().count()),
        ("slaves_disconnected", admitted(cluster).count() - connected().count()),
        ("slaves_unreachable", cluster.agents.len() - admitted(cluster).count()),
        ("frameworks_active", subscribed),
        ("frameworks_connected", subscribed),
        ("frameworks_disconnected", cluster.frameworks.len() - subscribed),
        ("outstanding_offers", cluster.frameworks.values().map(|view| view.offers.len()).sum()),
        ("tasks_staging", states[State::Staging as usize]),
        ("tasks_starting", states[State::Starting as usize]),
        ("tasks_running", states[State::Running as usize]),
        ("tasks_killing", states[State::Killing as usize]),
        ("tasks_unreachable", states[State::Unreachable as usize]),
    ];
    let mut metrics: BTreeMap<_, _> =
        counts.map(|(name, count)| (format!("master/{name}"), count as f64)).into();
    metrics.insert("master/uptime_secs".into(), units(cluster.now_ms - cluster.since_ms));
    metrics.insert("synod/elected_time_secs".into(), units(cluster.since_ms));
    for name in ["cpus", "mem", "disk", "gpus"] {
        let unused =
            connected().map(|agent| agent.free.scalar(name) + offered(agent).scalar(name)).sum();
        let total = cluster.total.scalar(name);
        let (used, total) = (units(total.saturating_sub(unused)), units(total));
        let share = if total > 0.0 { used / total } else { 0.0 };
        metrics.extend(
            [("total", total), ("used", used), ("percent", share)]
                .map(|(what, value)| (format!("master/{name}_{what}"), value)),
        );
    }
    metrics
}

/// Serves this node's own metrics, as in Mesos. A standby reports only that it is not elected.
pub(crate) async fn snapshot(
    extract::State(front): extract::State<Arc<Front>>,
    Extension(visit): Extension<RequestContext>,
) -> Answer {
    if !*front.leading.borrow() {
        return Ok(json(&json!({ "master/elected": 0.0 })));
    }
    AtMaster(front, visit).look(|cluster| json(&json!(metrics(cluster)))).await
}
