//! The routes that Mesos had before its v1 APIs, which its command-line tools still use. Ids are
//! plain strings here, agents are called slaves, and resources are objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::routing::{get, post};
use serde_json::{Value, json};
use synod_engine::SmallMap;
use synod_tasks_client::api::to_json;
use synod_tasks_client::write::{self, sparse, units};
use synod_tasks_core::{
    AgentId, AgentView, BUILT_IN, Cluster, FrameworkId, FrameworkView, Offer, Report, Resources,
};

use crate::pump::Front;
use crate::request::{self, Answer, AtMaster, bad, json, parameter};
use crate::state::{self, admitted, by_list, offered, push, used};
use crate::{VERSION, maintenance};

/// Number of entries of `/tasks` if the request has no `limit`.
const DEFAULT_LIMIT: usize = 100;

/// As in Mesos, each route is also served below `/master`.
pub(crate) fn routes() -> Router<Arc<Front>> {
    let routes = [
        ("/state", get(whole_state)),
        ("/slaves", get(slaves)),
        ("/tasks", get(tasks)),
        ("/frameworks", get(frameworks)),
        // Mesos accepts any longer path, and its own command-line tool sends this one.
        ("/frameworks/", get(frameworks)),
        ("/health", get(async || ())),
        ("/redirect", get(request::redirect)),
        ("/maintenance/schedule", get(maintenance::get_schedule).post(maintenance::post_schedule)),
        ("/maintenance/status", get(maintenance::get_status)),
        ("/machine/down", post(maintenance::machine_down)),
        ("/machine/up", post(maintenance::machine_up)),
    ];
    routes.into_iter().fold(Router::new(), |router, (path, handler)| {
        router.route(path, handler.clone()).route(&format!("/master{path}"), handler)
    })
}

/// A filter that passes every id unless the query has `key`.
fn selection(uri: &Uri, key: &str) -> impl Fn(&str) -> bool + use<> {
    let selected = parameter(uri, key);
    move |id| selected.as_deref().is_none_or(|selected| selected == id)
}

async fn whole_state(master: AtMaster) -> Answer {
    let leader = state::master_info(&master.0);
    master.look(move |cluster| json(&write_state(cluster, &leader))).await
}

fn write_state(cluster: &Cluster, leader: &Value) -> Value {
    let admitted_count = admitted(cluster).count();
    let active = admitted(cluster).filter(|(id, _)| state::is_active(cluster, id)).count();
    let mut state = json!({
        "version": VERSION,
        "elected_time": units(cluster.since_ms),
        "id": leader["id"],
        "pid": leader["pid"],
        "hostname": leader["hostname"],
        "leader": leader["pid"],
        "leader_info": leader,
        "activated_slaves": active,
        "deactivated_slaves": admitted_count - active,
        "unreachable_slaves": cluster.agents.len() - admitted_count,
        "completed_frameworks": [],
        "unregistered_frameworks": [],
        "orphan_tasks": [],
    });
    state["slaves"] = admitted(cluster).map(|(id, view)| write_slave(cluster, id, view)).collect();
    state["frameworks"] = write_frameworks(cluster, |_| true);
    state
}

async fn slaves(master: AtMaster, uri: Uri) -> Answer {
    let is_selected = selection(&uri, "slave_id");
    let write = move |cluster: &Cluster| {
        let mut lists = json!({ "slaves": [], "recovered_slaves": [] });
        for (id, agent) in admitted(cluster).filter(|(id, _)| is_selected(id)) {
            let mut slave = write_slave(cluster, id, agent);
            let full = |resources: &Resources| write::resources(resources, None, false);
            let reserved = reservations(&agent.total).into_iter();
            slave["reserved_resources_full"] =
                reserved.map(|(role, resources)| (role, full(&resources))).collect();
            slave["unreserved_resources_full"] = full(&unreserved(&agent.total));
            slave["used_resources_full"] = full(&used(agent));
            slave["offered_resources_full"] = full(&offered(agent));
            let list = if agent.session.is_some() { "slaves" } else { "recovered_slaves" };
            push(&mut lists[list], slave);
        }
        json(&lists)
    };
    master.look(write).await
}

