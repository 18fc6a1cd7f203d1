//! The commands that print the list, status and logs of jobs.

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{table, write_raw};
use synod_cli::{note, outln};
use synod_mapreduce_runner::status::{duration, size};
use synod_mapreduce_runner::{Job, Jobs, Kind, State, Status};

use super::{failure, print_status};

pub(super) fn list(jobs: &Jobs, json: bool) -> Result<Exit> {
    let jobs = jobs.list().map_err(failure)?;
    if jobs.is_empty() && !json {
        note!("this machine has no jobs; `synod job list --run-on cluster` shows the cluster's");
    }
    // A job that starts meanwhile may remove an old one.
    let statuses = jobs.iter().map(Job::status);
    let statuses =
        statuses.filter(|status| !matches!(status, Err(gone) if gone.kind == Kind::Usage));
    let statuses = statuses.map(|status| status.map_err(failure));
    Ok(self::statuses(&statuses.collect::<Result<Vec<_>>>()?, json))
}

pub(super) fn statuses(statuses: &[Status], json: bool) -> Exit {
    if json {
        statuses.iter().for_each(print_status);
        return Exit::Done;
    }
    let mut table = table(&["job", "what", "state", "map", "reduce", "took", "output"]);
    for status in statuses {
        let output =
            status.output.as_ref().map_or(String::new(), |path| path.display().to_string());
        table.add_row([
            status.id.clone(),
            status.what.clone(),
            named(status.state).to_owned(),
            format!("{} %", status.maps.percent()),
            match status.reduces.tasks {
                0 => "none".to_owned(),
                _ => format!("{} %", status.reduces.percent()),
            },
            duration(status.elapsed_ms),
            output,
        ]);
    }
    outln!("{table}");
    Exit::Done
}

pub(super) fn named(state: State) -> &'static str {
    match state {
        State::Running => "running",
        State::Interrupted => "interrupted",
        State::Done => "done",
        State::Failed => "failed",
        State::Cancelled => "cancelled",
    }
}

pub(super) fn status(job: &Job, json: bool) -> Result<Exit> {
    Ok(one(&job.status().map_err(failure)?, json))
}

pub(super) fn one(status: &Status, json: bool) -> Exit {
    if json {
        print_status(status);
        return Exit::Done;
    }
    outln!("job {}: {}", status.id, status.what);
    outln!("{} after {}: {}", named(status.state), duration(status.elapsed_ms), status.line());
    if let Some(page) = &status.page {
        outln!("{page}");
    }
    if let (Some(output), State::Done) = (&status.output, status.state) {
        outln!("{} in {}", size(status.output_bytes), output.display());
        // The command that waits for a cluster's job fetches a local result, and may have been killed.
        if status.local_maps.is_some() && output.is_absolute() && !output.exists() {
            outln!(
                "that folder is not on this machine; if the result was never fetched, `synod job \
                 resume {} --run-on cluster` fetches it",
                status.id
            );
        }
    }
    if let Some(local) = status.local_maps {
        outln!("{local} of {} finished maps ran on a host of their input", status.maps.done);
    }
    for index in 0..status.workers.len() {
        outln!("{}", worker(status, index));
    }
    for failed in &status.failures {
        outln!("{} failed: {}", failed.attempt, failed.why.trim_end());
    }
    for (name, count) in &status.counters {
        outln!("{name}: {count}");
    }
    if matches!(status.state, State::Interrupted | State::Failed) {
        outln!("`synod job resume {}{}` continues it", status.id, place_flag(status));
    }
    Exit::Done
}

/// Describes a worker and its attempt.
pub(super) fn worker(status: &Status, index: usize) -> String {
    let worker = &status.workers[index];
    let process = || format!("worker {} (process {})", worker.number, worker.pid);
    let name = status.worker_names.get(index).cloned().unwrap_or_else(process);
    let Some(attempt) = &worker.attempt else { return format!("{name}: nothing, 0 %") };
    let line = format!("{name}: {attempt}, {} %", worker.percent);
    match status.stalled_ms.get(attempt) {
        Some(stalled_ms) => format!("{line}, unchanged for {}", duration(*stalled_ms)),
        None => format!("{line} after {}", duration(worker.elapsed_ms)),
    }
}

/// The flag that other commands need to find this job.
pub(super) fn place_flag(status: &Status) -> &'static str {
    if status.local_maps.is_some() { " --run-on cluster" } else { "" }
}

pub(super) fn logs(job: &Job, task: Option<&str>) -> Result<Exit> {
    if let Some(task) = task {
        require_task(&job.status().map_err(failure)?, task)?;
    }
    Ok(print_logs(job.logs(task).map_err(failure)?))
}

/// Fails unless the job has the task of this name, which may go on with `.` and an attempt. Empty
/// output would suggest that the task has printed nothing.
pub(super) fn require_task(status: &Status, name: &str) -> Result<()> {
    let is_in = |prefix: &str, tasks: u64| {
        let number = name.strip_prefix(prefix).and_then(|rest| rest.split('.').next());
        number.and_then(|number| number.parse::<u64>().ok()).is_some_and(|number| number < tasks)
    };
    if is_in("map-", status.maps.tasks) || is_in("reduce-", status.reduces.tasks) {
        return Ok(());
    }
    let what = format!("job {} has no task {name}; tasks have names such as map-0", status.id);
    Err(Failure::new(Exit::No, what))
}

pub(super) fn print_logs(logs: Vec<(String, Vec<u8>)>) -> Exit {
    for (attempt, text) in logs {
        outln!("== {attempt}");
        write_raw(&text);
    }
    Exit::Done
}
