//! Starts the first process of a container.
//!
//! A new process waits for a line on its standard input, and exits if none comes. The agent sends
//! the line after writing the container's record. Whenever the agent is killed, a container
//! therefore either has that record or has run nothing.
//!
//! The line is JSON: the `CommandInfo` of a framework's executor, the secrets and the login of an app's
//! task, or null.

use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::unix::fs::{DirBuilderExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};
use synod_error::{Context, ErrorMessage, bail};
use synod_io::random;
use synod_io::task::spawn_blocking;
use synod_sandbox::process::Process;
use synod_sandbox::{INHERITED_VARIABLES, isolation};
use synod_tasks_client::app_task::AppTask;
use synod_tasks_client::read::Field;
use synod_tasks_core::agent::GRACE_MS;
use synod_tasks_core::own_user::{self, FRAMEWORK_UIDS};
use synod_tasks_core::{AgentId, BUILT_IN, ExecutorKind, Json, Resources, TaskId};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::container::{Machine, Monitor};
use crate::executor::RECOVERY;
use crate::logs::{self, Log};
use crate::record::{Record, Setup};
use crate::secrets::{self, Confidential};
use crate::uplink::KnownMasters;
use crate::user::{self, User, UserNames};
use crate::{sandbox, volume};

const CANNOT_START: &str = "its executor cannot be started";

/// The agent's knowledge that the start of a container needs.
pub(crate) struct Launch {
    pub(crate) agent: AgentId,
    /// The `FrameworkInfo`.
    pub(crate) framework: Json,
    /// The `TaskInfo` of the first task.
    pub(crate) task: Option<Json>,
    pub(crate) task_id: Option<TaskId>,
}

/// The secrets and the volume of an app's task.
#[derive(Default)]
struct Provided {
    confidential: Option<Confidential>,
    volume: Option<PathBuf>,
}

impl Launch {
    /// Starts the container and sets the monitor's record. An error is the message for its tasks.
    pub(crate) async fn start(
        &self,
        monitor: &Monitor,
        resources: &Resources,
    ) -> Result<Child, ErrorMessage> {
        let (home, id) = (&monitor.machine.home, monitor.container.id);
        let sandbox = sandbox::path(home, id);
        // After a crash of the agent, the sandbox may exist and belong to the user, though nothing ran.
        fs::remove_dir_all(&sandbox).ok();
        // Other users can pass through the folders above, and the process list shows this one's name.
        DirBuilder::new().recursive(true).mode(0o700).create(&sandbox).context(CANNOT_START)?;

        // The logs get the owner of the sandbox, so they are created after it has changed hands.
        let create_logs = || logs::NAMES.map(|name| Log::new(home, id, name).create());
        let (setup, line) = match self.prepare(monitor, &sandbox, resources).await {
            Ok(prepared) => prepared,
            Err(refusal) => {
                // A refused task has empty logs too, so that reading them is no error.
                drop(create_logs());
                return Err(refusal);
            }
        };
        let [stdout, stderr] = create_logs();

        let mut command = self.command(monitor);
        command.stdout(stdout.context(CANNOT_START)?).stderr(stderr.context(CANNOT_START)?);
        spawn(command, monitor, resources, setup, &line).await.context(CANNOT_START)
    }

