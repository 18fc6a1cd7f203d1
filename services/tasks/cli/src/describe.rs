//! `show`: the definition of an app, its versions, and what its tasks use.

use serde_json::Value;
use synod_cli::exit::{Exit, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};

use crate::master::Master;
use crate::show::{age, list, message, size, state, summary, text};

pub(crate) async fn describe(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let shown = master.about("show", name).await?;
    if json {
        print_json(&shown);
        return Ok(Exit::Done);
    }

    let app = &shown["apps"][0];
    outln!("{}", summary(app));
    if app["owner"].is_string() {
        let mark = if app["is_owner_removed"] == true { " (removed)" } else { "" };
        outln!("owner: {}{mark}", text(&app["owner"]));
    }
    list(&app["port"]["failures"])
        .iter()
        .for_each(|failure| outln!("cannot serve {}", text(failure)));
    outln!("");
    for (key, value) in shown["definition"].as_object().into_iter().flatten() {
        outln!("{} = {}", text(&key.as_str().into()), text(value));
    }
    print_versions(list(&shown["versions"]));
    if !list(&app["earlier_versions"]).is_empty() {
        outln!("kept for `rollback --to`: {}", text(&app["earlier_versions"]));
    }
    print_uses(list(&shown["tasks"]));
    Ok(Exit::Done)
}

fn print_versions(versions: &[Value]) {
    let mut table = table(&["version", "applied", "update", "reason"]);
    for version in versions {
        let mark = if version["is_current"] == true { " (current)" } else { "" };
        table.add_row([
            format!("{}{mark}", version["version"]),
            format!("{} ago", age(&version["age_s"])),
            text(&version["state"]).replace('_', " "),
            text(&version["reason"]),
        ]);
    }
    if !versions.is_empty() {
        outln!("\n{table}");
    }
}

fn print_uses(tasks: &[Value]) {
    let tasks: Vec<_> = tasks
        .iter()
        .filter(|task| task["has_ended"] == false || task["is_latest"] == true)
        .collect();
    let mut table = table(&["task", "state", "agent", "cpus", "mem", "message"]);
    for task in &tasks {
        let of = |name: &str, format: fn(&Value) -> String| match task["used"].get(name) {
            Some(used) => format!("{} of {}", format(used), format(&task["resources"][name])),
            None => String::new(),
        };
        let [id, agent] = ["id", "agent_name"].map(|key| text(&task[key]));
        table.add_row([id, state(task), agent, of("cpus", text), of("mem", size), message(task)]);
    }
    if !tasks.is_empty() {
        outln!("\n{table}");
    }
}
