//! `apply`, `rollback`, `restart` and `resume`: start a rollout, follow it, and report its outcome.

use serde::Serialize;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{note, outln};
use synod_tasks_client::api::{self, Action, App, Change, Plan, Rollback, Rollout, Submit, Task};
use synod_tasks_core::{Restart, RolloutState, State};

use crate::app_file::AppFile;
use crate::apps::{await_port, pause};
use crate::args::{Apply, Follow};
use crate::master::Master;
use crate::progress::{Progress, interrupted};
use crate::show::{self, optional, print_json, text};
use crate::{files, logs};

/// The output of `--json`.
#[derive(Serialize)]
struct Outcome {
    #[serde(flatten)]
    plan: Plan,
    /// The instances that `resume` has started.
    #[serde(skip_serializing_if = "Option::is_none")]
    instances: Option<u32>,
    /// Absent if the command detaches, and null for an app of `run`.
    #[serde(skip_serializing_if = "Option::is_none")]
    rollout: Option<Option<Rollout>>,
}

/// Uploads an app's files and sends its definition. Returns the master's plan.
pub(crate) async fn submit(master: &mut Master, file: &AppFile, is_dry_run: bool) -> Result<Plan> {
    let AppFile { name, program, definition, update, .. } = file;
    definition.check(master).await?;
    let uris = files::submit(&master.nodes, master.timeout, &definition.files, is_dry_run).await?;
    let mut body = definition.body(name, program, uris);
    if definition.restart.is_none() {
        body.restart =
            Some(Restart::default_for(true, definition.schedule.is_some()).name().into());
    }
    master.post("apply", &Submit { update: *update, dry_run: is_dry_run, ..body }).await
}

pub(crate) async fn apply(
    master: &mut Master,
    file: &AppFile,
    args: &Apply,
    json: bool,
) -> Result<Exit> {
    let plan = submit(master, file, args.dry_run).await?;
    if !json {
        print_plan(&plan);
    }
    let detach = args.follow.detach || args.dry_run;
    conclude(master, plan, None, Follow { detach, ..args.follow }, json).await
}

pub(crate) async fn rollback(
    master: &mut Master,
    name: &str,
    to: Option<u32>,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    let app = master.overview(Some(name)).await?.apps.pop();
    let to = to.or(app.and_then(|app| app.rollback_version));
    let plan: Plan = master.post("rollback", &Rollback { name: name.into(), to }).await?;
    if !json {
        outln!("{name}: returning to version {}", optional(plan.version));
    }
    conclude(master, plan, None, follow, json).await
}

pub(crate) async fn restart(
    master: &mut Master,
    name: &str,
    abandon_volumes: bool,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    let app = master.overview(Some(name)).await?.apps.pop();
    let generation = app.as_ref().map(|app| app.generation);
    let request = api::Restart { name: name.into(), generation, abandon_volumes };
    let plan: Plan = master.post("restart", &request).await?;
    let is_periodic = app.is_some_and(|app| app.schedule.is_some());
    match (json, is_periodic) {
        (true, _) => {}
        (false, true) => {
            outln!("{name}: a run has started; `synod tasks logs {name}` prints its output");
        }
        (false, false) => outln!("{name}: restart as version {}", optional(plan.version)),
    }
    conclude(master, plan, None, Follow { detach: follow.detach || is_periodic, ..follow }, json)
        .await
}

/// Starts the apps that a restore has stopped, and follows each. One that fails does not hold up the others.
pub(crate) async fn resume(master: &mut Master, follow: Follow, json: bool) -> Result<Exit> {
    let overview = master.overview(None).await?;
    let apps = overview.apps.into_iter().filter_map(|app| Some((app.former_instances?, app)));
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
    for (instances, app) in apps {
        match master.scale(&app.name, instances).await {
            Ok(_) => started.push(app),
            Err(failure) => report(failure),
        }
    }
    for App { name, version, former_instances, .. } in started {
        let plan = Plan { name, action: Action::Resume, version: Some(version), comparison: None };
        if let Err(failure) = conclude(master, plan, former_instances, follow, json).await {
            report(failure);
        }
    }
    Ok(exit)
}

fn print_plan(plan: &Plan) {
    let (name, version) = (&plan.name, optional(plan.version));
    match plan.action {
        Action::Create => outln!("{name}: new app"),
        Action::Update => outln!("{name}: update to version {version}"),
        Action::Adjust => outln!("{name}: change of version {version} without restarts"),
        _ => outln!("{name}: unchanged, version {version}"),
    }
    let Some(comparison) = &plan.comparison else { return };
    for Change { key, old, new } in &comparison.changes {
        let key = text(key);
        match (old, new) {
            (None, new) => outln!("  + {key} = {}", optional(new.as_ref())),
            (Some(old), None) => outln!("  - {key} = {}", text(old)),
            (Some(old), Some(new)) => outln!("  ~ {key} = {} -> {}", text(old), text(new)),
        }
    }
    if comparison.dry_run {
        outln!("dry run: nothing was changed");
    }
}

