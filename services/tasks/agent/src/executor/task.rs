//! One command, from its start to the end of all its processes.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process_group, setrlimit};
use serde_json::Value;
use synod_tasks::agent::GRACE_MS;
use synod_tasks::{Resources, Source, State, Status, TaskId};
use synod_tasks_client::command::Launchable;
use synod_tasks_client::now_ms;
use synod_tasks_client::read::Field;
use tokio::process::Child;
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

/// A process group, which is killed on drop.
pub(super) struct Group {
    pub(super) leader: Child,
    id: Pid,
}

impl Group {
    pub(super) fn spawn(mut command: Command) -> io::Result<Self> {
        command.stdin(Stdio::null()).process_group(0);
        let leader = tokio::process::Command::from(command).spawn()?;
        let id = leader
            .id()
            .and_then(|it| Pid::from_raw(it as i32))
            .expect("it has not been waited for");
        Ok(Self { leader, id })
    }

    fn signal(&self, signal: Signal) {
        // All processes may have exited already.
        kill_process_group(self.id, signal).ok();
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// The launch parameters of a task, also used for its health checks.
pub(super) struct Setting {
    id: TaskId,
    changes: Changes,
    spec: Launchable,
    pub(super) resources: Resources,
}

impl Setting {
    async fn tell(&self, status: Status) {
        self.changes.send((self.id.clone(), status)).await.ok();
    }

    pub(super) async fn tell_health(&self, is_healthy: bool) {
        let why = if is_healthy { "its health check passes" } else { "its health check fails" };
        let status = status(State::Running).because(health::REASON, why);
        self.tell(Status { healthy: Some(is_healthy), ..status }).await;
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
        Ok((setting, group)) => watch(&setting, group, killed).await,
        Err(why) => status(State::Failed).because("REASON_COMMAND_EXECUTOR_FAILED", &why),
    };
    changes.send((id, end)).await.ok();
}

fn start(id: &TaskId, info: Field<'_>, changes: Changes) -> Result<(Setting, Group), String> {
    let setting = Setting {
        id: id.clone(),
        changes,
        spec: Launchable::read(info)?,
        resources: info.at("resources").resources()?,
    };
    let (mut process, mem) =
        (setting.process(&setting.spec.command), setting.resources.scalar("mem"));
    if mem > 0 && std::env::var_os(RLIMIT).is_some() {
        limit_memory(&mut process, mem.div_ceil(1_000).saturating_mul(1 << 20));
    }
    let group = Group::spawn(process)
        .map_err(|error| format!("cannot run {}: {error}", setting.spec.command.program))?;
    Ok((setting, group))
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
    setting: &Setting,
    mut group: Group,
    mut killed: watch::Receiver<Option<Kill>>,
) -> Status {
    // A task with a health check is unhealthy until the check has passed.
    setting
        .tell(Status {
            healthy: setting.spec.health.as_ref().map(|_| false),
            ..status(State::Running)
        })
        .await;
    let own_ms = setting.spec.grace_ms.unwrap_or(GRACE_MS);
    let deadline = |kill| {
        let grace_ms = match kill {
            Kill::Asked(grace_ms) => grace_ms.unwrap_or(own_ms),
            Kill::Within(most_ms) => own_ms.min(most_ms),
        };
        Instant::now() + Duration::from_millis(grace_ms.min(YEAR_MS))
    };
    let sickness = tokio::select! {
        ended = group.leader.wait() => return match ended {
            Ok(it) if it.success() => Status { message: Some("exit code 0".into()), ..status(State::Finished) },
            Ok(it) => {
                let how = it.code().map_or_else(|| format!("killed by signal {}", it.signal().unwrap_or(0)), |code| format!("exit code {code}"));
                status(State::Failed).because("REASON_COMMAND_EXECUTOR_FAILED", &how)
            }
            Err(error) => status(State::Failed).because("REASON_COMMAND_EXECUTOR_FAILED", &error.to_string()),
        },
        _ = killed.changed() => None,
        why = health::until_sick(setting, setting.spec.health.as_ref()) => Some(why),
    };
    let mut by = deadline(killed.borrow().unwrap_or(Kill::Asked(None)));
    group.signal(Signal::TERM);
    let how = loop {
        tokio::select! {
            _ = group.leader.wait() => break "it was killed",
            // A later kill may shorten the grace.
            Ok(()) = killed.changed() => by = by.min(deadline(killed.borrow().unwrap_or(Kill::Asked(None)))),
            () = sleep_until(by) => {
                group.signal(Signal::KILL);
                group.leader.wait().await.ok();
                break "it ignored TERM, and was killed after its grace";
            }
        }
    };
    match sickness {
        Some(why) => {
            Status { healthy: Some(false), ..status(State::Killed) }.because(health::REASON, &why)
        }
        None => Status { message: Some(how.into()), ..status(State::Killed) },
    }
}
