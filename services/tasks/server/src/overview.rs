//! The master's view as `synod tasks` and the page show it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_rights::Kind;
use synod_tasks_client::api::{self, AgentState, Overview};
use synod_tasks_client::write::units;
use synod_tasks_core::{
    AgentId, AgentView, App, Cluster, ContainerId, Report, Standing, Task, Text,
};

use crate::access::Access;
use crate::owners::name_of;
use crate::periodic::next_run;
use crate::pump::Front;
use crate::state::{flat, used};
use crate::updates::{mode, progress};

/// Further tasks are only counted.
const MAX_TASKS: usize = 10_000;

/// The name of each agent.
type Names<'a> = BTreeMap<&'a AgentId, String>;

/// The tasks of the app, framework or task called `name`, or all; those that have not ended first.
fn tasks<'a>(cluster: &'a Cluster, name: Option<&str>) -> Vec<(&'a AgentId, Report)> {
    let slots = cluster.registry.apps.values().flat_map(|app| app.slots.values());
    // The registry keeps the end of each instance's last task across changes of master.
    let ends = slots.filter_map(|slot| {
        Some((
            &slot.agent,
            Report { task: slot.task.clone(), status: slot.end.clone()?, pending: None },
        ))
    });
    let known = cluster.tasks().chain(cluster.ended.iter().map(|(agent, report)| (agent, report)));
    let is_app = name.is_some_and(|name| cluster.registry.apps.contains_key(&name.into()));
    let matches = |Report { task, .. }: &Report| {
        let framework = cluster.registry.frameworks.get(&task.key.0).map(|info| &*info.name);
        name.is_none_or(|name| match is_app {
            true => &*task.key.0 == synod_tasks_core::BUILT_IN && &*task.name == name,
            false => {
                [&*task.name, &task.key.1, &task.key.0].contains(&name) || framework == Some(name)
            }
        })
    };
    let mut seen = BTreeSet::new();
    let all = known
        .map(|(agent, report)| (agent, report.clone()))
        .chain(ends)
        .filter(|(_, report)| matches(report));
    let mut all: Vec<_> = all
        .filter(|(_, report)| seen.insert((report.task.key.1.clone(), report.task.container)))
        .collect();
    all.sort_by_key(|(_, report)| !report.is_live());
    all
}

fn addresses_of<'a>(
    cluster: &'a Cluster,
    agent: &AgentId,
    report: &'a Report,
) -> impl Iterator<Item = String> {
    let host = cluster.registry.agents.get(agent).map_or("", |admission| &admission.info.hostname);
    report.task.resources.ports().take(64).map(move |port| format!("{host}:{port}"))
}

/// The task that ran or runs in a container.
pub(crate) fn task_in(cluster: &Cluster, container: ContainerId) -> Option<Arc<Task>> {
    let slots = cluster.registry.apps.values().flat_map(|app| app.slots.values());
    let reports = cluster
        .tasks()
        .map(|(_, report)| report)
        .chain(cluster.ended.iter().map(|(_, report)| report));
    let mut tasks = slots.map(|slot| &slot.task).chain(reports.map(|report| &report.task));
    tasks.find(|task| task.container == container).cloned()
}

/// The address of a task that should get requests, as far as the master knows.
pub(crate) struct Listed {
    pub(crate) host: Text,
    pub(crate) port: u16,
    /// Whether its agent has missed a ping.
    pub(crate) is_silent: bool,
}

/// The listed tasks of `name` that the caller may see.
pub(crate) fn listed(cluster: &Cluster, access: &Access, name: &str) -> Vec<Listed> {
    let address = |agent: &AgentId, report: &Report| {
        let port = report.task.resources.ports().next()?.try_into().ok()?;
        let host = cluster.registry.agents.get(agent)?.info.hostname.clone();
        let is_silent = cluster.agents.get(agent).is_some_and(|agent| agent.is_silent);
        let is_listed = cluster.is_listed(agent, report)
            && access.sees(&report.task)
            && !(is_silent && cluster.is_port_reused(agent, &report.task));
        is_listed.then_some(Listed { host, port, is_silent })
    };
    let Some(app) = cluster.registry.apps.get(&name.into()) else {
        let tasks = tasks(cluster, Some(name));
        return tasks.iter().filter_map(|(agent, report)| address(agent, report)).collect();
    };
    // Watchers ask often, so only the app's own tasks are visited.
    let slots = app.slots.values().chain(app.previous.values());
    slots
        .filter_map(|slot| {
            address(&slot.agent, cluster.agents.get(&slot.agent)?.tasks.get(&slot.task.key)?)
        })
        .collect()
}

fn task(cluster: &Cluster, names: &Names<'_>, agent: &AgentId, report: &Report) -> api::Task {
    let Report { task, status, .. } = report;
    let app = cluster.registry.apps.get(&(*task.name).into());
    let instance = task.key.1.split('.').nth(1).and_then(|number| number.parse().ok());
    let slot = app.zip(instance).and_then(|(app, instance)| app.slots.get(&instance));
    api::Task {
        id: task.key.1.clone(),
        name: task.name.clone(),
        framework: task.key.0.clone(),
        agent: agent.clone(),
        agent_name: names.get(agent).map_or(&**agent, String::as_str).into(),
        version: cluster.version_of(&task.key),
        container: task.container.to_string(),
        state: status.state,
        is_connected: cluster.agents.get(agent).is_some_and(|agent| agent.link.is_some()),
        has_ended: !report.is_live(),
        is_latest: slot.is_some_and(|slot| slot.task.key == task.key),
        is_stopping: report.is_live() && cluster.is_stopping(agent, &task.key),
        healthy: status.healthy,
        restarts: status.restarts(),
        reason: status.reason.clone(),
        message: status.message.clone(),
        age_s: cluster.now_ms.saturating_sub(status.at_ms) / 1_000,
        resources: flat(&task.resources),
        addresses: addresses_of(cluster, agent, report).collect(),
    }
}

