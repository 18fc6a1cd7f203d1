//! One command, from its start to the end of all its processes.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use synod_error::ErrorMessage;
use synod_io::process::describe_exit;
use synod_tasks_client::app_task::{AppTask, StopSignal};
use synod_tasks_client::command::{Command, Launchable};
use synod_tasks_client::now_ms;
use synod_tasks_client::read::Field;
use synod_tasks_core::agent::GRACE_MS;
use synod_tasks_core::{Resources, Source, State, Status, TaskId};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::children::Group;
use super::{Shared, exec, health};
use crate::container::limit_bytes;
use crate::{fetch, volume};

/// Environment variable with the command's working directory. If the agent's machine lacks that
/// directory, or the command has files, it runs in its sandbox.
const WORKDIR: &str = "SYNOD_WORKDIR";
const YEAR_MS: u64 = 365 * 86_400_000;
const FAILED: &str = "REASON_COMMAND_EXECUTOR_FAILED";

/// Channel to the executor, which outlives its tasks.
type Changes = mpsc::Sender<(TaskId, Status)>;
type Kills = watch::Receiver<Option<Kill>>;

#[derive(Clone, Copy)]
pub(super) enum Kill {
    /// Uses this grace period in milliseconds, or else the task's own.
    Asked(Option<u64>),
    /// Uses the task's own grace period, capped at this many milliseconds.
    Within(u64),
}

/// The launch parameters of a task, also used for its health checks.
pub(super) struct TaskContext {
    shared: Arc<Shared>,
    id: TaskId,
    changes: Changes,
    spec: Launchable,
    pub(super) app: AppTask,
    pub(super) resources: Resources,
}

impl TaskContext {
    async fn report(&self, status: Status) {
        self.changes.send((self.id.clone(), status)).await.ok();
    }

    pub(super) async fn report_health(&self, checked: Result<(), ErrorMessage>) {
        let why = match &checked {
            Ok(()) => "its health check passes".into(),
            Err(why) => format!("its health check fails: {why}"),
        };
        let status = status(State::Running).because(health::REASON, &why);
        self.report(Status { healthy: Some(checked.is_ok()), ..status }).await;
    }

    /// The host at which the task is published, if it is of an app.
    pub(super) fn host(&self) -> Option<&str> {
        self.shared.setup.host.as_deref()
    }

    /// A process for `command`, with the task's environment.
    pub(super) fn process(&self, command: &Command) -> std::io::Result<std::process::Command> {
        let own = &self.spec.command.environment;
        let mut process = self.shared.process(command, own)?;
        process.env("MESOS_TASK_ID", &*self.id);
        let ports = self.resources.ports().take(64);
        process.envs(ports.enumerate().map(|(at, port)| (format!("PORT{at}"), port.to_string())));
        process.envs(self.resources.ports().next().map(|port| ("PORT", port.to_string())));
        if let Some(bytes) = limit_bytes(&self.resources, "mem")
            && !self.shared.setup.has_memory_cgroup
        {
            // A JVM would size its heap from the machine's memory, and collect garbage too late.
            process.env("JAVA_TOOL_OPTIONS", format!("-XX:MaxRAM={}m", bytes >> 20));
        }
        // The app's own variables take precedence, so that it can use a Redis elsewhere.
        process.envs(self.shared.identity.iter().cloned());
        process.envs(own.iter().chain(&command.environment).cloned());
        process
            .envs(self.shared.secrets.iter().map(|secret| secret.variable(&self.shared.sandbox)));
        Ok(process)
    }

    /// Starts the task's command, or a process beside it, with the task's user and directory.
    pub(super) fn spawn(
        &self,
        process: std::process::Command,
        is_beside: bool,
    ) -> Result<Group, ErrorMessage> {
        let own = &self.spec.command.environment;
        let workdir = own.iter().find(|(name, _)| name == WORKDIR).map(|(_, dir)| Path::new(dir));
        let workdir =
            workdir.filter(|_| self.spec.command.uris.is_empty() && self.app.volume.is_none());
        let variable = (!is_beside).then(|| format!("MESOS_TASK_ID={}", self.id));
        self.shared.spawn(process, workdir, variable)
    }

    /// The time at which the task gets KILL if it gets TERM now.
    fn deadline(&self, killed: &Kills) -> Instant {
        let own_ms = self.spec.grace_ms.unwrap_or(GRACE_MS);
        let grace_ms = match *killed.borrow() {
            None => own_ms,
            Some(Kill::Asked(grace_ms)) => grace_ms.unwrap_or(own_ms),
            Some(Kill::Within(most_ms)) => own_ms.min(most_ms),
        };
        Instant::now() + Duration::from_millis(grace_ms.min(YEAR_MS))
    }
}

fn status(state: State) -> Status {
    Status::new(state, Source::Executor, now_ms())
}

