//! The routes that update apps and drain agents.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::Uri;
use serde_json::json;
use synod_tasks_client::read::{Field, Result};
use synod_tasks_core::master::Input;
use synod_tasks_core::{
    AgentId, App, AppName, AppSpec, Cluster, DrainConfig, DrainState, MaintenanceOrder, Order,
    Plan, Refusal, Restart, UpdateSettings,
};

use crate::access::Access;
use crate::changes::changes;
use crate::operator_routes::{Submission, needed, posted_app, posted_name};
use crate::request::{Answer, AtMaster, bad, json, refused};
use crate::secrets;

fn read_settings(update: Field<'_>, spec: &AppSpec) -> Result<UpdateSettings> {
    let mut settings = UpdateSettings::default_for(spec);
    let object = update.maybe(Field::object)?.and_then(|field| field.1.as_object());
    for (key, value) in object.into_iter().flatten() {
        let field = Field(key, value);
        match key.as_str() {
            "parallel" => settings.parallel = field.count()?,
            "max_unavailable" => settings.max_unavailable = field.count()?,
            "min_healthy_ms" => settings.min_healthy_ms = field.count()?,
            "deadline_ms" => settings.deadline_ms = field.count()?,
            "unlist_ms" => settings.unlist_ms = field.count()?,
            _ => return Err(format!("'{key}' in 'update' is not supported")),
        }
    }
    // The default must not make a short deadline invalid.
    if update.at("min_healthy_ms").given().is_none()
        && settings.deadline_ms <= settings.min_healthy_ms
    {
        settings.min_healthy_ms = settings.deadline_ms / 2;
    }
    Ok(settings)
}

/// Creates or updates an app. Responds with the changes, and the version that the app should run.
pub(crate) async fn apply(master: AtMaster, access: Access, request: Request) -> Answer {
    let Submission { body, mut spec, options } =
        Submission::read(&master, &access, request).await?;
    let body = Field("app", &body);
    if body.at("restart").given().is_none() {
        Arc::make_mut(&mut spec).restart = Restart::default_for(true, options.schedule.is_some());
    }
    let settings = read_settings(body.at("update"), &spec).map_err(bad)?;
    let is_dry_run = body.at("dry_run").flag(false).map_err(bad)?;
    let (planned, planned_options) = (spec.clone(), options.clone());
    let plan = move |cluster: &Cluster| {
        let app = cluster.registry.apps.get(&planned.name).map(|app| &**app);
        let current = app.map_or(1, App::version);
        let (action, version) = match cluster.plan(&planned, &settings, &planned_options)? {
            Plan::Create => ("create", current),
            Plan::Unchanged => ("none", current),
            Plan::Adjust => ("adjust", current),
            Plan::Update { version } => ("update", version),
        };
        Ok(json!({
            "name": planned.name,
            "action": action,
            "version": version,
            "changes": changes(app, &planned, settings, &planned_options),
            "dry_run": is_dry_run,
        }))
    };
    let plan = master.look(plan).await?.map_err(|refusal| refused(&refusal))?;
    if !is_dry_run {
        // Only a new version takes memory, so a full node still lets an app be scaled down.
        let is_new = matches!(plan["action"].as_str(), Some("create" | "update"));
        let _memory = if is_new { Some(master.reserve(&spec.json)?) } else { None };
        master
            .change(|reply| Input::Order(reply, Order::Apply { spec, settings, options }))
            .await?;
    }
    Ok(json(&plan))
}

/// Returns an app to an earlier version, and responds with that version.
pub(crate) async fn rollback(master: AtMaster, access: Access, request: Request) -> Answer {
    let (name, body) = posted_app(&access, request).await?;
    let to = Field("call", &body).at("to").maybe(Field::count).map_err(bad)?;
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
    outcome(&master, name, "rollback").await
}

/// Replaces the tasks of an app, or runs a periodic one now. Responds with the version that it should run.
pub(crate) async fn restart(master: AtMaster, access: Access, request: Request) -> Answer {
    let (name, body) = posted_app(&access, request).await?;
    let body = Field("call", &body);
    let abandons_volumes = body.at("abandon_volumes").flag(false).map_err(bad)?;
    // Without a generation, a repeated request restarts the app again.
    let generation = body.at("generation").maybe(Field::count).map_err(bad)?;
    let wanted = name.clone();
    let current = move |cluster: &Cluster| {
        cluster.registry.apps.get(&wanted).map_or(0, |app| app.generation())
    };
    let generation = generation.unwrap_or(master.look(current).await?);

    master.adopt(&access, &name).await?;
    let order = Order::Restart { name: name.clone(), generation, abandons_volumes };
    master.change(|reply| Input::Order(reply, order)).await?;
    outcome(&master, name, "restart").await
}

async fn outcome(master: &AtMaster, name: AppName, action: &'static str) -> Answer {
    let describe = move |cluster: &Cluster| {
        let version = cluster.registry.apps.get(&name).map(|app| app.version());
        json(&json!({ "name": name, "action": action, "version": version }))
    };
    master.look(describe).await
}

pub(crate) async fn drain(master: AtMaster, request: Request) -> Answer {
    let name: String = posted_name(request, "agent").await?;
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
    let name: String = posted_name(request, "agent").await?;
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
        let (mode, name) = (mode(cluster, &id), cluster.agent_name(&id));
        let progress = (mode == "draining").then(|| cluster.drain_progress(&id).progress);
        json(&json!({ "id": id, "name": name, "mode": mode, "progress": progress }))
    };
    master.look(describe).await
}

/// Whether an agent takes tasks, in one word.
pub(crate) fn mode(cluster: &Cluster, id: &AgentId) -> &'static str {
    match cluster.drain_state(id) {
        _ if !cluster.agents.contains_key(id) => "gone",
        Some(DrainState::Draining) => "draining",
        Some(DrainState::Drained) => "drained",
        None if cluster.is_deactivated(id) => "deactivated",
        None => "active",
    }
}
