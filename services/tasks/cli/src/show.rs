//! Output as tables or as JSON.

use std::fmt::Display;

use serde::Serialize;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{self, table};
use synod_cli::{note, outln};
use synod_tasks_client::api::{AgentMode, Amount, Amounts, App, Overview, Task, to_json};
use synod_tasks_core::{RolloutState, State, VOLUMES_ATTRIBUTE};

use crate::master::Master;

pub(crate) fn print_json(message: &impl Serialize) {
    output::print_json(&to_json(message));
}

/// Replaces control characters, because frameworks and tasks choose the text.
pub(crate) fn text(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Like [`text`], and empty for `None`.
pub(crate) fn optional(value: Option<impl Display>) -> String {
    value.map_or_else(String::new, |value| text(&value.to_string()))
}

fn scalar(amounts: &Amounts, name: &str) -> Option<f64> {
    match amounts.get(name)? {
        Amount::Scalar(amount) => Some(*amount),
        Amount::Ranges(_) => None,
    }
}

pub(crate) fn cpus(amounts: &Amounts) -> Option<f64> {
    scalar(amounts, "cpus")
}

pub(crate) fn mem(amounts: &Amounts) -> String {
    size(scalar(amounts, "mem").unwrap_or_default())
}

pub(crate) fn size(mib: f64) -> String {
    if mib < 1024.0 { format!("{mib:.0}M") } else { format!("{:.1}G", mib / 1024.0) }
}

pub(crate) fn age(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        _ => format!("{}h", seconds / 3_600),
    }
}

pub(crate) fn state(task: &Task) -> String {
    match task.state {
        State::Running if task.is_stopping => "stopping".into(),
        State::Running if task.healthy == Some(false) => "unhealthy".into(),
        _ => task.state_name(),
    }
}

/// A task's message, and the number of restarts by its agent.
pub(crate) fn message(task: &Task) -> String {
    let message = optional(task.message.as_ref());
    if task.restarts == 0 {
        return message;
    }
    let separator = if message.is_empty() { "" } else { "; " };
    format!("{message}{separator}restarts without a master: {}", task.restarts)
}

pub(crate) fn tasks(tasks: &[&Task], json: bool) {
    if json {
        return tasks.iter().copied().for_each(print_json);
    }
    let mut table =
        table(&["task", "state", "for", "agent", "version", "cpus", "mem", "address", "message"]);
    for task in tasks {
        table.add_row([
            text(&task.id),
            state(task),
            age(task.age_s),
            text(&task.agent_name),
            optional(task.version),
            optional(cpus(&task.resources)),
            mem(&task.resources),
            text(&task.addresses.join(" ")),
            message(task),
        ]);
    }
    outln!("{table}");
}

/// Whether [`rollout`] describes the present state of an app. A finished rollout does not.
fn is_in_rollout(app: &App) -> bool {
    app.schedule.is_some()
        || app.rollout.as_ref().is_some_and(|rollout| rollout.state != RolloutState::Done)
}

/// The present state of an app, in one line.
pub(crate) fn summary(app: &App) -> String {
    if is_in_rollout(app) {
        return rollout(app);
    }
    let App { name, version, running, instances, .. } = app;
    format!("{name}: version {version}, {running} of {instances} running")
}

/// The state of an app's latest rollout, in one line.
pub(crate) fn rollout(app: &App) -> String {
    let App { name, version, instances, .. } = app;
    if let Some(schedule) = &app.schedule {
        let next =
            schedule.next.as_ref().map_or("stopped".into(), |at| format!("next run at {at}"));
        let last =
            if schedule.has_timed_out { "; the last run reached its time limit" } else { "" };
        return format!("{name}: version {version}, {next}{last}");
    }
    let goal = if app.is_job { "finished" } else { "ready" };
    let Some(rollout) = &app.rollout else {
        return format!("{name}: version {version}, {} of {instances} {goal}", app.tasks);
    };
    let (applied, reason) = (rollout.version, optional(rollout.reason.as_ref()));
    let ready = format!("{} of {instances} {goal}", rollout.updated);
    match rollout.state {
        RolloutState::Updating if app.is_job => {
            format!("{name}: running version {version}, {ready}")
        }
        RolloutState::Updating => format!("{name}: rolling out version {version}, {ready}"),
        RolloutState::Paused => format!("{name}: stopped while rolling out version {version}"),
        RolloutState::Failed => format!("{name}: version {version} failed, {ready}: {reason}"),
        RolloutState::RollingBack => {
            format!("{name}: rolling back from version {applied} to {version}, {ready}: {reason}")
        }
        RolloutState::RolledBack => {
            format!("{name}: rolled back from version {applied} to {version}, {ready}: {reason}")
        }
        RolloutState::Done => format!("{name}: version {version}, {ready}"),
    }
}

/// Prints an app's rollout unless it has succeeded, and the last failure of a task that was replaced.
fn note_events(app: &App, tasks: &[Task]) {
    for failure in app.port.iter().flat_map(|port| &port.failures) {
        note!("{}: cannot serve {}", app.name, text(failure));
    }
    if is_in_rollout(app) {
        return note!("{}", rollout(app));
    }
    let own = tasks.iter().filter(|task| *task.name == *app.name && !task.is_latest);
    let failed = own.filter(|task| {
        task.state == State::Failed || task.state == State::Killed && task.healthy == Some(false)
    });
    if let Some(task) = failed.min_by_key(|task| task.age_s) {
        let why = optional(task.message.as_ref());
        note!("{} ended {} ago and was replaced: {why}", text(&task.id), age(task.age_s));
    }
}

