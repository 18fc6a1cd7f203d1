//! `show`: the definition of an app, its versions, and what its tasks use.

use synod_cli::exit::{Exit, Result};
use synod_cli::outln;
use synod_cli::output::table;
use synod_tasks_client::api::{MeasuredTask, Shown, Version};

use crate::master::Master;
use crate::show::{age, cpus, mem, message, optional, print_json, size, state, summary, text};

pub(crate) async fn describe(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let shown: Shown = master.about("show", name).await?;
    if json {
        print_json(&shown);
        return Ok(Exit::Done);
    }

    let [app] = &shown.apps;
    outln!("{}", summary(app));
    if let Some(owner) = &app.owner {
        let mark = if app.is_owner_removed { " (removed)" } else { "" };
        outln!("owner: {}{mark}", text(owner));
    }
    for failure in app.port.iter().flat_map(|port| &port.failures) {
        outln!("cannot serve {}", text(failure));
    }
    outln!("");
    for (key, value) in &shown.definition {
        outln!("{} = {}", text(key), text(value));
    }
    print_versions(&shown.versions);
    if !app.earlier_versions.is_empty() {
        let versions = Vec::from_iter(app.earlier_versions.iter().map(u32::to_string));
        outln!("kept for `rollback --to`: {}", versions.join(" "));
    }
    print_uses(&shown.tasks);
    Ok(Exit::Done)
}

fn print_versions(versions: &[Version]) {
    let mut table = table(&["version", "applied", "update", "reason"]);
    for version in versions {
        let mark = if version.is_current { " (current)" } else { "" };
        table.add_row([
            format!("{}{mark}", version.version),
            format!("{} ago", age(version.age_s)),
            version.state.to_string(),
            optional(version.reason.as_ref()),
        ]);
    }
    if !versions.is_empty() {
        outln!("\n{table}");
    }
}

fn print_uses(tasks: &[MeasuredTask]) {
    let tasks = tasks.iter().filter(|MeasuredTask { task, .. }| !task.has_ended || task.is_latest);
    let tasks: Vec<_> = tasks.collect();
    let mut table = table(&["task", "state", "agent", "cpus", "mem", "message"]);
    for MeasuredTask { task, used } in &tasks {
        table.add_row([
            text(&task.id),
            state(task),
            text(&task.agent_name),
            optional(
                used.map(|used| format!("{} of {}", used.cpus, optional(cpus(&task.resources)))),
            ),
            optional(
                used.map(|used| format!("{} of {}", size(used.mem as f64), mem(&task.resources))),
            ),
            message(task),
        ]);
    }
    if !tasks.is_empty() {
        outln!("\n{table}");
    }
}
