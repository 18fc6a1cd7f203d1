//! The files in `pids/`, which the agent and the first process of a container share. Tasks of
//! other users cannot read them. They are removed with the sandbox, long after the journal has
//! recorded the exit.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_sandbox::process::Process;
use synod_tasks_core::ContainerId;

use crate::logs;
use crate::user::{User, UserNames};

pub(crate) const END: &str = "end";
pub(crate) const COMMANDS: &str = "commands";
pub(crate) const FETCHED: &str = "fetched";
pub(crate) const SOCKET: &str = "exec";

/// `pids/ID`, which the agent writes before the container may run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The container's first process.
    #[serde(flatten)]
    pub(crate) process: Process,
    /// Absent if an agent of the first release started the container. The first process may then
    /// be a framework's executor, and may neither adopt orphans nor rotate logs.
    pub(crate) setup: Option<Setup>,
}

/// The settings of a container's first process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Setup {
    /// The secret with which the executor authenticates itself to the agent.
    pub(crate) token: String,
    /// The user of the tasks, unless it is the agent's.
    pub(crate) user: Option<User>,
    /// The names that selected `user`. Absent if the agent ignores the users of this framework.
    pub(crate) user_names: Option<UserNames>,
    pub(crate) umask: Option<u32>,
    /// Maximum size of each log, including its rotated file.
    pub(crate) log_bytes: Option<u64>,
    /// The container's disk limit at its start.
    pub(crate) disk_bytes: Option<u64>,
    /// Whether programs can read their memory limit from a cgroup.
    pub(crate) has_memory_cgroup: bool,
    /// The host at which the task is published. Only the tasks of apps have it.
    pub(crate) host: Option<String>,
    /// The task's volume.
    pub(crate) volume: Option<PathBuf>,
}

/// `pids/ID.end`, which the first process writes when all other processes have exited.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct End {
    /// The executor's status, as `wait` returns it.
    pub(crate) status: i32,
    /// The reason why a framework's executor could not be started.
    pub(crate) failure: Option<String>,
}

pub(crate) fn path(home: &Path, id: ContainerId) -> PathBuf {
    home.join("pids").join(id.to_string())
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

impl Record {
    pub(crate) fn read(home: &Path, id: ContainerId) -> Option<Self> {
        read(&path(home, id))
    }

    pub(crate) fn write(&self, home: &Path, id: ContainerId) -> io::Result<()> {
        fs::write(path(home, id), serde_json::to_vec(self)?)
    }
}

impl End {
    pub(crate) fn read(home: &Path, id: ContainerId) -> Option<Self> {
        read(&path(home, id).with_extension(END))
    }

    pub(crate) fn write(&self, home: &Path, id: ContainerId) -> io::Result<()> {
        fs::write(path(home, id).with_extension(END), serde_json::to_vec(self)?)
    }
}

/// The commands that the first process has started and that still run, from `pids/ID.commands`.
/// While there is one, the id of the container's session cannot have been reused.
pub(crate) fn live_commands(home: &Path, id: ContainerId) -> Vec<Process> {
    let commands: Vec<Process> = read(&path(home, id).with_extension(COMMANDS)).unwrap_or_default();
    commands.into_iter().filter(|command| command.is_alive() && command.is_of_this_boot()).collect()
}

/// Adds to the [`live_commands`].
pub(crate) fn add_command(home: &Path, id: ContainerId, command: Process) -> io::Result<()> {
    let mut commands = live_commands(home, id);
    commands.push(command);
    fs::write(path(home, id).with_extension(COMMANDS), serde_json::to_vec(&commands)?)
}

/// Removes all files of a container.
pub(crate) fn remove(home: &Path, id: ContainerId) {
    logs::remove_records(home, id);
    for extension in [END, COMMANDS, FETCHED, SOCKET, ""] {
        fs::remove_file(path(home, id).with_extension(extension)).ok();
    }
}