    /// Fills the sandbox and gives it to its user. Returns the settings of the first process, and
    /// the line that lets it run.
    async fn prepare(
        &self,
        monitor: &Monitor,
        sandbox: &Path,
        resources: &Resources,
    ) -> Result<(Setup, Value), ErrorMessage> {
        let (machine, container) = (&monitor.machine, &monitor.container);
        let is_app = &*container.framework == BUILT_IN;
        let is_custom = container.executor.kind == ExecutorKind::Custom;
        let parse = |json: &str| serde_json::from_str::<Value>(json).unwrap_or_default();
        let executor = parse(&container.executor.json);
        let task = self.task.as_deref().filter(|_| !is_custom).map(parse).unwrap_or_default();

        // Frameworks name users by default. The user of an app is always a person's choice.
        let unnamed = if is_app { String::new() } else { unnamed_user(&container.framework) };
        let user_names = (machine.switch_user || is_app)
            .then(|| UserNames::read(&parse(&self.framework), &executor, &task, &unnamed));
        let mut user = find_user(machine, user_names.as_ref()).await?;
        if let Some(User { home, .. }) = &mut user
            && (home.as_os_str().is_empty() || *home == machine.placement.dir)
        {
            // The user has no home, or only the node's directory, which a unit hides.
            sandbox.clone_into(home);
        }

        let Provided { confidential, volume } = match is_app {
            true => self.provide(machine, sandbox, &task, user.as_ref()).await?,
            false => Provided::default(),
        };
        if let Some(user) = &user {
            chown(sandbox, Some(user.uid), Some(user.gid)).context(CANNOT_START)?;
        }

        let disk_bytes = machine.disk_limit_bytes(resources);
        let setup = Setup {
            token: format!("{:016x}{:016x}", random::u64(), random::u64()),
            user,
            user_names,
            umask: Some(machine.umask),
            log_bytes: Some(machine.log_bytes.min(disk_bytes / 2)),
            disk_bytes: Some(disk_bytes),
            has_memory_cgroup: machine.cgroups.has_memory(),
            host: is_app.then(|| machine.host.clone()),
            volume,
        };
        let line = match is_custom {
            true => executor["command"].clone(),
            false => json!(confidential),
        };
        Ok((setup, line))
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
        let task = self.task_id.as_deref().unwrap_or_default();
        if !app.secrets.is_empty() || app.identity.is_some() {
            let confidential = secrets::fetch(&app, task, &machine.placement).await?;
            secrets::write_files(&confidential.secrets, sandbox, owner)
                .context("its secret files cannot be written")?;
            provided.confidential = Some(confidential);
        }
        if let Some(name) = &app.volume {
            let (home, task, owner) = (machine.home.clone(), task.to_owned(), owner.cloned());
            let prepared = spawn_blocking(move || volume::prepare(&home, &task, owner.as_ref()));
            let linked = prepared
                .await
                .expect("preparing a volume does not panic")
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
            .env("SYNOD_MASTER_HOSTS", KnownMasters::load(&machine.placement).hosts().join(" "))
            .env("MESOS_AGENT_ENDPOINT", format!("127.0.0.1:{}", machine.port))
            .envs([("MESOS_CHECKPOINT", "1"), ("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs")])
            .env("MESOS_RECOVERY_TIMEOUT", format!("{}secs", RECOVERY.as_secs()))
            .env("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format!("{GRACE_MS}ms"))
            .stdin(Stdio::piped());
        command
    }
}

/// The user of a framework that names none: one of its own, if the cluster and the agent allow.
fn unnamed_user(framework: &str) -> String {
    if !isolation::is_required() || !user::can_assume_app_users() {
        return String::new();
    }
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(framework);
    own_user::name(FRAMEWORK_UIDS, hash)
}

/// The user as whom the tasks run, unless it is that of this process.
async fn find_user(
    machine: &Machine,
    names: Option<&UserNames>,
) -> Result<Option<User>, ErrorMessage> {
    // The agent of a unit is root only in order to switch, and stands for the node's user.
    let accounts = machine.placement.accounts.as_ref();
    let usual = accounts.map_or("", |accounts| &accounts.default);
    let name = names.map(|names| &*names.chosen).filter(|name| !name.is_empty()).unwrap_or(usual);
    if name.is_empty() {
        return Ok(None);
    }
    if let Some(accounts) = accounts
        && name != usual
        && own_user::uid(name).is_none()
        && !accounts.others.iter().any(|other| other == name)
    {
        bail!("it cannot run as the user {name:.64}: synod-agent.service lacks it in --users");
    }

    let wanted = name.to_owned();
    let user =
        spawn_blocking(move || User::find(&wanted)).await.expect("the lookup does not panic")?;
    if user.is_some() && name != usual && !machine.switch_user {
        bail!("it cannot run as the user {name}: the agent's tasks.toml has `switch_user = false`");
    }
    Ok(user)
}

/// Starts the first process, confines and records it, and only then sends it `line`.
async fn spawn(
    mut command: Command,
    monitor: &Monitor,
    resources: &Resources,
    setup: Setup,
    line: &Value,
) -> io::Result<Child> {
    let (machine, id) = (&monitor.machine, monitor.container.id);
    let mut child = command.spawn()?;
    let process = child.id().and_then(|pid| Process::of(pid as i32));
    let process = process.ok_or_else(|| io::Error::other("it exited immediately"))?;
    machine.cgroups.limit(id, resources)?;
    machine.cgroups.enter(id, process.pid)?;

    let record = Record { process, setup: Some(setup) };
    record.write(&machine.home, id)?;
    monitor.record.get_or_init(|| record);

    let mut input = child.stdin.take().expect("standard input is piped");
    input.write_all(format!("{line}\n").as_bytes()).await?;
    Ok(child)
}
