//! Waiting for an app to reach its requested state, or to end.

use std::time::Duration;

use serde_json::Value;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::output::is_lost;
use synod_io::process::parse_exit;
use tokio::time::{Instant, sleep};

use crate::args::Logs;
use crate::logs;
use crate::master::Master;
use crate::show::{self, list, text};

/// Time without a task after which the reason is printed.
pub(crate) const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// Sleeps between polls, briefly at first, since most tasks start at once.
pub(crate) async fn pause(begin: Instant) {
    sleep((begin.elapsed() / 8).clamp(Duration::from_millis(2), Duration::from_millis(300))).await;
}

/// The latest task of each instance of an app, or all tasks if the overview has no app.
pub(crate) fn latest(overview: &Value) -> Vec<&Value> {
    let is_app = !list(&overview["apps"]).is_empty();
    list(&overview["tasks"]).iter().filter(|task| !is_app || task["is_latest"] == true).collect()
}

/// The instance of a task is the middle of its id.
fn is_wanted(task: &Value, instances: u64) -> bool {
    text(&task["id"])
        .split('.')
        .nth(1)
        .and_then(|text| text.parse().ok())
        .is_some_and(|instance: u64| instance < instances)
}

pub(crate) async fn explanation(master: &mut Master, name: &str) -> Result<String> {
    Ok(list(&master.about("explain", name).await?).iter().map(text).collect::<Vec<_>>().join("\n"))
}

/// Whether the master has no connection to the task's agent.
fn is_away(task: &Value) -> bool {
    task["is_connected"] == false || task["state"] == "unreachable"
}

/// Describes the live tasks that should have ended, or whose agent is away.
fn unfinished(overview: &Value, instances: u64) -> Vec<String> {
    let live = list(&overview["tasks"]).iter().filter(|task| task["has_ended"] != true);
    let describe = |task: &Value| {
        let id = text(&task["id"]);
        let agent = text(&task["agent_name"]);
        match (is_away(task), is_wanted(task, instances)) {
            (true, true) => Some(format!("{id} may have ended: agent {agent} is not connected")),
            (true, false) => Some(format!(
                "{id} may still run: agent {agent} is not connected, and stops it on its return"
            )),
            (false, false) => Some(format!("{id} is still stopping on agent {agent}")),
            (false, true) => None,
        }
    };
    live.filter_map(describe).collect()
}

/// Waits until all connected agents have opened the app's fixed port, if it has one.
pub(crate) async fn await_port(master: &mut Master, name: &str) -> Result<()> {
    let begin = Instant::now();
    loop {
        let port = &master.overview(Some(name)).await?["apps"][0]["port"];
        if !list(&port["failures"]).is_empty() {
            let failures =
                list(&port["failures"]).iter().map(|why| format!("cannot serve {}\n", text(why)));
            let failures: String = failures.collect();
            return Err(Failure::new(
                Exit::No,
                format!("{failures}{name} runs, and the agents keep trying"),
            ));
        }
        if port["pending"].as_u64().unwrap_or(0) == 0 {
            return Ok(());
        }
        if begin.elapsed() > master.timeout {
            let why =
                format!("{} agents have not opened port {} yet", port["pending"], port["number"]);
            return Err(Failure::new(Exit::Unknown, why));
        }
        pause(begin).await;
    }
}

/// Waits until each instance has started and all others have ended, and shows them.
pub(crate) async fn settle(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let (begin, mut explained) = (Instant::now(), None);
    loop {
        let overview = master.overview(Some(name)).await?;
        let instances = overview["apps"][0]["instances"].as_u64().unwrap_or(0);
        if instances > 0 && overview["apps"][0]["schedule"].is_object() {
            // No task is expected before the next run.
            if !json {
                synod_cli::outln!("{}", show::rollout(&overview["apps"][0]));
            }
            return Ok(Exit::Done);
        }
        let (wanted, others): (Vec<_>, Vec<_>) =
            latest(&overview).into_iter().partition(|task| is_wanted(task, instances));
        let have_started = wanted.iter().all(|task| {
            // The last report of a disconnected agent may be older than this command.
            task["state"] == "running" && !is_away(task)
                || task["has_ended"] == true && task["state"] != "dropped"
        });
        // A replaced task of a surplus instance is not among the latest, and must end too.
        let mut surplus =
            list(&overview["tasks"]).iter().filter(|task| !is_wanted(task, instances));
        if wanted.len() as u64 == instances
            && have_started
            && surplus.all(|task| task["has_ended"] == true)
        {
            show::tasks(if instances == 0 { &others } else { &wanted }, json);
            let has_failed = wanted.iter().any(|task| task["state"] == "failed");
            if has_failed && !json && overview["apps"][0]["is_over"] == false {
                note!("the cluster keeps trying; `synod tasks stop {name}` ends that");
            }
            if overview["apps"][0]["port"].is_object() {
                await_port(master, name).await?;
            }
            return Ok(if has_failed { Exit::No } else { Exit::Done });
        }
        if begin.elapsed() > master.timeout {
            let mut lines = unfinished(&overview, instances);
            // The master explains missing instances, and a stopped app has none.
            if instances > 0 {
                let why = explanation(master, name).await?;
                lines.push(if explained.as_ref() == Some(&why) { "timed out".into() } else { why });
                lines
                    .push(format!("the cluster keeps trying; `synod tasks stop {name}` ends that"));
            } else {
                lines.push(format!(
                    "{name} starts no more tasks; `synod tasks agents` shows the agents"
                ));
            }
            return Err(Failure::new(Exit::Unknown, lines.join("\n")));
        }
        let is_overdue = begin.elapsed() > EXPLAIN_AFTER && (wanted.len() as u64) < instances;
        if is_overdue && !json && explained.is_none() {
            note!("{}", explained.insert(explanation(master, name).await?));
        }
        pause(begin).await;
    }
}

/// Prints the output of an app until it is over. With `passes_code`, the process exits with the code
/// of the first task that failed.
pub(crate) async fn wait(
    master: &mut Master,
    name: &str,
    passes_code: bool,
    json: bool,
) -> Result<Exit> {
    let args = Logs { name: name.into(), follow: true, ..Logs::default() };
    let overview = logs::copy(master, &args, json).await?.overview;
    let tasks = latest(&overview);
    if tasks.is_empty() {
        return Err(Failure::new(Exit::No, format!("{name} was stopped before it ran")));
    }
    if json {
        show::tasks(&tasks, true);
    }
    let Some(task) = tasks.iter().find(|task| task["state"] != "finished") else {
        return Ok(Exit::Done);
    };
    let [id, state, message] = ["id", "state", "message"].map(|field| text(&task[field]));
    let state = if state == "failed" { state } else { format!("is {state}") };
    let failure = Failure::new(Exit::No, format!("{id} {state}: {message}"));

    // As in Mesos, a task's status has no field for the exit code, only the executor's message.
    if let Some(code) = parse_exit(&message).filter(|code| passes_code && *code != 0) {
        failure.in_json(json).report();
        is_lost();
        std::process::exit(code.into());
    }
    // The tasks were printed as JSON, each with its reason.
    if json { Ok(Exit::No) } else { Err(failure) }
}
