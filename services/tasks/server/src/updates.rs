//! The routes that update apps and drain agents.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::Uri;
use synod_tasks_client::api::{
    self, Action, AgentMode, Comparison, Drain, DrainProgress, Rollback, Update,
};
use synod_tasks_core::master::Input;
use synod_tasks_core::{
    AgentId, App, AppName, AppSpec, Cluster, DrainConfig, DrainState, MaintenanceOrder, Order,
    Plan, Refusal, Restart, UpdateSettings,
};

use crate::access::Access;
use crate::changes::changes;
use crate::operator_routes::{Submission, needed, posted_app};
use crate::request::{Answer, AtMaster, bad, posted_as, refused, respond};
use crate::secrets;

fn settings_of(update: Update, spec: &AppSpec) -> UpdateSettings {
    let mut settings = UpdateSettings::default_for(spec);
    settings.parallel = update.parallel.unwrap_or(settings.parallel);
    settings.max_unavailable = update.max_unavailable.unwrap_or(settings.max_unavailable);
    settings.min_healthy_ms = update.min_healthy_ms.unwrap_or(settings.min_healthy_ms);
    settings.deadline_ms = update.deadline_ms.unwrap_or(settings.deadline_ms);
    settings.unlist_ms = update.unlist_ms.unwrap_or(settings.unlist_ms);

    // The default must not make a short deadline invalid.
    if update.min_healthy_ms.is_none() && settings.deadline_ms <= settings.min_healthy_ms {
        settings.min_healthy_ms = settings.deadline_ms / 2;
    }
    settings
}

/// Creates or updates an app. Responds with the changes, and the version that the app should run.
pub(crate) async fn apply(master: AtMaster, access: Access, request: Request) -> Answer {
    let Submission { body, mut spec, options } =
        Submission::read(&master, &access, request).await?;
    if body.restart.is_none() {
        Arc::make_mut(&mut spec).restart = Restart::default_for(true, options.schedule.is_some());
    }
    let settings = settings_of(body.update, &spec);
    let (planned, planned_options) = (spec.clone(), options.clone());
    let plan = move |cluster: &Cluster| {
        let app = cluster.registry.apps.get(&planned.name).map(|app| &**app);
        let current = app.map_or(1, App::version);
        let (action, version) = match cluster.plan(&planned, &settings, &planned_options)? {
            Plan::Create => (Action::Create, current),
            Plan::Unchanged => (Action::Unchanged, current),
            Plan::Adjust => (Action::Adjust, current),
            Plan::Update { version } => (Action::Update, version),
        };
        let comparison = Some(Comparison {
            changes: changes(app, &planned, settings, &planned_options),
            dry_run: body.dry_run,
        });
        Ok(api::Plan { name: planned.name.clone(), action, version: Some(version), comparison })
    };
    let plan = master.look(plan).await?.map_err(|refusal| refused(&refusal))?;
    if !body.dry_run {
        // Only a new version takes memory, so a full node still lets an app be scaled down.
        let is_new = matches!(plan.action, Action::Create | Action::Update);
        let _memory = if is_new { Some(master.reserve(&spec.json)?) } else { None };
        master
            .change(|reply| Input::Order(reply, Order::Apply { spec, settings, options }))
            .await?;
    }
    Ok(respond(&plan))
}

/// Returns an app to an earlier version, and responds with that version.
pub(crate) async fn rollback(master: AtMaster, access: Access, request: Request) -> Answer {
    let Rollback { name, to } = posted_app(&access, request).await?;
    master.require_identity_of(&access, name.clone()).await?;

    // The earlier version may have another identity. The order names the version that was checked.
    let wanted = name.clone();
    let target = move |cluster: &Cluster| {
        let app = cluster.registry.apps.get(&wanted)?;
        let version = to.or(app.rollback_version())?;
        Some((version, secrets::settings(app.spec_of(version)?)))
    };
    let (version, task) = master.look(target).await?.unzip();
    access.require_identity(&task.unwrap_or_default())?;
    let to = version.or(to);
    master.adopt(&access, &name).await?;
    master.change(|reply| Input::Order(reply, Order::Rollback(name.clone(), to))).await?;
    outcome(&master, name, Action::Rollback).await
}