fn write_slave(cluster: &Cluster, id: &AgentId, agent: &AgentView) -> Value {
    let admission = cluster.admission(id);
    let reserved = reservations(&agent.total).into_iter();
    let reserved: Value = reserved.map(|(role, resources)| (role, flat(&resources))).collect();
    // Agents listen on no port.
    sparse(json!({
        "id": id,
        "pid": format!("slave(1)@{}:0", admission.info.hostname),
        "hostname": admission.info.hostname,
        "port": 0,
        "attributes": admission.info.shown_attributes(),
        "registered_time": units(admission.since_ms),
        "resources": flat(&agent.total),
        "used_resources": flat(&used(agent)),
        "offered_resources": flat(&offered(agent)),
        "reserved_resources": reserved,
        "unreserved_resources": flat(&unreserved(&agent.total)),
        "active": state::is_active(cluster, id),
        "deactivated": maintenance::is_deactivated(cluster, id),
        "drain_info": maintenance::drain_info(cluster, id),
        "version": VERSION,
        "capabilities": [],
    }))
}

fn reservations(resources: &Resources) -> BTreeMap<String, Resources> {
    let mut by_role = BTreeMap::<_, Resources>::new();
    for resource in resources.iter() {
        if let Some(role) = &resource.role {
            let one = [resource.clone()].into_iter().collect();
            by_role.entry(role.to_string()).or_default().add(&one);
        }
    }
    by_role
}

fn unreserved(resources: &Resources) -> Resources {
    resources.iter().filter(|resource| resource.role.is_none()).cloned().collect()
}

/// Like [`state::flat`], with the four standard resources always present.
fn flat(resources: &Resources) -> Value {
    write::merged(
        r#"{"cpus":0.0,"gpus":0.0,"mem":0.0,"disk":0.0}"#,
        to_json(&state::flat(resources)),
    )
}

async fn tasks(master: AtMaster, uri: Uri) -> Answer {
    let number = |key| {
        let number = parameter(&uri, key).map(|text| text.parse::<i64>()).transpose();
        number.map_err(|_| format!("?{key}= must be a whole number"))
    };
    // A negative limit means all.
    let count = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    let limit = number("limit").map_err(bad)?.map_or(DEFAULT_LIMIT, count);
    let offset = number("offset").map_err(bad)?.map_or(0, count);
    let is_ascending = parameter(&uri, "order").is_some_and(|order| order == "asc");
    let (is_framework, is_task) = (selection(&uri, "framework_id"), selection(&uri, "task_id"));
    let write = move |cluster: &Cluster| {
        let is_selected =
            |report: &Report| is_framework(&report.task.key.0) && is_task(&report.task.key.1);
        let mut tasks: Vec<_> =
            by_list(cluster).filter(|(_, _, report)| is_selected(report)).collect();
        tasks.sort_by_key(|(_, _, report)| report.status.at_ms);
        if !is_ascending {
            tasks.reverse();
        }
        let page = tasks.into_iter().skip(offset).take(limit);
        let page: Value = page.map(|(_, agent, report)| write_task(agent, report)).collect();
        json(&Value::from_iter([("tasks", page)]))
    };
    master.look(write).await
}

fn write_task(agent: &AgentId, Report { task, status, .. }: &Report) -> Value {
    let latest = sparse(json!({
        "state": write::state(status.state),
        "timestamp": units(status.at_ms),
        "healthy": status.healthy,
        "container_status": { "container_id": write::id(&task.container.to_string()) },
    }));
    json!({
        "id": task.key.1,
        "name": task.name,
        "framework_id": task.key.0,
        "executor_id": task.executor.as_deref().unwrap_or_default(),
        "slave_id": agent,
        "state": write::state(status.state),
        "role": task.role,
        "resources": flat(&task.resources),
        "statuses": [latest],
    })
}

