//! `apply`, `rollback`, `restart` and `resume`: start a rollout, follow it, and report its outcome.

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_tasks_core::Restart;

use crate::app_file::AppFile;
use crate::apps::{await_port, pause};
use crate::args::{Apply, Follow};
use crate::master::Master;
use crate::progress::{Progress, interrupted};
use crate::show::{self, list, text};
use crate::{files, logs};

/// Uploads an app's files and sends its definition. Returns the master's plan.
pub(crate) async fn submit(master: &mut Master, file: &AppFile, is_dry_run: bool) -> Result<Value> {
    let AppFile { name, program, definition, update, .. } = file;
    definition.check(master).await?;
    let uris = files::submit(&master.nodes, master.timeout, &definition.files, is_dry_run).await?;
    let mut body = definition.body(name, program, uris);
    if definition.restart.is_none() {
        body["restart"] = Restart::default_for(true, definition.schedule.is_some()).name().into();
    }
    (body["update"], body["dry_run"]) = (update.clone(), is_dry_run.into());
    master.post("apply", &body).await
}

pub(crate) async fn apply(
    master: &mut Master,
    file: &AppFile,
    args: &Apply,
    json: bool,
) -> Result<Exit> {
    let name = &file.name;
    let plan = submit(master, file, args.dry_run).await?;
    if !json {
        print_plan(&plan);
    }
    let detach = args.follow.detach || args.dry_run;
    conclude(master, name, plan, Follow { detach, ..args.follow }, json).await
}

pub(crate) async fn rollback(
    master: &mut Master,
    name: &str,
    to: Option<u32>,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    let app = &master.overview(Some(name)).await?["apps"][0];
    // With the version, a request that is repeated after a failover does not go back twice.
    let to = to.map(u64::from).or(app["rollback_version"].as_u64());
    let plan = master.post("rollback", &json!({ "name": name, "to": to })).await?;
    if !json {
        outln!("{name}: returning to version {}", plan["version"]);
    }
    conclude(master, name, plan, follow, json).await
}

pub(crate) async fn restart(
    master: &mut Master,
    name: &str,
    abandon_volumes: bool,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    // With the generation, the master recognises the request if it is repeated after a failover.
    let app = &master.overview(Some(name)).await?["apps"][0];
    let request = json!({ "name": name, "generation": app["generation"], "abandon_volumes": abandon_volumes });
    let plan = master.post("restart", &request).await?;
    let is_periodic = app["schedule"].is_object();
    match (json, is_periodic) {
        (true, _) => {}
        (false, true) => {
            outln!("{name}: a run has started; `synod tasks logs {name}` prints its output");
        }
        (false, false) => outln!("{name}: restart as version {}", plan["version"]),
    }
    conclude(master, name, plan, Follow { detach: follow.detach || is_periodic, ..follow }, json)
        .await
}

/// Starts the apps that a restore has stopped, and follows each. One that fails does not hold up the others.
pub(crate) async fn resume(master: &mut Master, follow: Follow, json: bool) -> Result<Exit> {
    let overview = master.overview(None).await?;
    let apps = list(&overview["apps"]).iter().filter(|app| app["former_instances"].is_u64());
    let apps: Vec<_> = apps.collect();
    if apps.is_empty() && !json {
        note!("no app waits to be started after a restore");
    }

    // All apps start before any is awaited, because they may need each other.
    let (mut started, mut exit) = (Vec::new(), Exit::Done);
    let mut report = |failure: Failure| {
        exit = failure.exit;
        failure.in_json(json).report();
    };
    for app in apps {
        let request = json!({ "name": app["name"], "instances": app["former_instances"] });
        match master.post("scale", &request).await {
            Ok(_) => started.push(app),
            Err(failure) => report(failure),
        }
    }
    for app in started {
        let plan = json!({
            "name": app["name"],
            "action": "resume",
            "version": app["version"],
            "instances": app["former_instances"],
        });
        if let Err(failure) = conclude(master, &text(&app["name"]), plan, follow, json).await {
            report(failure);
        }
    }
    Ok(exit)
}

fn print_plan(plan: &Value) {
    let (name, version) = (text(&plan["name"]), &plan["version"]);
    match plan["action"].as_str() {
        Some("create") => outln!("{name}: new app"),
        Some("update") => outln!("{name}: update to version {version}"),
        Some("adjust") => outln!("{name}: change of version {version} without restarts"),
        _ => outln!("{name}: unchanged, version {version}"),
    }
    for change in list(&plan["changes"]) {
        let [key, old, new] = ["key", "old", "new"].map(|field| text(&change[field]));
        match (change["old"].is_null(), change["new"].is_null()) {
            (true, _) => outln!("  + {key} = {new}"),
            (_, true) => outln!("  - {key} = {old}"),
            _ => outln!("  ~ {key} = {old} -> {new}"),
        }
    }
    if plan["dry_run"] == true {
        outln!("dry run: nothing was changed");
    }
}

