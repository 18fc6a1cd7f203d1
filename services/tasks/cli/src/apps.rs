//! Waiting for an app to reach its requested state, or to end.

use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::output::is_lost;
use synod_io::process::parse_exit;
use synod_tasks_client::api::{Overview, Task};
use synod_tasks_core::State;
use tokio::time::{Instant, sleep};

use crate::args::Logs;
use crate::logs;
use crate::master::Master;
use crate::show::{self, optional, text};

/// Time without a task after which the reason is printed.
pub(crate) const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// Sleeps between polls, briefly at first, since most tasks start at once.
pub(crate) async fn pause(begin: Instant) {
    sleep((begin.elapsed() / 8).clamp(Duration::from_millis(2), Duration::from_millis(300))).await;
}

/// The latest task of each instance of an app, or all tasks if the overview has no app.
pub(crate) fn latest(overview: &Overview) -> Vec<&Task> {
    overview.tasks.iter().filter(|task| overview.apps.is_empty() || task.is_latest).collect()
}

/// The instance of a task is the middle of its id.
fn is_wanted(task: &Task, instances: u32) -> bool {
    let instance = task.id.split('.').nth(1).and_then(|text| text.parse().ok());
    instance.is_some_and(|instance: u32| instance < instances)
}

pub(crate) async fn explanation(master: &mut Master, name: &str) -> Result<String> {
    Ok(Vec::from_iter(master.explain(name).await?.iter().map(|line| text(line))).join("\n"))
}

/// Whether the master has no connection to the task's agent.
fn is_away(task: &Task) -> bool {
    !task.is_connected || task.state == State::Unreachable
}

/// Describes the live tasks that should have ended, or whose agent is away.
fn unfinished(overview: &Overview, instances: u32) -> Vec<String> {
    let live = overview.tasks.iter().filter(|task| !task.has_ended);
    let describe = |task: &Task| {
        let id = text(&task.id);
        let agent = text(&task.agent_name);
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
        let app = master.overview(Some(name)).await?.apps.pop();
        let Some(port) = app.and_then(|app| app.port) else { return Ok(()) };
        if !port.failures.is_empty() {
            let failures = port.failures.iter().map(|why| format!("cannot serve {}\n", text(why)));
            let failures: String = failures.collect();
            return Err(Failure::new(
                Exit::No,
                format!("{failures}{name} runs, and the agents keep trying"),
            ));
        }
        if port.pending == 0 {
            return Ok(());
        }
        if begin.elapsed() > master.timeout {
            let why = format!("{} agents have not opened port {} yet", port.pending, port.number);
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
        let app = overview.apps.first();
        let instances = app.map_or(0, |app| app.instances);
        if let Some(app) = app.filter(|app| app.instances > 0 && app.schedule.is_some()) {
            // No task is expected before the next run.
            if !json {
                synod_cli::outln!("{}", show::rollout(app));
            }
            return Ok(Exit::Done);
        }
        let (wanted, others): (Vec<_>, Vec<_>) =
            latest(&overview).into_iter().partition(|task| is_wanted(task, instances));
        let have_started = wanted.iter().all(|task| {
            // The last report of a disconnected agent may be older than this command.
            task.state == State::Running && !is_away(task)
                || task.has_ended && task.state != State::Dropped
        });
        // A replaced task of a surplus instance is not among the latest, and must end too.
        let mut surplus = overview.tasks.iter().filter(|task| !is_wanted(task, instances));
        if wanted.len() as u32 == instances && have_started && surplus.all(|task| task.has_ended) {
            show::tasks(if instances == 0 { &others } else { &wanted }, json);
            let has_failed = wanted.iter().any(|task| task.state == State::Failed);
            if has_failed && !json && app.is_some_and(|app| !app.is_over) {
                note!("the cluster keeps trying; `synod tasks stop {name}` ends that");
            }
            if app.is_some_and(|app| app.port.is_some()) {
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
        let is_overdue = begin.elapsed() > EXPLAIN_AFTER && (wanted.len() as u32) < instances;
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
    let Some(task) = tasks.iter().find(|task| task.state != State::Finished) else {
        return Ok(Exit::Done);
    };
    let (id, message) = (text(&task.id), optional(task.message.as_ref()));
    let state = if task.state == State::Failed {
        "failed".into()
    } else {
        format!("is {}", task.state_name())
    };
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