/// Like `ps NAME --all`, but an unknown name is an error.
pub(crate) async fn status(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let overview = master.overview(Some(name)).await?;
    if overview.apps.is_empty() && overview.tasks.is_empty() {
        return Err(Failure::new(Exit::No, format!("there is no app or task {name}")));
    }
    Ok(ps(&overview, true, json))
}

pub(crate) fn ps(overview: &Overview, all: bool, json: bool) -> Exit {
    let apps: Vec<_> = overview.apps.iter().filter(|app| !app.is_over).collect();
    // An app that keeps failing is shown between its tasks too.
    let goes_on = |task: &Task| task.is_latest && apps.iter().any(|app| *app.name == *task.name);
    let shown = overview.tasks.iter().filter(|task| all || !task.has_ended || goes_on(task));
    tasks(&shown.collect::<Vec<_>>(), json);

    if !json {
        for app @ App { name, .. } in &overview.apps {
            if all && app.is_owner_removed && app.instances == 0 {
                let owner = optional(app.owner.as_ref());
                note!(
                    "{name} is stopped, and its owner {owner} was removed; `scale` takes it over"
                );
            }
        }
        apps.iter().for_each(|app| note_events(app, &overview.tasks));
        for App { name, tasks, instances, schedule, .. } in apps {
            if schedule.is_none() && tasks < instances {
                let hint = format!("`synod tasks explain {name}` says why");
                note!("{name}: {tasks} of {instances} instances have a task; {hint}");
            }
        }
    }
    if overview.more_tasks != 0 {
        note!("and {} more; name an app or a framework", overview.more_tasks);
    }
    Exit::Done
}

/// The agents, if the caller may see them, and one row for each app.
pub(crate) fn cluster(overview: &Overview, json: bool) -> Exit {
    #[derive(Serialize)]
    struct Row<'a> {
        app: &'a str,
        state: &'a str,
        #[serde(flatten)]
        details: &'a App,
    }

    if !overview.is_partial {
        agents(overview, json);
    }
    let mut table = table(&["app", "state", "running", "version", "owner"]);
    for app in &overview.apps {
        if json {
            print_json(&Row { app: &app.name, state: app_state(app), details: app });
        }
        table.add_row([
            app.name.to_string(),
            app_state(app).into(),
            format!("{} of {}", app.running, app.former_instances.unwrap_or(app.instances)),
            app.version.to_string(),
            optional(app.owner.as_ref()),
        ]);
    }
    if !json && !overview.apps.is_empty() {
        outln!("\n{table}");
    }
    Exit::Done
}

/// The most important fact about an app.
fn app_state(app: &App) -> &'static str {
    let is_stopped = app.instances == 0;
    match app.rollout.as_ref().map(|rollout| rollout.state) {
        _ if app.former_instances.is_some() => "stopped by a restore",
        _ if is_stopped && app.is_owner_removed => "stopped, owner removed",
        _ if is_stopped => "stopped",
        _ if app.has_failed => "failed",
        _ if app.is_over => "finished",
        _ if app.keeps_failing => "failing",
        _ if app.schedule.is_some() => "scheduled",
        Some(RolloutState::Failed) => "failing",
        Some(RolloutState::Updating) if !app.is_job => "updating",
        Some(RolloutState::RollingBack) => "rolling back",
        _ if app.running != app.instances => "lacks instances",
        Some(RolloutState::RolledBack) => "running, rolled back",
        _ => "running",
    }
}

pub(crate) fn agents(overview: &Overview, json: bool) -> Exit {
    if overview.is_partial {
        Failure::new(Exit::NotDone, "the list of agents needs read on all of tasks")
            .in_json(json)
            .report();
        return Exit::NotDone;
    }
    let mut agents: Vec<_> = overview.agents.iter().flatten().collect();
    if json {
        agents.into_iter().for_each(print_json);
        return Exit::Done;
    }
    let mut table =
        table(&["agent", "host", "state", "tasks", "cpus", "mem", "attributes", "enforces", "id"]);
    agents.sort_by_key(|agent| &agent.name);
    for agent in agents {
        // The id of the agent's volumes means nothing to people.
        let attributes = agent.attributes.iter().filter(|(key, _)| &***key != VOLUMES_ATTRIBUTE);
        let attributes = Vec::from_iter(attributes.map(|(key, value)| format!("{key}={value}")));
        let (used, total) = (&agent.used, &agent.total);
        table.add_row([
            text(&agent.name),
            text(&agent.hostname),
            match (agent.mode, &agent.trouble) {
                (AgentMode::Active, None) => agent.state.to_string(),
                (AgentMode::Active, Some(trouble)) => text(trouble),
                (mode, _) => format!("{}, {mode}", agent.state),
            },
            agent.tasks.to_string(),
            format!("{} of {}", cpus(used).unwrap_or_default(), optional(cpus(total))),
            format!("{} of {}", mem(used), mem(total)),
            text(&attributes.join(" ")),
            text(&agent.isolation),
            text(&agent.id),
        ]);
    }
    outln!("{table}");
    Exit::Done
}

/// Prints each line, with `--json` as an object with this `field`. Exit code 1 if there are none.
pub(crate) fn lines(lines: &[String], field: &str, json: bool) -> Exit {
    for line in lines {
        if json {
            output::print_json(&serde_json::json!({ field: line }));
        } else {
            outln!("{}", text(line));
        }
    }
    if lines.is_empty() { Exit::No } else { Exit::Done }
}
