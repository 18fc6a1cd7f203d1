//! Starts the first process of a container.
//!
//! A new process waits for a line on its standard input, and exits if none comes. The agent sends
//! the line after writing the container's record. Whenever the agent is killed, a container
//! therefore either has that record or has run nothing.
//!
//! The line is JSON: the `CommandInfo` of a framework's executor, the list of a task's secrets, or null.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};
use synod_error::{Context, ErrorMessage, message};
use synod_io::random;
use synod_io::task::spawn_blocking;
use synod_sandbox::INHERITED_VARIABLES;
use synod_tasks_client::app_task::AppTask;
use synod_tasks_client::read::Field;
use synod_tasks_core::agent::GRACE_MS;
use synod_tasks_core::{AgentId, BUILT_IN, Container, ExecutorKind, Json, Resources, TaskId};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::container::{Machine, Monitor};
use crate::executor::RECOVERY;
use crate::logs::{self, Log};
use crate::process::Process;
use crate::record::{Record, Setup};
use crate::secrets::{self, Revealed};
use crate::uplink::KnownMasters;
use crate::user::{User, UserNames};
use crate::{sandbox, volume};

/// The agent's knowledge that the start of a container needs.
pub(crate) struct Launch {
    pub(crate) agent: AgentId,
    /// The `FrameworkInfo`.
    pub(crate) framework: Json,
    /// The `TaskInfo` of the first task.
    pub(crate) task: Option<Json>,
    /// The id of that task.
    pub(crate) task_id: Option<TaskId>,
}

/// The secrets and the volume of an app's task.
#[derive(Default)]
struct Provided {
    secrets: Vec<Revealed>,
    volume: Option<PathBuf>,
}

impl Launch {
    /// Starts the container and sets the monitor's record. An error is the message for its tasks.
    pub(crate) async fn start(
        &self,
        monitor: &Monitor,
        resources: &Resources,
    ) -> Result<Child, ErrorMessage> {
        let (machine, Container { id, executor, .. }) = (&monitor.machine, &*monitor.container);
        let parse = |json: &str| serde_json::from_str::<Value>(json).unwrap_or_default();
        let (info, is_custom) = (parse(&executor.json), executor.kind == ExecutorKind::Custom);
        let task = self.task.as_deref().filter(|_| !is_custom).map(parse).unwrap_or_default();
        // Frameworks name users by default. The user of an app is always a person's choice.
        let is_app = &*monitor.container.framework == BUILT_IN;
        let user_names = (machine.switch_user || is_app)
            .then(|| UserNames::read(&parse(&self.framework), &info, &task));
        let user = match user_names.as_ref().map(|names| names.chosen.clone()) {
            Some(name) if !name.is_empty() => {
                spawn_blocking(move || User::find(&name)).await.expect("the lookup does not panic")
            }
            _ => Ok(None),
        };
        let user = user.and_then(|user| match user {
            Some(User { name, .. }) if !machine.switch_user => Err(message!(
                "it cannot run as the user {name}: the agent's tasks.toml has `switch_user = false`"
            )),
            user => Ok(user),
        });
        let failed = |error| message!("its executor cannot be started: {error}");
        // A refused task has empty logs too, so that reading them is no error.
        let owner = user.as_ref().ok().and_then(Option::as_ref);
        let sandbox = sandbox::path(&machine.home, *id);
        // After a crash of the agent, the sandbox may exist and belong to the user, though nothing ran.
        fs::remove_dir_all(&sandbox).ok();
        fs::create_dir_all(&sandbox).map_err(failed)?;
        let provided = match is_app && user.is_ok() {
            true => self.provide(machine, &sandbox, &task, owner).await,
            false => Ok(Provided::default()),
        };
        hand_over(&sandbox, owner, machine.umask).map_err(failed)?;
        let files = logs::NAMES.map(|name| Log::new(&machine.home, *id, name).create());
        let Provided { secrets, volume } = provided?;
        let setup = Setup {
            token: format!("{:016x}{:016x}", random::u64(), random::u64()),
            user: user?,
            user_names,
            umask: Some(machine.umask),
            log_bytes: Some(machine.log_bytes.min(machine.disk_limit_bytes(resources) / 2)),
            disk_bytes: Some(machine.disk_limit_bytes(resources)),
            has_memory_cgroup: machine.cgroups.has_memory(),
            host: is_app.then(|| machine.host.clone()),
            volume,
        };
        let line = match is_custom {
            true => info["command"].clone(),
            false => json!((!secrets.is_empty()).then_some(secrets)),
        };
        let start = async {
            let [stdout, stderr] = files;
            let mut child = self.command(monitor).stdout(stdout?).stderr(stderr?).spawn()?;
            let process = child.id().and_then(|pid| Process::of(pid as i32));
            let process = process.ok_or_else(|| io::Error::other("it exited immediately"))?;
            machine.cgroups.limit(*id, resources)?;
            machine.cgroups.enter(*id, process.pid)?;
            let record = Record { process, setup: Some(setup) };
            record.write(&machine.home, *id)?;
            monitor.record.get_or_init(|| record);
            let mut input = child.stdin.take().expect("standard input is piped");
            input.write_all(format!("{line}\n").as_bytes()).await?;
            Ok(child)
        };
        start.await.map_err(failed)
    }