/// Replaces the tasks of an app, or runs a periodic one now. Responds with the version that it should run.
pub(crate) async fn restart(master: AtMaster, access: Access, request: Request) -> Answer {
    let api::Restart { name, generation, abandon_volumes } = posted_app(&access, request).await?;
    let wanted = name.clone();
    let current = move |cluster: &Cluster| {
        cluster.registry.apps.get(&wanted).map_or(0, |app| app.generation())
    };
    let generation = generation.unwrap_or(master.look(current).await?);

    master.adopt(&access, &name).await?;
    let order =
        Order::Restart { name: name.clone(), generation, abandons_volumes: abandon_volumes };
    master.change(|reply| Input::Order(reply, order)).await?;
    outcome(&master, name, Action::Restart).await
}

async fn outcome(master: &AtMaster, name: AppName, action: Action) -> Answer {
    let describe = move |cluster: &Cluster| {
        let version = cluster.registry.apps.get(&name).map(|app| app.version());
        respond(&api::Plan { name, action, version, comparison: None })
    };
    master.look(describe).await
}

pub(crate) async fn drain(master: AtMaster, request: Request) -> Answer {
    let Drain { agent: name } = posted_as(request).await?;
    let id = master
        .look(move |cluster| cluster.find_agent(&name))
        .await?
        .map_err(|refusal| refused(&refusal))?;
    let order = MaintenanceOrder::Drain(id.clone(), DrainConfig::default());
    master.change(|reply| Input::Order(reply, Order::Maintenance(order))).await?;
    progress_of(&master, id).await
}

/// Ends a drain. An agent that has none is left as it is.
pub(crate) async fn undrain(master: AtMaster, request: Request) -> Answer {
    let Drain { agent: name } = posted_as(request).await?;
    let find = move |cluster: &Cluster| {
        let id = cluster.find_agent(&name)?;
        match (cluster.is_deactivated(&id), cluster.is_draining(&id)) {
            (false, true) => Err(Refusal::Conflict(format!(
                "the node of {name} is draining: use `synod members drain NODE --cancel`"
            ))),
            (is_deactivated, _) => Ok((id, is_deactivated)),
        }
    };
    let (id, is_deactivated) = master.look(find).await?.map_err(|refusal| refused(&refusal))?;
    if is_deactivated {
        let order = Order::Maintenance(MaintenanceOrder::Reactivate(id.clone()));
        master.change(|reply| Input::Order(reply, order)).await?;
    }
    progress_of(&master, id).await
}

pub(crate) async fn drain_progress(master: AtMaster, uri: Uri) -> Answer {
    let name = needed(&uri, "name").map_err(bad)?;
    // An agent that is silent during its drain is declared gone, and is then known only by its id.
    let find = move |cluster: &Cluster| {
        let id = AgentId::from(&*name);
        if cluster.registry.agents.contains_key(&id) { Ok(id) } else { cluster.find_agent(&name) }
    };
    let id = master.look(find).await?.map_err(|refusal| refused(&refusal))?;
    progress_of(&master, id).await
}

async fn progress_of(master: &AtMaster, id: AgentId) -> Answer {
    let describe = move |cluster: &Cluster| {
        respond(&DrainProgress {
            name: cluster.agent_name(&id),
            mode: mode(cluster, &id),
            progress: progress(cluster, &id),
            id,
        })
    };
    master.look(describe).await
}

pub(crate) fn mode(cluster: &Cluster, id: &AgentId) -> AgentMode {
    match cluster.drain_state(id) {
        _ if !cluster.agents.contains_key(id) => AgentMode::Gone,
        Some(DrainState::Draining) => AgentMode::Draining,
        Some(DrainState::Drained) => AgentMode::Drained,
        None if cluster.is_deactivated(id) => AgentMode::Deactivated,
        None => AgentMode::Active,
    }
}

/// The work that an agent's drain waits for, if one is running.
pub(crate) fn progress(cluster: &Cluster, id: &AgentId) -> Option<String> {
    (mode(cluster, id) == AgentMode::Draining).then(|| cluster.drain_progress(id).progress)
}