async fn frameworks(master: AtMaster, uri: Uri) -> Answer {
    let is_selected = selection(&uri, "framework_id");
    let write = move |cluster: &Cluster| {
        let mut lists = json!({ "completed_frameworks": [], "unregistered_frameworks": [] });
        lists["frameworks"] = write_frameworks(cluster, is_selected);
        json(&lists)
    };
    master.look(write).await
}

fn write_frameworks(cluster: &Cluster, is_selected: impl Fn(&str) -> bool) -> Value {
    let mut used = SmallMap::<&FrameworkId, Resources>::new();
    for (_, framework, resources) in cluster.agents.values().flat_map(|agent| agent.uses()) {
        used.entry(framework).or_default().add(resources);
    }
    let built_in = state::has_apps(cluster).then(|| FrameworkId::from(BUILT_IN));
    let ids = cluster.frameworks.keys().chain(&built_in).filter(|id| is_selected(id));
    let mut all: BTreeMap<_, _> = ids
        .map(|id| (id, write_framework(cluster, id, &used.remove(id).unwrap_or_default())))
        .collect();
    for (list, agent, report) in by_list(cluster) {
        if let Some(framework) = all.get_mut(&report.task.key.0) {
            push(&mut framework[list], write_task(agent, report));
        }
    }
    for (agent, view) in &cluster.agents {
        for container in view.containers.values() {
            let Some(framework) = all.get_mut(&container.framework) else { continue };
            let mut executor = write::executor_info(container);
            executor["executor_id"] = json!(container.executor.id);
            executor["framework_id"] = json!(container.framework);
            executor["resources"] = flat(&container.executor.resources);
            executor["slave_id"] = json!(agent);
            push(&mut framework["executors"], executor);
        }
    }
    all.into_values().collect()
}

/// A framework with empty lists of tasks and executors. The built-in one has no view.
fn write_framework(cluster: &Cluster, id: &FrameworkId, used: &Resources) -> Value {
    let view = cluster.frameworks.get(id).map(|view| &**view);
    let offers: Vec<_> = view.into_iter().flat_map(|view| state::offers(cluster, view)).collect();
    let offered = state::sum(offers.iter().map(|offer| &offer.resources));
    let described = cluster.registry.frameworks.get(id);
    let info = write::framework_info(id, described.map_or("{}", |info| &info.json));
    let text = |key| info[key].as_str().unwrap_or_default();
    let capabilities = info["capabilities"].as_array().into_iter().flatten();
    let capabilities: Vec<_> = capabilities.filter_map(|entry| entry["type"].as_str()).collect();
    let is_multi_role = capabilities.contains(&"MULTI_ROLE");
    let is_connected = view.is_none_or(|view| view.link.is_some());
    let since_ms = view.and_then(|view| view.subscribed_ms).unwrap_or(cluster.since_ms);
    sparse(json!({
        "id": id,
        "name": text("name"),
        "user": text("user"),
        "hostname": text("hostname"),
        "webui_url": text("webui_url"),
        "principal": info["principal"],
        "labels": info["labels"]["labels"],
        "capabilities": capabilities,
        "role": (!is_multi_role).then(|| info["role"].as_str().unwrap_or("*")),
        "roles": described.filter(|_| is_multi_role).map(|info| &info.roles),
        "failover_timeout": units(described.map_or(0, |info| info.failover_ms)),
        "checkpoint": true,
        "active": is_connected,
        "connected": is_connected,
        "recovered": view.is_some_and(FrameworkView::is_recovered),
        "registered_time": units(since_ms),
        "unregistered_time": 0.0,
        "resources": flat(&state::sum([used, &offered].into_iter())),
        "used_resources": flat(used),
        "offered_resources": flat(&offered),
        "offers": Value::from_iter(offers.into_iter().map(write_offer)),
        "tasks": [],
        "unreachable_tasks": [],
        "completed_tasks": [],
        "executors": [],
    }))
}

fn write_offer(offer: &Offer) -> Value {
    json!({
        "id": offer.id,
        "framework_id": offer.framework,
        "slave_id": offer.agent,
        "allocation_info": { "role": offer.role },
        "resources": flat(&offer.resources),
    })
}