fn app(cluster: &Cluster, front: &Front, app: &App) -> api::App {
    let port = app.options().port.map(|number| {
        let report = front.forwarding.report(cluster, app);
        api::Port { number, pending: report.pending, failures: report.failures }
    });
    let schedule = app.options().schedule.as_ref().zip(app.runs());
    let schedule = schedule.map(|(schedule, runs)| api::Schedule {
        cron: schedule.cron.clone(),
        time_zone: schedule.time_zone.clone(),
        runs: runs.count,
        is_idle: app.is_idle(),
        has_timed_out: app.has_timed_out(),
        next: next_run(app).map(|(_, text)| text),
    });
    let rollout = cluster.rollout(app).map(|rollout| api::Rollout {
        state: rollout.state,
        version: rollout.version,
        updated: rollout.updated,
        healthy: rollout.healthy,
        age_s: cluster.now_ms.saturating_sub(rollout.since_ms) / 1_000,
        reason: rollout.reason,
        failed_task: rollout.failed_task,
        can_roll_back: app.rollback_version().is_some_and(|version| version != app.version()),
    });
    let owner = app.options().owner.as_deref();
    api::App {
        name: app.spec.name.clone(),
        owner: owner.map(|owner| name_of(owner).into()),
        is_owner_removed: owner.is_some_and(|owner| front.is_removed(owner)),
        role: app.spec.role.clone(),
        instances: app.instances,
        tasks: app.slots.values().filter(|slot| slot.end.is_none()).count() as u32,
        running: cluster.running_instances(app) as u32,
        is_over: app.is_over(),
        is_job: app.is_job(),
        has_failed: app.final_failure().is_some(),
        keeps_failing: cluster.keeps_failing(app),
        former_instances: app.former_instances(),
        version: app.version(),
        rollback_version: app.rollback_version(),
        earlier_versions: app.earlier_versions(),
        generation: app.generation(),
        rollout,
        port,
        schedule,
    }
}

fn agents(cluster: &Cluster, names: &Names<'_>) -> Vec<api::Agent> {
    let one = |(id, agent): (&AgentId, &Arc<AgentView>)| {
        let admission = cluster.admission(id);
        let state = match (admission.standing, agent.link) {
            (Standing::Admitted, Some(_)) => AgentState::Connected,
            (Standing::Admitted, None) => AgentState::Disconnected,
            (Standing::Unreachable | Standing::Gone, _) => AgentState::Unreachable,
        };
        let attributes = admission.info.shown_attributes().into_iter();
        api::Agent {
            id: id.clone(),
            name: names[id].clone(),
            mode: mode(cluster, id),
            progress: progress(cluster, id),
            hostname: admission.info.hostname.clone(),
            state,
            trouble: agent.trouble.clone(),
            attributes: attributes.map(|(key, value)| (key.clone(), value.clone())).collect(),
            isolation: admission.info.isolation.clone(),
            total: flat(&agent.total),
            used: flat(&used(agent)),
            tasks: agent.tasks.values().filter(|report| report.is_live()).count(),
        }
    };
    cluster.agents.iter().map(one).collect()
}

fn roles(cluster: &Cluster) -> Vec<api::Role> {
    let roles = cluster.roles().into_iter().map(|role| {
        let held = cluster.held_by(role);
        let quota = cluster.registry.quotas.get(role).map(|limits| {
            limits.iter().map(|(name, limit)| (name.clone(), units(*limit))).collect()
        });
        api::Role {
            name: role.clone(),
            weight: units(cluster.registry.weight(role)),
            share: held.dominant_share(&cluster.total) as f64 / 1e9,
            held: flat(&held),
            quota,
        }
    });
    roles.collect()
}

fn frameworks(cluster: &Cluster) -> Vec<api::Framework> {
    let frameworks = cluster.frameworks.iter().map(|(id, view)| api::Framework {
        id: id.clone(),
        name: cluster.info(id).name.clone(),
        roles: cluster.info(id).roles.clone(),
        connected: view.link.is_some(),
        standbys: view.standbys.len(),
        offers: view.offers.len(),
    });
    frameworks.collect()
}

/// The overview of the whole cluster or, with a name, of only that app and its tasks.
pub(crate) fn overview(
    cluster: &Cluster,
    front: &Front,
    access: &Access,
    name: Option<&str>,
) -> Overview {
    let (mut tasks, names) = (tasks(cluster, name), cluster.agent_names());
    tasks.retain(|(_, report)| access.sees(&report.task));
    let apps = cluster
        .registry
        .apps
        .values()
        .filter(|app| name.is_none_or(|name| *app.spec.name == *name))
        .filter(|app| access.has(Kind::Read, &app.spec.name));
    let listed = tasks.iter().take(MAX_TASKS);
    let mut overview = Overview {
        apps: apps.map(|each| app(cluster, front, each)).collect(),
        tasks: listed.map(|(agent, report)| task(cluster, &names, agent, report)).collect(),
        more_tasks: tasks.len().saturating_sub(MAX_TASKS),
        ..Overview::default()
    };
    if name.is_none() {
        let sees_all = access.sees_all();
        overview.frameworks = Some(if sees_all { frameworks(cluster) } else { Vec::new() });
        overview.agents = Some(if sees_all { agents(cluster, &names) } else { Vec::new() });
        overview.roles = Some(if sees_all { roles(cluster) } else { Vec::new() });
        overview.is_partial = !sees_all;
    }
    overview
}
