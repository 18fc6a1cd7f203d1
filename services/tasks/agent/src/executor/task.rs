//! One command, from its start to the end of all its processes.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, setrlimit};
use serde_json::Value;
use synod_io::process::{Child, Signal, describe_exit};
use synod_tasks::agent::GRACE_MS;
use synod_tasks::{Resources, Source, State, Status, TaskId};
use synod_tasks_client::command::Launchable;
use synod_tasks_client::now_ms;
use synod_tasks_client::read::Field;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::{RLIMIT, health};

/// Environment variable with the command's working directory. If the agent's machine lacks that
/// directory, the command runs in its sandbox.
const WORKDIR: &str = "SYNOD_WORKDIR";
const YEAR_MS: u64 = 365 * 86_400_000;

/// Channel to the executor, which outlives its tasks.
type Changes = mpsc::Sender<(TaskId, Status)>;

/// A request to kill a task.
#[derive(Clone, Copy)]
pub(super) enum Kill {
    /// Uses this grace period in milliseconds, or else the task's own.
    Asked(Option<u64>),
    /// Uses the task's own grace period, capped at this many milliseconds.
    Within(u64),
}

/// Starts a process group, which is killed when the result is dropped.
pub(super) fn spawn_group(command: Command) -> io::Result<Child> {
    Child::spawn_group(tokio::process::Command::from(command).stdin(Stdio::null()))
}

/// The launch parameters of a task, also used for its health checks.
pub(super) struct TaskContext {
    id: TaskId,
    changes: Changes,
    spec: Launchable,
    pub(super) resources: Resources,
}

impl TaskContext {
    async fn report(&self, status: Status) {
        self.changes.send((self.id.clone(), status)).await.ok();
    }

    pub(super) async fn report_health(&self, is_healthy: bool) {
        let why = if is_healthy { "its health check passes" } else { "its health check fails" };
        let status = status(State::Running).because(health::REASON, why);
        self.report(Status { healthy: Some(is_healthy), ..status }).await;
    }

    /// A process in the task's directory and environment.
    pub(super) fn process(&self, command: &synod_tasks_client::command::Command) -> Command {
        let (mut process, own) = (command.process(), &self.spec.command.environment);
        process.env_remove(RLIMIT).env("MESOS_TASK_ID", &*self.id);
        let ports = self.resources.ports().take(64);
        process.envs(ports.enumerate().map(|(at, port)| (format!("PORT{at}"), port.to_string())));
        process.envs(self.resources.ports().next().map(|port| ("PORT", port.to_string())));
        process.envs(own.iter().chain(&command.environment).cloned());
        if let Some((_, dir)) =
            own.iter().find(|(name, dir)| name == WORKDIR && Path::new(dir).is_dir())
        {
            process.current_dir(dir);
        }
        process
    }
}

fn status(state: State) -> Status {
    Status::new(state, Source::Executor, now_ms())
}

pub(super) async fn run(
    id: TaskId,
    info: Value,
    killed: watch::Receiver<Option<Kill>>,
    changes: Changes,
) {
    let end = match start(&id, Field("task", &info), changes.clone()) {
        Ok((context, group)) => watch(&context, group, killed).await,
        Err(why) => status(State::Failed).because("REASON_COMMAND_EXECUTOR_FAILED", &why),
    };
    changes.send((id, end)).await.ok();
}

fn start(id: &TaskId, info: Field<'_>, changes: Changes) -> Result<(TaskContext, Child), String> {
    let context = TaskContext {
        id: id.clone(),
        changes,
        spec: Launchable::read(info)?,
        resources: info.at("resources").resources()?,
    };
    let (mut process, mem) =
        (context.process(&context.spec.command), context.resources.scalar("mem"));
    if mem > 0 && std::env::var_os(RLIMIT).is_some() {
        limit_memory(&mut process, mem.div_ceil(1_000).saturating_mul(1 << 20));
    }
    let group = spawn_group(process)
        .map_err(|error| format!("cannot run {}: {error}", context.spec.command.program))?;
    Ok((context, group))
}

/// Limits the private, writable memory that each process of the task may map.
#[expect(
    unsafe_code,
    reason = "a limit that is set after the start could come too late for the task's children"
)]
fn limit_memory(process: &mut Command, bytes: u64) {
    let limit = Rlimit { current: Some(bytes), maximum: Some(bytes) };
    // SAFETY: between fork and exec this makes one system call, and neither allocates nor locks.
    unsafe { process.pre_exec(move || Ok(setrlimit(Resource::Data, limit)?)) };
}

async fn watch(
    context: &TaskContext,
    mut group: Child,
    mut killed: watch::Receiver<Option<Kill>>,
) -> Status {
    // A task with a health check is unhealthy until the check has passed.
    context
        .report(Status {
            healthy: context.spec.health.as_ref().map(|_| false),
            ..status(State::Running)
        })
        .await;
    let own_ms = context.spec.grace_ms.unwrap_or(GRACE_MS);
    let deadline = |kill| {
        let grace_ms = match kill {
            Kill::Asked(grace_ms) => grace_ms.unwrap_or(own_ms),
            Kill::Within(most_ms) => own_ms.min(most_ms),
        };
        Instant::now() + Duration::from_millis(grace_ms.min(YEAR_MS))
    };
    let health_failure = tokio::select! {
        ended = group.wait() => return match ended {
            Ok(exit) if exit.success() => Status { message: Some("exit code 0".into()), ..status(State::Finished) },
            Ok(exit) => status(State::Failed).because("REASON_COMMAND_EXECUTOR_FAILED", &describe_exit(exit)),
            Err(error) => status(State::Failed).because("REASON_COMMAND_EXECUTOR_FAILED", &error.to_string()),
        },
        _ = killed.changed() => None,
        why = health::until_failed(context, context.spec.health.as_ref()) => Some(why),
    };
    let mut by = deadline(killed.borrow().unwrap_or(Kill::Asked(None)));
    group.signal(Signal::TERM);
    let how = loop {
        tokio::select! {
            _ = group.wait() => break "it was killed",
            // A later kill may shorten the grace.
            Ok(()) = killed.changed() => by = by.min(deadline(killed.borrow().unwrap_or(Kill::Asked(None)))),
            () = sleep_until(by) => {
                group.kill().await.ok();
                break "it ignored TERM, and was killed after its grace period";
            }
        }
    };
    match health_failure {
        Some(why) => {
            Status { healthy: Some(false), ..status(State::Killed) }.because(health::REASON, &why)
        }
        None => Status { message: Some(how.into()), ..status(State::Killed) },
    }
}
