//! Output as tables or as JSON.

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};

use crate::master::Master;

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Formats a table cell. Control characters are replaced, because frameworks and tasks choose the
/// text.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.replace(char::is_control, " "),
        Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
        Value::Array(all) => all.iter().map(text).collect::<Vec<_>>().join(" "),
        Value::Object(all) => all
            .iter()
            .map(|(key, value)| format!("{key}={}", text(value)))
            .collect::<Vec<_>>()
            .join(" "),
        Value::Bool(flag) => flag.to_string(),
    }
}

pub(crate) fn size(mib: &Value) -> String {
    match mib.as_f64().unwrap_or_default() {
        mib @ ..1024.0 => format!("{mib:.0}M"),
        mib => format!("{:.1}G", mib / 1024.0),
    }
}

pub(crate) fn age(seconds: &Value) -> String {
    match seconds.as_u64().unwrap_or_default() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3_600),
    }
}

pub(crate) fn state(task: &Value) -> String {
    match text(&task["state"]) {
        state if state != "running" => state,
        _ if task["is_stopping"] == true => "stopping".into(),
        _ if task["healthy"] == false => "unhealthy".into(),
        state => state,
    }
}

/// A task's message, and the number of restarts by its agent.
pub(crate) fn message(task: &Value) -> String {
    let restarts = task["restarts"].as_u64().filter(|count| *count > 0);
    let restarts = restarts.map(|count| format!("restarts without a master: {count}"));
    let message = Some(text(&task["message"])).filter(|message| !message.is_empty());
    Vec::from_iter(message.into_iter().chain(restarts)).join("; ")
}

pub(crate) fn tasks(tasks: &[&Value], json: bool) {
    if json {
        return tasks.iter().copied().for_each(print_json);
    }
    let mut table =
        table(&["task", "state", "for", "agent", "version", "cpus", "mem", "address", "message"]);
    for task in tasks {
        table.add_row([
            text(&task["id"]),
            state(task),
            age(&task["age_s"]),
            text(&task["agent_name"]),
            text(&task["version"]),
            text(&task["resources"]["cpus"]),
            size(&task["resources"]["mem"]),
            text(&task["addresses"]),
            message(task),
        ]);
    }
    outln!("{table}");
}

/// The present state of an app, in one line. A finished rollout does not describe it.
pub(crate) fn summary(app: &Value) -> String {
    if app["schedule"].is_object()
        || app["rollout"]["state"].as_str().is_some_and(|state| state != "done")
    {
        return rollout(app);
    }
    format!(
        "{}: version {}, {} of {} running",
        text(&app["name"]),
        app["version"],
        app["running"],
        app["instances"]
    )
}

/// The state of an app's latest rollout, in one line.
pub(crate) fn rollout(app: &Value) -> String {
    let (name, version, rollout) = (text(&app["name"]), &app["version"], &app["rollout"]);
    if app["schedule"].is_object() {
        let next = app["schedule"]["next"]
            .as_str()
            .map_or("stopped".into(), |at| format!("next run at {at}"));
        let last = match app["schedule"]["has_timed_out"] == true {
            true => "; the last run reached its time limit",
            false => "",
        };
        return format!("{name}: version {version}, {next}{last}");
    }
    let (applied, reason) = (&rollout["version"], text(&rollout["reason"]));
    let ready = rollout.get("updated").unwrap_or(&app["tasks"]);
    let goal = if app["is_job"] == true { "finished" } else { "ready" };
    let ready = format!("{ready} of {} {goal}", app["instances"]);
    match rollout["state"].as_str() {
        Some("updating") if app["is_job"] == true => {
            format!("{name}: running version {version}, {ready}")
        }
        Some("updating") => format!("{name}: rolling out version {version}, {ready}"),
        Some("paused") => format!("{name}: stopped while rolling out version {version}"),
        Some("failed") => format!("{name}: version {version} failed, {ready}: {reason}"),
        Some("rolling_back") => {
            format!("{name}: rolling back from version {applied} to {version}, {ready}: {reason}")
        }
        Some("rolled_back") => {
            format!("{name}: rolled back from version {applied} to {version}, {ready}: {reason}")
        }
        _ => format!("{name}: version {version}, {ready}"),
    }
}

/// Prints an app's rollout unless it has succeeded, and the last failure of a task that was replaced.
fn note_events(app: &Value, tasks: &[Value]) {
    for failure in list(&app["port"]["failures"]) {
        note!("{}: cannot serve {}", text(&app["name"]), text(failure));
    }
    if app["schedule"].is_object()
        || app["rollout"]["state"].as_str().is_some_and(|state| state != "done")
    {
        return note!("{}", rollout(app));
    }
    let own = tasks.iter().filter(|task| task["name"] == app["name"] && task["is_latest"] == false);
    let failed = own.filter(|task| {
        task["state"] == "failed" || task["state"] == "killed" && task["healthy"] == false
    });
    if let Some(task) = failed.min_by_key(|task| task["age_s"].as_u64()) {
        let [id, why] = ["id", "message"].map(|field| text(&task[field]));
        note!("{id} ended {} ago and was replaced: {why}", age(&task["age_s"]));
    }
}

/// Like `ps NAME --all`, but an unknown name is an error.
pub(crate) async fn status(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let overview = master.overview(Some(name)).await?;
    if list(&overview["apps"]).is_empty() && list(&overview["tasks"]).is_empty() {
        return Err(Failure::new(Exit::No, format!("there is no app or task {name}")));
    }
    Ok(ps(&overview, true, json))
}