/// Follows the rollout that the master has announced in `plan`, unless the command detaches.
async fn conclude(
    master: &mut Master,
    name: &str,
    mut plan: Value,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    if !follow.detach {
        plan["rollout"] = await_rollout(master, name, &plan, follow, json).await?;
        await_port(master, name).await?;
    }
    if json {
        print_json(&plan);
    }
    Ok(Exit::Done)
}

/// Waits until all instances are ready with the planned version, or a job has finished, and the replaced
/// tasks have ended. Returns the final rollout.
async fn await_rollout(
    master: &mut Master,
    name: &str,
    plan: &Value,
    follow: Follow,
    json: bool,
) -> Result<Value> {
    let (version, mut progress) = (&plan["version"], Progress::new(follow, json));
    loop {
        let overview = master.overview(Some(name)).await.map_err(interrupted)?;
        let app = &overview["apps"][0];
        let (rollout, state) = (&app["rollout"], text(&app["rollout"]["state"]));
        let is_abandoned = app["version"] != *version;
        // The rollback of a stopped app changes only its definition.
        let is_stopped = app["instances"] == 0 && plan["action"] != "rollback";
        if is_abandoned && rollout["version"] != *version || is_stopped {
            let what = format!("{name} was stopped or changed by another command");
            return Err(Failure::new(Exit::NotDone, what));
        }
        // An app of `run` has no rollout.
        let is_ready = match rollout.is_null() {
            true => {
                app["running"] == app["instances"]
                    || app["is_over"] == true
                    || app["schedule"].is_object()
            }
            false => rollout["updated"] == app["instances"],
        };
        let is_settled = matches!(&*state, "" | "done" | "rolled_back");
        let stopping = list(&overview["tasks"]).iter().filter(|task| is_ending(task)).count();
        // A task that has replaced several crashed ones proves nothing until it has run for a while.
        let keeps_failing = app["keeps_failing"] == true && app["schedule"].is_null();
        let is_complete = is_settled && stopping == 0 && is_ready && !keeps_failing;
        if state == "failed" || is_abandoned && is_settled {
            return Err(failure(master, app).await);
        }
        if is_settled && keeps_failing && app["tasks"] != app["instances"] {
            let what = format!("{name} keeps failing; see `synod tasks logs {name}`");
            return Err(Failure::new(Exit::No, what));
        }
        // A repeated `apply` has nothing to add to "unchanged".
        if is_complete && plan["action"] == "none" && progress.is_new() {
            return Ok(rollout.clone());
        }
        let is_stalled = progress.report(&show::rollout(app), stopping)?;
        if is_complete {
            return Ok(rollout.clone());
        }
        if is_stalled && app["tasks"].as_u64() < app["instances"].as_u64() {
            progress.explain(&master.about("explain", name).await.unwrap_or_default());
        }
        pause(progress.begin).await;
    }
}

/// Whether a task is being stopped by an agent that can report its end.
fn is_ending(task: &Value) -> bool {
    task["is_stopping"] == true && task["state"] != "unreachable"
}

/// Describes a failed update, with the last output of the task that caused it.
async fn failure(master: &mut Master, app: &Value) -> Failure {
    let (name, rollout) = (text(&app["name"]), &app["rollout"]);
    let (exit, outcome) = match rollout["state"] == "failed" {
        true if app["is_over"] == true => (Exit::No, format!("applying {name} again repeats it")),
        true if rollout["can_roll_back"] == true => (
            Exit::No,
            format!(
                "apply a corrected definition, or return to version {} with `synod tasks rollback \
                 {name}` if it can read the app's data; `synod tasks stop {name}` ends the attempts",
                app["rollback_version"]
            ),
        ),
        true => (
            Exit::No,
            format!(
                "there is no earlier version to return to; `synod tasks stop {name}` ends the attempts"
            ),
        ),
        false => (Exit::NotDone, format!("{name} was rolled back to version {}", app["version"])),
    };
    let reason = text(&rollout["reason"]);
    let mut lines = vec![format!("version {} of {name} failed: {reason}", rollout["version"])];
    if let Some(id) = rollout["failed_task"].as_str() {
        let overview = master.overview(Some(id)).await.unwrap_or_default();
        if let Some(task) = list(&overview["tasks"]).first() {
            lines.extend(logs::last_lines(master, task).await);
        }
    }
    lines.push(outcome);
    Failure::new(exit, lines.join("\n"))
}
