//! The master's view as Mesos shows it: for the operator API, `/state` and `/metrics/snapshot`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::{Extension, extract};
use serde_json::{Value, json};
use synod_node::RequestContext;
use synod_tasks::{
    AgentId, AgentView, Amount, BUILT_IN, Cluster, FrameworkId, FrameworkInfo, Report, Resources,
    Standing, State,
};
use synod_tasks_client::write::{self, id, merged, sparse, units};

use crate::VERSION;
use crate::pump::Front;
use crate::request::{Answer, AtMaster, json};
use crate::scheduler::write_offer;

pub(crate) fn master_info(front: &Front) -> Value {
    let address = front.address(front.me).unwrap_or_default();
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let port = port.parse::<u16>().unwrap_or_default();
    let address = json!({ "hostname": host, "port": port });
    json!({ "id": front.me.to_string(), "ip": 0, "port": port, "hostname": host, "version": VERSION, "address": address })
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

pub(crate) fn framework_info(framework: &FrameworkId, info: &FrameworkInfo) -> Value {
    merged(&info.json, json!({ "id": id(framework) }))
}

pub(crate) fn framework(id: &FrameworkId, info: &FrameworkInfo, is_connected: bool) -> Value {
    json!({ "framework_info": framework_info(id, info), "active": is_connected, "connected": is_connected })
}

pub(crate) fn sum<'a>(parts: impl Iterator<Item = &'a Resources>) -> Resources {
    let mut sum = Resources::default();
    parts.for_each(|part| sum.add(part));
    sum
}

pub(crate) fn used(agent: &AgentView) -> Resources {
    sum(agent.uses().map(|(_, _, used)| used))
}

fn offered(agent: &AgentView) -> Resources {
    sum(agent.offers.values().map(|offer| &offer.resources))
}

fn admitted(cluster: &Cluster) -> impl Iterator<Item = (&AgentId, &AgentView)> {
    let agents = cluster.agents.iter().map(|(id, agent)| (id, &**agent));
    agents.filter(|(id, _)| cluster.admission(id).standing == Standing::Admitted)
}

/// The tasks that run or may, those that are unreachable, and those that have ended, under the names of Mesos.
fn by_list(cluster: &Cluster) -> impl Iterator<Item = (&'static str, &AgentId, &Report)> {
    let known = cluster.tasks().map(|(agent, report)| {
        (
            if report.status.state == State::Unreachable { "unreachable_tasks" } else { "tasks" },
            agent,
            report,
        )
    });
    known.chain(cluster.ended.iter().map(|(agent, report)| ("completed_tasks", agent, report)))
}

fn push(list: &mut Value, one: Value) {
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
            "active": agent.link.is_some(),
            "version": VERSION,
            "total_resources": write::resources(&agent.total, None, true),
            "allocated_resources": write::resources(&used(agent), None, true),
            "offered_resources": write::resources(&offered(agent), None, true),
        });
        push(&mut lists["agents"], one);
    }
    lists
}

pub(crate) fn frameworks(cluster: &Cluster) -> Value {
    let all = cluster.frameworks.iter().map(|(id, view)| {
        let mut one = framework(id, cluster.info(id), view.link.is_some());
        let offers = view.offers.iter().map(|(offer, agent)| &cluster.agents[agent].offers[offer]);
        one["offers"] = offers.map(|offer| write_offer(offer, true)).collect();
        one
    });
    let built_in = json!({ "id": id(BUILT_IN), "name": BUILT_IN, "user": "" });
    let built_in = json!({ "framework_info": built_in, "active": true, "connected": true });
    json!({ "frameworks": Value::from_iter(all.chain(has_apps(cluster).then_some(built_in))) })
}

fn has_apps(cluster: &Cluster) -> bool {
    !cluster.registry.apps.is_empty()
}

pub(crate) fn executors(cluster: &Cluster) -> Value {
    let all = cluster.agents.iter().flat_map(|(agent, view)| {
        view.containers.values().map(|container| {
            let info = merged(
                &container.executor.json,
                json!({ "framework_id": id(&container.framework) }),
            );
            json!({ "executor_info": info, "agent_id": id(agent) })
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
pub(crate) fn flat(resources: &Resources) -> Value {
    let all = resources.reserved_for(None);
    let flat = all.iter().map(|resource| match &resource.amount {
        Amount::Scalar(value) => (&*resource.name, json!(units(*value))),
        Amount::Ranges(ranges) => {
            let ranges: Vec<_> =
                ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
            (&*resource.name, json!(format!("[{}]", ranges.join(", "))))
        }
    });
    flat.collect()
}

pub(crate) async fn legacy(master: AtMaster) -> Answer {
    let leader = master_info(&master.0);
    master.look(move |cluster| json(&write_legacy(cluster, &leader))).await
}

fn write_legacy(cluster: &Cluster, leader: &Value) -> Value {
    let lists = |id: &str, name: &str, is_active| json!({ "id": id, "name": name, "active": is_active, "tasks": [], "unreachable_tasks": [], "completed_tasks": [] });
    let all = cluster
        .frameworks
        .iter()
        .map(|(id, view)| (&**id, lists(id, &cluster.info(id).name, view.link.is_some())));
    let built_in = has_apps(cluster).then(|| (BUILT_IN, lists(BUILT_IN, BUILT_IN, true)));
    let mut frameworks: BTreeMap<_, _> = all.chain(built_in).collect();
    for (list, agent, Report { task, status, .. }) in by_list(cluster) {
        let Some(framework) = frameworks.get_mut(&*task.key.0) else { continue };
        let one = json!({
            "id": task.key.1,
            "name": task.name,
            "framework_id": task.key.0,
            "executor_id": task.executor.as_deref().unwrap_or_default(),
            "slave_id": agent,
            "state": write::state(status.state),
            "role": task.role,
            "resources": flat(&task.resources),
            "statuses": [sparse(json!({ "state": write::state(status.state), "timestamp": units(status.at_ms), "healthy": status.healthy }))],
        });
        push(&mut framework[list], one);
    }
    let slaves = admitted(cluster).map(|(id, agent)| {
        let info = &cluster.admission(id).info;
        json!({
            "id": id,
            "hostname": info.hostname,
            "active": agent.link.is_some(),
            "attributes": info.attributes,
            "resources": flat(&agent.total),
            "used_resources": flat(&used(agent)),
            "offered_resources": flat(&offered(agent)),
        })
    });
    let mut state = json!({
        "version": VERSION,
        "elected_time": units(cluster.since_ms),
        "id": leader["id"],
        "hostname": leader["hostname"],
        "leader_info": leader,
        "activated_slaves": cluster.agents.values().filter(|agent| agent.link.is_some()).count(),
    });
    (state["slaves"], state["frameworks"]) = (slaves.collect(), frameworks.into_values().collect());
    state
}

/// The master's metrics, all of them gauges.
pub(crate) fn metrics(cluster: &Cluster) -> BTreeMap<String, f64> {
    let connected = || cluster.agents.values().filter(|agent| agent.link.is_some());
    let subscribed = cluster.frameworks.values().filter(|view| view.link.is_some()).count();
    let mut states = [0; write::STATES.len()];
    cluster.tasks().for_each(|(_, report)| states[report.status.state as usize] += 1);
    let counts = [
        ("elected", 1),
        ("slaves_active", connected().count()),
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