/// Follows the rollout that the master has announced in `plan`, unless the command detaches.
async fn conclude(
    master: &mut Master,
    plan: Plan,
    resumed_instances: Option<u32>,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    let mut rollout = None;
    if !follow.detach {
        rollout = Some(await_rollout(master, &plan, follow, json).await?);
        await_port(master, &plan.name).await?;
    }
    if json {
        print_json(&Outcome { plan, instances: resumed_instances, rollout });
    }
    Ok(Exit::Done)
}

/// Waits until all instances are ready with the planned version, or a job has finished, and the replaced
/// tasks have ended. Returns the final rollout.
async fn await_rollout(
    master: &mut Master,
    plan: &Plan,
    follow: Follow,
    json: bool,
) -> Result<Option<Rollout>> {
    let name = &plan.name;
    let overtaken =
        || Failure::new(Exit::NotDone, format!("{name} was stopped or changed by another command"));
    let mut progress = Progress::new(follow, json);
    loop {
        let mut overview = master.overview(Some(name)).await.map_err(interrupted)?;
        let app = overview.apps.pop().ok_or_else(overtaken)?;
        let rollout = app.rollout.as_ref();
        let is_abandoned = Some(app.version) != plan.version;
        // The rollback of a stopped app changes only its definition.
        let is_stopped = app.instances == 0 && plan.action != Action::Rollback;
        if is_abandoned && rollout.map(|rollout| rollout.version) != plan.version || is_stopped {
            return Err(overtaken());
        }
        let is_settled = rollout.is_none_or(|rollout| {
            matches!(rollout.state, RolloutState::Done | RolloutState::RolledBack)
        });
        if let Some(rollout) = rollout
            && (rollout.state == RolloutState::Failed || is_abandoned && is_settled)
        {
            return Err(failure(master, &app, rollout).await);
        }
        // A task that has replaced several crashed ones proves nothing until it has run for a while.
        let keeps_failing = app.keeps_failing && app.schedule.is_none();
        if is_settled && keeps_failing && app.tasks != app.instances {
            let what = format!("{name} keeps failing; see `synod tasks logs {name}`");
            return Err(Failure::new(Exit::No, what));
        }

        let is_ready = match rollout {
            Some(rollout) => rollout.updated == app.instances,
            None => app.running == app.instances || app.is_over || app.schedule.is_some(),
        };
        let stopping = overview.tasks.iter().filter(|task| is_ending(task)).count();
        let is_complete = is_settled && stopping == 0 && is_ready && !keeps_failing;
        // A repeated `apply` has nothing to add to "unchanged".
        if is_complete && plan.action == Action::Unchanged && progress.is_new() {
            return Ok(app.rollout);
        }
        let is_stalled = progress.report(&show::rollout(&app), stopping)?;
        if is_complete {
            return Ok(app.rollout);
        }
        if is_stalled && app.tasks < app.instances {
            progress.explain(&master.explain(name).await.unwrap_or_default());
        }
        pause(progress.begin).await;
    }
}

/// Whether a task is being stopped by an agent that can report its end.
fn is_ending(task: &Task) -> bool {
    task.is_stopping && task.state != State::Unreachable
}

/// Describes a failed update, with the last output of the task that caused it.
async fn failure(master: &mut Master, app: &App, rollout: &Rollout) -> Failure {
    let name = &app.name;
    let stop = format!("`synod tasks stop {name}` ends the attempts");
    let (exit, outcome) = if rollout.state != RolloutState::Failed {
        (Exit::NotDone, format!("{name} was rolled back to version {}", app.version))
    } else if app.is_over {
        (Exit::No, format!("applying {name} again repeats it"))
    } else if rollout.can_roll_back {
        let advice = format!(
            "apply a corrected definition, or return to version {} with `synod tasks rollback \
             {name}` if it can read the app's data; {stop}",
            optional(app.rollback_version)
        );
        (Exit::No, advice)
    } else {
        (Exit::No, format!("there is no earlier version to return to; {stop}"))
    };
    let reason = optional(rollout.reason.as_ref());
    let mut lines = vec![format!("version {} of {name} failed: {reason}", rollout.version)];
    if let Some(id) = &rollout.failed_task {
        let overview = master.overview(Some(id)).await.unwrap_or_default();
        if let Some(task) = overview.tasks.first() {
            lines.extend(logs::last_lines(master, task).await);
        }
    }
    lines.push(outcome);
    Failure::new(exit, lines.join("\n"))
}