pub(crate) fn ps(overview: &Value, all: bool, json: bool) -> Exit {
    let apps: Vec<_> =
        list(&overview["apps"]).iter().filter(|app| app["is_over"] == false).collect();
    // An app that keeps failing is shown between its tasks too.
    let goes_on = |task: &Value| {
        task["is_latest"] == true && apps.iter().any(|app| app["name"] == task["name"])
    };
    let shown = list(&overview["tasks"])
        .iter()
        .filter(|task| all || task["has_ended"] == false || goes_on(task));
    tasks(&shown.collect::<Vec<_>>(), json);
    for app in list(&overview["apps"]).iter().filter(|_| all && !json) {
        if app["is_owner_removed"] == true && app["instances"] == 0 {
            let [name, owner] = ["name", "owner"].map(|key| text(&app[key]));
            note!("{name} is stopped, and its owner {owner} was removed; `scale` takes it over");
        }
    }
    apps.iter().filter(|_| !json).for_each(|app| note_events(app, list(&overview["tasks"])));
    for app in apps.iter().filter(|each| {
        !json && each["schedule"].is_null() && each["tasks"].as_u64() < each["instances"].as_u64()
    }) {
        let name = text(&app["name"]);
        note!(
            "{name}: {} of {} instances have a task; `synod tasks explain {name}` says why",
            app["tasks"],
            app["instances"]
        );
    }
    if overview["more_tasks"] != 0 {
        note!("and {} more; name an app or a framework", overview["more_tasks"]);
    }
    Exit::Done
}

/// The agents, if the caller may see them, and one row for each app.
pub(crate) fn cluster(overview: &Value, json: bool) -> Exit {
    if overview["is_partial"] != true {
        agents(overview, json);
    }
    let mut table = table(&["app", "state", "running", "version", "owner"]);
    for app in list(&overview["apps"]) {
        if json {
            let mut app = app.clone();
            (app["app"], app["state"]) = (app["name"].clone(), app_state(&app).into());
            print_json(&app);
        }
        let wanted = app["former_instances"].as_u64().or(app["instances"].as_u64());
        table.add_row([
            text(&app["name"]),
            app_state(app).into(),
            format!("{} of {}", app["running"], wanted.unwrap_or_default()),
            text(&app["version"]),
            text(&app["owner"]),
        ]);
    }
    if !json && !list(&overview["apps"]).is_empty() {
        outln!("\n{table}");
    }
    Exit::Done
}

/// The most important fact about an app.
fn app_state(app: &Value) -> &'static str {
    let is_stopped = app["instances"] == 0;
    match app["rollout"]["state"].as_str() {
        _ if app["former_instances"].is_u64() => "stopped by a restore",
        _ if is_stopped && app["is_owner_removed"] == true => "stopped, owner removed",
        _ if is_stopped => "stopped",
        _ if app["has_failed"] == true => "failed",
        _ if app["is_over"] == true => "finished",
        _ if app["keeps_failing"] == true => "failing",
        _ if app["schedule"].is_object() => "scheduled",
        Some("failed") => "failing",
        Some("updating") if app["is_job"] != true => "updating",
        Some("rolling_back") => "rolling back",
        _ if app["running"] != app["instances"] => "lacks instances",
        Some("rolled_back") => "running, rolled back",
        _ => "running",
    }
}

pub(crate) fn agents(overview: &Value, json: bool) -> Exit {
    if overview["is_partial"] == true {
        Failure::new(Exit::NotDone, "the list of agents needs read on all of tasks")
            .in_json(json)
            .report();
        return Exit::NotDone;
    }
    if json {
        list(&overview["agents"]).iter().for_each(print_json);
        return Exit::Done;
    }
    let mut table =
        table(&["agent", "host", "state", "tasks", "cpus", "mem", "attributes", "enforces", "id"]);
    let mut agents: Vec<_> = list(&overview["agents"]).iter().collect();
    agents.sort_by_key(|agent| agent["name"].as_str());
    for agent in agents {
        // The id of the agent's volumes means nothing to people.
        let mut attributes = agent["attributes"].clone();
        attributes.as_object_mut().map(|all| all.remove(synod_tasks_core::VOLUMES_ATTRIBUTE));
        let (used, total) = (&agent["used"], &agent["total"]);
        table.add_row([
            text(&agent["name"]),
            text(&agent["hostname"]),
            match (agent["mode"].as_str(), &agent["trouble"]) {
                (Some(mode), _) if mode != "active" => format!("{}, {mode}", text(&agent["state"])),
                (_, Value::Null) => text(&agent["state"]),
                (_, trouble) => text(trouble),
            },
            text(&agent["tasks"]),
            format!("{} of {}", used["cpus"].as_f64().unwrap_or_default(), text(&total["cpus"])),
            format!("{} of {}", size(&used["mem"]), size(&total["mem"])),
            text(&attributes),
            text(&agent["isolation"]),
            text(&agent["id"]),
        ]);
    }
    outln!("{table}");
    Exit::Done
}

/// Prints each line, with `--json` as an object with this `field`. Exit code 1 if there are none.
pub(crate) fn lines(lines: &Value, field: &str, json: bool) -> Exit {
    match json {
        true => list(lines).iter().for_each(|line| print_json(&json!({ field: line }))),
        false => list(lines).iter().for_each(|line| outln!("{}", text(line))),
    }
    if list(lines).is_empty() { Exit::No } else { Exit::Done }
}
