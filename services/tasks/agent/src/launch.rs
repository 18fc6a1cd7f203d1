//! Starts the first process of a container.
//!
//! A new process waits for a line on its standard input, and exits if none comes. The agent sends
//! the line after writing the container's record. Whenever the agent is killed, a container
//! therefore either has that record or has run nothing.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use synod_io::random;
use synod_io::task::spawn_blocking;
use synod_tasks_core::agent::GRACE_MS;
use synod_tasks_core::{AgentId, BUILT_IN, Container, ExecutorKind, Json, Resources};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::container::Monitor;
use crate::executor::RECOVERY;
use crate::logs::{self, Log};
use crate::process::Process;
use crate::record::{Record, Setup};
use crate::sandbox;
use crate::user::{User, UserNames};

/// Environment variables that containers inherit from the agent.
const INHERITED: [&str; 6] = ["PATH", "HOME", "USER", "LANG", "TZ", "TMPDIR"];

/// The agent's knowledge that the start of a container needs.
pub(crate) struct Launch {
    pub(crate) agent: AgentId,
    /// The `FrameworkInfo`.
    pub(crate) framework: Json,
    /// The `TaskInfo` of the first task.
    pub(crate) task: Option<Json>,
}

impl Launch {
    /// Starts the container and sets the monitor's record. An error is the message for its tasks.
    pub(crate) async fn start(
        &self,
        monitor: &Monitor,
        resources: &Resources,
    ) -> Result<Child, String> {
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
            Some(User { name, .. }) if !machine.switch_user => Err(format!(
                "it cannot run as the user {name}: the agent's tasks.toml has `switch_user = false`"
            )),
            user => Ok(user),
        });
        let failed = |error| format!("its executor cannot be started: {error}");
        // A refused task has empty logs too, so that reading them is no error.
        let owner = user.as_ref().ok().and_then(Option::as_ref);
        make_sandbox(&sandbox::path(&machine.home, *id), owner, machine.umask).map_err(failed)?;
        let files = logs::NAMES.map(|name| Log::new(&machine.home, *id, name).create());
        let setup = Setup {
            token: format!("{:016x}{:016x}", random::u64(), random::u64()),
            user: user?,
            user_names,
            umask: Some(machine.umask),
            log_bytes: Some(machine.log_bytes.min(machine.disk_limit_bytes(resources) / 2)),
            disk_bytes: Some(machine.disk_limit_bytes(resources)),
            has_memory_cgroup: machine.cgroups.has_memory(),
        };
        let command = if is_custom { &info["command"] } else { &Value::Null };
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
            input.write_all(format!("{command}\n").as_bytes()).await?;
            Ok(child)
        };
        start.await.map_err(failed)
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
            .envs(INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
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
fn make_sandbox(sandbox: &Path, owner: Option<&User>, umask: u32) -> io::Result<()> {
    fs::create_dir_all(sandbox)?;
    let mode = if owner.is_some() { 0o700 } else { 0o777 & !umask };
    fs::set_permissions(sandbox, Permissions::from_mode(mode))?;
    owner.map_or(Ok(()), |user| chown(sandbox, Some(user.uid), Some(user.gid)))
}