    /// Puts the secret files and the link to the volume into a sandbox that is still private.
    async fn provide(
        &self,
        machine: &Machine,
        sandbox: &Path,
        task: &Value,
        owner: Option<&User>,
    ) -> Result<Provided, ErrorMessage> {
        let app = AppTask::read(Field("task", task))?;
        let mut provided = Provided::default();
        if !app.secrets.is_empty() {
            let nodes = KnownMasters::load(&machine.placement).masters;
            provided.secrets = secrets::fetch(&app.secrets, nodes).await?;
            secrets::write_files(&provided.secrets, sandbox, owner)
                .context("its secret files cannot be written")?;
        }
        if let Some(name) = &app.volume {
            let task = self.task_id.as_deref().unwrap_or_default();
            let linked = volume::prepare(&machine.home, task, owner)
                .and_then(|path| symlink(&path, sandbox.join(name)).map(|()| path));
            provided.volume = Some(linked.context("its volume cannot be used")?);
        }
        Ok(provided)
    }

    /// Not for a `synod_io` child: the container outlives this process, and starts its own session.
    fn command(&self, monitor: &Monitor) -> Command {
        let (machine, container) = (&monitor.machine, &monitor.container);
        let sandbox = sandbox::path(&machine.home, container.id);
        let mut command = Command::new(&machine.program);
        command
            .args(["tasks", "executor"])
            .current_dir(&sandbox)
            .env_clear()
            .envs(
                INHERITED_VARIABLES.iter().filter_map(|name| Some((name, std::env::var_os(name)?))),
            )
            .envs([("MESOS_SANDBOX", &sandbox), ("MESOS_DIRECTORY", &sandbox)])
            .envs([
                ("MESOS_FRAMEWORK_ID", &*container.framework),
                ("MESOS_EXECUTOR_ID", &container.executor.id),
                ("MESOS_SLAVE_ID", &self.agent),
            ])
            .env("MESOS_AGENT_ENDPOINT", format!("127.0.0.1:{}", machine.port))
            .envs([("MESOS_CHECKPOINT", "1"), ("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs")])
            .env("MESOS_RECOVERY_TIMEOUT", format!("{}secs", RECOVERY.as_secs()))
            .env("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format!("{GRACE_MS}ms"))
            .stdin(Stdio::piped());
        command
    }
}

/// The sandbox of another user is private. A task of the agent's user may change its user itself.
fn hand_over(sandbox: &Path, owner: Option<&User>, umask: u32) -> io::Result<()> {
    let mode = if owner.is_some() { 0o700 } else { 0o777 & !umask };
    fs::set_permissions(sandbox, Permissions::from_mode(mode))?;
    owner.map_or(Ok(()), |user| chown(sandbox, Some(user.uid), Some(user.gid)))
}
