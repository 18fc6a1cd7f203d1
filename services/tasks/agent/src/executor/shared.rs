//! The state of a container's first process that all its tasks share.

use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};

use serde_json::Value;
use synod_error::{ErrorMessage, message};
use synod_sandbox::shell;
use synod_tasks_client::command;
use synod_tasks_core::ContainerId;

use super::children::{Children, Group};
use super::gateway;
use super::mask::Mask;
use super::output::Output;
use crate::fetch::inventory;
use crate::logs::Log;
use crate::record::{self, End, Record, Setup};
use crate::secrets::{Confidential, Revealed};
use crate::user::{self, User};

pub(crate) struct Shared {
    /// The agent's directory.
    pub(crate) home: PathBuf,
    pub(crate) id: ContainerId,
    pub(crate) sandbox: PathBuf,
    pub(crate) port: u16,
    pub(crate) setup: Setup,
    pub(super) secrets: Vec<Revealed>,
    /// The variables of the app's identity.
    pub(super) identity: Vec<(&'static str, String)>,
    /// Whether the files of an app's task are in the sandbox.
    pub(super) has_app_files: AtomicBool,
    /// Completed when the fetched files have been listed.
    inventory: Once,
    pub(super) children: Arc<Children>,
    /// The outermost directory above the sandbox that the tasks' user may not pass through.
    closed: Option<PathBuf>,
    stdout: Arc<Output>,
    stderr: Arc<Output>,
}

impl Shared {
    /// Reads the record of the container with this sandbox, and starts copying its output.
    pub(super) async fn new(
        sandbox: PathBuf,
        port: u16,
        confidential: Confidential,
    ) -> io::Result<Self> {
        let Confidential { secrets, identity } = confidential;
        let id = sandbox.file_name().and_then(crate::sandbox::id);
        let Some((id, home)) = id.zip(sandbox.ancestors().nth(2).map(Path::to_owned)) else {
            return Err(io::Error::other("MESOS_SANDBOX is not the path of a sandbox"));
        };
        let record = Record::read(&home, id);
        let record = record.ok_or_else(|| io::Error::other("the container has no record"))?;
        let setup = record.setup.unwrap_or_default();
        let closed = setup.user.as_ref().map(|user| user.closed_ancestor(&sandbox));
        let login = identity.iter().map(|identity| identity.login.secret_key.as_bytes());
        let mask = Mask::new(secrets.iter().map(|secret| &secret.value[..]).chain(login));
        let identity = match identity {
            Some(identity) => gateway::open(identity, || Log::new(&home, id, "stderr")).await?,
            None => Vec::new(),
        };
        Ok(Self {
            closed: closed.transpose()?.flatten(),
            stdout: Output::start(
                Log::new(&home, id, "stdout"),
                io::stdout().as_fd(),
                &setup,
                mask.clone(),
            )?,
            stderr: Output::start(
                Log::new(&home, id, "stderr"),
                io::stderr().as_fd(),
                &setup,
                mask,
            )?,
            secrets,
            identity,
            has_app_files: AtomicBool::new(false),
            inventory: Once::new(),
            children: Arc::default(),
            home,
            id,
            sandbox,
            port,
            setup,
        })
    }

    /// Refuses a `TaskInfo` whose command or health check is for another user than the container.
    pub(super) fn check_users(&self, task: &Value) -> Result<(), ErrorMessage> {
        let Some(names) = &self.setup.user_names else { return Ok(()) };
        let own = user::named_in(&task["command"]).unwrap_or(&names.default);
        let of_check = user::named_in(&task["health_check"]["command"]);
        match [own].into_iter().chain(of_check).find(|name| !self.is_user(name)) {
            None => Ok(()),
            Some(name) => Err(message!(
                "it names the user {name:?}, but its container runs as {:?}; the tasks and health \
                 checks of one executor must have the same user",
                names.chosen
            )),
        }
    }

    fn is_user(&self, name: &str) -> bool {
        let uid = |user: Option<&User>| user.map(|user| user.uid);
        self.setup.user_names.as_ref().is_some_and(|names| names.chosen == name)
            || User::find(name)
                .is_ok_and(|user| uid(user.as_ref()) == uid(self.setup.user.as_ref()))
    }

    /// A process for `command`, with the variables that describe its user, and without input and output.
    /// The caller adds the variables of the task, of which `task_variables` names those that its user chose.
    pub(super) fn process<'a>(
        &'a self,
        command: &'a command::Command,
        task_variables: &'a [(String, String)],
    ) -> io::Result<Command> {
        let mut process = command.process();
        let plain = command.environment.iter().chain(task_variables).map(|(name, _)| &**name);
        let secrets = self.secrets.iter().map(|secret| secret.variable(&self.sandbox).0);
        if command.program == shell::SH
            && let Some([program, flags @ ..]) = shell::substitute(plain.chain(secrets))?
        {
            process = Command::new(program);
            process.args(flags).args(command.arguments.iter().skip(1));
            process.envs(command.environment.iter().cloned());
        }

        process.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if let Some(user) = &self.setup.user {
            user.set_environment(&mut process);
            process.envs(command.environment.iter().cloned());
        }
        Ok(process)
    }

    /// Starts a process as the container's user: in `workdir` if that is possible, and otherwise in
    /// the sandbox. For `variable`, see [`Children::spawn`]. With it, the output goes to the logs.
    pub(super) fn spawn(
        &self,
        mut process: Command,
        workdir: Option<&Path>,
        variable: Option<String>,
    ) -> Result<Group, ErrorMessage> {
        self.list_fetched_files();
        let program = process.get_program().to_owned();
        let spawn = || {
            if variable.is_some() {
                process.stdout(self.stdout.writer()?).stderr(self.stderr.writer()?);
            }
            if let Some(user) = &self.setup.user {
                user.apply(&mut process, &self.sandbox, self.closed.as_deref(), workdir)?;
            } else if let Some(dir) = workdir.filter(|dir| dir.join(".").is_dir()) {
                // Looking up "." needs the right to enter, which the unit's user lacks for /root.
                process.current_dir(dir);
            }
            let group = self.children.spawn(process, variable)?;
            if let Some(command) = group.task_process() {
                // The file is needed only if this process is killed, so a full disk fails no task.
                record::add_command(&self.home, self.id, command).ok();
            }
            io::Result::Ok(group)
        };
        spawn().map_err(|error| {
            let user = self.setup.user.as_ref().map(|user| format!(" as {}", user.name));
            let mut why =
                format!("cannot run {}{}: {error}", program.display(), user.unwrap_or_default());
            if let Some(closed) = &self.closed
                && error.kind() == io::ErrorKind::PermissionDenied
            {
                why += &format!(
                    "; the sandbox is in {}, which is closed to that user: `chmod o+x` it if the \
                     agent may not make mount namespaces",
                    closed.display()
                );
            }
            why.into()
        })
    }

    /// Lists the files in the sandbox, unless a command has run and may have added its own.
    fn list_fetched_files(&self) {
        // Without a list, the files stay until the sandbox is removed.
        self.inventory.call_once(|| drop(inventory::write(&self.home, self.id)));
    }

    pub(super) fn flush_logs(&self) {
        self.stdout.flush();
        self.stderr.flush();
    }

    /// Reports to the agent how the container has ended. Call this when all descendants have exited.
    pub(super) fn finish(&self, end: &End) {
        self.flush_logs();
        // A fetch that failed or was interrupted has started no command.
        self.list_fetched_files();
        // Without the file, the agent looks for remaining processes itself.
        end.write(&self.home, self.id).ok();
    }
}