pub(super) async fn run(
    shared: Arc<Shared>,
    id: TaskId,
    info: Value,
    mut killed: Kills,
    changes: Changes,
) {
    let task = Field("task", &info);
    let run = async {
        // The lock lasts until all processes of the task have ended.
        let _lock = lock_volume(&shared, &mut killed).await?;
        // The agent launches the task of an app again while there is no master to serve its files.
        if !shared.has_app_files.load(Relaxed) {
            fetch_files(&shared, task, &mut killed).await?;
            shared.has_app_files.store(shared.setup.host.is_some(), Relaxed);
        }
        let started = start(&shared, &id, task, changes.clone());
        let (context, group) =
            started.map_err(|why| status(State::Failed).because(FAILED, &why.to_string()))?;
        Ok(watch(&context, group, killed).await)
    };
    let (Ok(end) | Err(end)) = run.await;
    shared.flush_logs();
    changes.send((id, end)).await.ok();
}

/// Waits until no other task uses the volume, unless this one is killed first. An error is its final status.
async fn lock_volume(shared: &Shared, killed: &mut Kills) -> Result<Option<File>, Status> {
    let Some(path) = &shared.setup.volume else { return Ok(None) };
    tokio::select! {
        locked = volume::lock(path) => locked.map(Some).map_err(|error| {
            status(State::Failed).because(FAILED, &format!("its volume cannot be locked: {error}"))
        }),
        Ok(()) = killed.changed() => {
            let why = "it was killed while another task used its volume";
            Err(status(State::Killed).because("REASON_TASK_KILLED_DURING_LAUNCH", why))
        }
    }
}

/// Fetches the task's files, unless it is killed first. An error is its final status.
async fn fetch_files(shared: &Shared, task: Field<'_>, killed: &mut Kills) -> Result<(), Status> {
    let resources = task.at("resources").resources().unwrap_or_default();
    let fetch = fetch::into_sandbox(shared, &task.1["command"], limit_bytes(&resources, "disk"));
    tokio::select! {
        biased;
        fetched = fetch => fetched.map_err(|why| status(State::Failed).because(fetch::REASON, &why.to_string())),
        Ok(()) = killed.changed() => {
            let why = "it was killed while its files were fetched";
            Err(status(State::Killed).because("REASON_TASK_KILLED_DURING_LAUNCH", why))
        }
    }
}

fn start(
    shared: &Arc<Shared>,
    id: &TaskId,
    info: Field<'_>,
    changes: Changes,
) -> Result<(TaskContext, Group), ErrorMessage> {
    shared.check_users(info.1)?;
    let context = TaskContext {
        shared: shared.clone(),
        id: id.clone(),
        changes,
        spec: Launchable::read(info)?,
        app: AppTask::read(info)?,
        resources: info.at("resources").resources()?,
    };
    if let Some(name) = context.app.stop_signal {
        shared.children.stop_signal.get_or_init(|| signal(name));
    }
    let process = context.process(&context.spec.command).map_err(ErrorMessage::new)?;
    let group = context.spawn(process, false)?;
    Ok((context, group))
}

fn signal(name: StopSignal) -> Signal {
    match name {
        StopSignal::Term => Signal::TERM,
        StopSignal::Int => Signal::INT,
        StopSignal::Quit => Signal::QUIT,
        StopSignal::Hup => Signal::HUP,
        StopSignal::Usr1 => Signal::USR1,
        StopSignal::Usr2 => Signal::USR2,
        StopSignal::Winch => Signal::WINCH,
    }
}

/// Waits for the end of the command, and then of all its processes. Returns the final status.
async fn watch(context: &TaskContext, group: Group, mut killed: Kills) -> Status {
    let socket = exec::listen(&context.shared);
    // A task with a health check is unhealthy until the check has passed.
    let healthy = context.spec.health.as_ref().map(|_| false);
    context.report(Status { healthy, ..status(State::Running) }).await;
    let own_end = tokio::select! {
        exit = group.wait() => Some(match exit.success() {
            true => Status { message: Some("exit code 0".into()), ..status(State::Finished) },
            false => status(State::Failed).because(FAILED, &describe_exit(exit)),
        }),
        Ok(()) = killed.changed() => None,
        never = exec::serve(context, socket) => match never {},
        why = health::until_failed(context, context.spec.health.as_ref()) => {
            Some(Status { healthy: Some(false), ..status(State::Killed) }.because(health::REASON, &why))
        }
    };
    let how = match end_processes(context, &group, killed).await {
        true => "it was killed",
        false if context.app.stop_signal.is_some() => "it was killed after its grace period",
        false => "it ignored TERM, and was killed after its grace period",
    };
    let end = own_end.unwrap_or(Status { message: Some(how.into()), ..status(State::Killed) });
    Status { at_ms: now_ms(), ..end }
}

/// Sends TERM to the task's processes, and KILL after the grace period. Returns whether TERM was
/// enough.
async fn end_processes(context: &TaskContext, group: &Group, mut killed: Kills) -> bool {
    let (children, mut deadline) = (&context.shared.children, context.deadline(&killed));
    children.terminate(Some(group));
    loop {
        tokio::select! {
            biased;
            () = children.ended(Some(group)) => return true,
            // A later kill may shorten the grace period.
            Ok(()) = killed.changed() => deadline = deadline.min(context.deadline(&killed)),
            () = sleep_until(deadline) => break,
        }
    }
    children.kill(Some(group)).await;
    false
}
