//! Runs the `synod` program under test.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use serde_json::Value;
use synod_cluster::layout::last_line;
use synod_io::process::{Child, Monitor, describe_exit};
use tokio::process::Command;

/// The `synod` executable, with a working directory that also holds all state of its commands.
#[derive(Clone, Debug)]
pub struct Program {
    pub executable: PathBuf,
    /// An absolute path.
    pub dir: PathBuf,
}

impl Program {
    /// The same program in the subdirectory `name`, which is emptied or created.
    pub fn in_new_dir(&self, name: &str) -> io::Result<Self> {
        let dir = self.dir.join(name);
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        std::fs::create_dir_all(&dir)?;
        Ok(Self { executable: self.executable.clone(), dir })
    }

    /// A command that does not touch the user's own jobs, virtual machines and caches.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.executable);
        command.args(arguments).current_dir(&self.dir).stdin(Stdio::null());
        command.env("SYNOD_JOBS", self.dir.join("jobs"));
        command.env("XDG_STATE_HOME", self.dir.join("state"));
        command.env("XDG_CACHE_HOME", self.dir.join("cache"));
        // A separate process group keeps Ctrl-C from reaching the child directly.
        command.process_group(0).kill_on_drop(true);
        command
    }

    /// Starts a command whose output is appended to the file `log`.
    pub fn spawn(&self, arguments: &[&str], log: &Path) -> io::Result<Monitor> {
        let log = open_log(log)?;
        let mut command = self.command(arguments);
        Ok(Child::spawn(command.stdout(log.try_clone()?).stderr(log))?.monitor())
    }

    /// Runs a command to its end. Returns the JSON value that it printed, or `Null`.
    pub async fn run(&self, arguments: &[&str]) -> Result<Value, String> {
        let output = self.command(arguments).output().await;
        let output = output.map_err(|error| format!("{}: {error}", self.executable.display()))?;
        if output.status.success() {
            return Ok(serde_json::from_slice(&output.stdout).unwrap_or_default());
        }
        let printed = [output.stdout, output.stderr].concat();
        Err(String::from_utf8_lossy(&printed).trim().to_owned())
    }
}

pub(super) fn open_log(log: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(log)
}

/// Describes the exit of the process called `name`, with the last line of its log.
pub fn describe_end(name: &str, status: ExitStatus, log: &Path) -> String {
    format!("{name} ended ({}): {}", describe_exit(status), last_line(log).unwrap_or_default())
}
