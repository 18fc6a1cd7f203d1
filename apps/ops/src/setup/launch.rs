//! Starts a machine's process: through systemd, in the background, or in the foreground.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::fs::Mode;
use rustix::process::{Signal, umask};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::note;
use synod_io::file::is_locked;
use synod_io::process::{describe_exit, own_program, signal};
use tokio::time::sleep;

use super::home::{Home, MachineArgs};
use super::runners::{self, Runners};
use super::{failed, systemd};

/// Pause between two looks at a process or at a cluster.
pub(super) const POLL: Duration = Duration::from_millis(200);
const LOG_FILE: &str = "synod.log";
/// Variables that would give the machine's process the identity of the user's commands.
const LOGIN_VARIABLES: [&str; 8] = [
    "SYNOD_CLUSTER",
    "SYNOD_CA",
    "SYNOD_CERT",
    "SYNOD_KEY",
    "SYNOD_USER",
    "SYNOD_PASSWORD",
    "SYNOD_TOKEN",
    synod_auth_cli::token::VARIABLE,
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Systemd,
    Background,
    Foreground,
}

impl Way {
    /// Chooses a way, and checks that it can work. Changes no file.
    pub(super) fn of(args: &MachineArgs, home: &Home) -> Result<Self> {
        match (args.detach, args.foreground) {
            (true, _) => Ok(Self::Background),
            (_, false) if systemd::is_usable(home) => {
                // The unit's user must pass every folder that root now creates, and read the
                // settings there. Keys and data get private modes of their own.
                umask(Mode::WGRP | Mode::WOTH);
                systemd::check_program().map(|()| Self::Systemd)
            }
            _ => Ok(Self::Foreground),
        }
    }
}

/// The process of a machine.
pub(super) struct Process<'a> {
    /// The arguments of this program.
    pub(super) arguments: Vec<String>,
    /// The directory for its data, and for the log of a process in the background.
    pub(super) data: &'a Path,
    /// Further directories that it writes.
    pub(super) disks: &'a [PathBuf],
    /// The file that it locks while it runs.
    pub(super) lock: PathBuf,
    pub(super) runners: Runners,
}

/// A process that was started, or found running.
pub(super) struct Started {
    way: Way,
    child: Option<Child>,
    log: PathBuf,
}

/// This program, without the user's login.
pub(super) fn own_command(arguments: &[String]) -> Result<Command> {
    let mut command = Command::new(own_program().map_err(failed)?);
    command.args(arguments);
    for name in LOGIN_VARIABLES {
        command.env_remove(name);
    }
    Ok(command)
}

impl Process<'_> {
    /// Starts the process, unless it runs.
    pub(super) fn start(&self, way: Way, home: &Home) -> Result<Started> {
        let log = self.data.join(LOG_FILE);
        if is_locked(&self.lock) {
            // A machine that an earlier release has set up lacks these units.
            if way == Way::Systemd && systemd::has_unit("synod") {
                runners::start(home, self)?;
            }
            return Ok(Started { way, child: None, log });
        }
        if way == Way::Systemd {
            systemd::start(home, self)?;
            return Ok(Started { way, child: None, log });
        }

        let mut command = own_command(&self.arguments)?;
        let mut spawn = || {
            if way == Way::Background {
                fs::create_dir_all(self.data)?;
                let output = File::options().append(true).create(true).open(&log)?;
                command.stdout(output.try_clone()?).stderr(output);
            }
            // Ctrl-C reaches only this process, which passes it on to one in the foreground.
            command.stdin(Stdio::null()).process_group(0).spawn()
        };
        let child = spawn().map_err(|error| {
            failed(format!("cannot start synod in {}: {error}", self.data.display()))
        })?;
        Ok(Started { way, child: Some(child), log })
    }
}

impl Started {
    /// Runs `work` while the process starts. In the foreground, then waits for the process. A member
    /// that `has_joined` outlasts a failure of `work`, because the others may need it for their majority.
    pub(super) async fn accompany(
        mut self,
        work: impl Future<Output = Result<()>>,
        has_joined: bool,
    ) -> Result<Exit> {
        let mut stop = std::pin::pin!(stop_signal()?);
        let pid = self.child.as_ref().map(Child::id);
        let is_attached = self.way == Way::Foreground && pid.is_some();
        let outcome = tokio::select! {
            biased;
            name = &mut stop => {
                self.stop(name?).await;
                Err(Failure::new(Exit::Unknown, "the command was interrupted; repeat it to finish"))
            }
            status = self.exit() => return Err(self.failure(status)),
            outcome = work => outcome.or_else(|failure| {
                if !(has_joined && is_attached) {
                    return Err(failure);
                }
                note!("{}; the node keeps running", failure.what);
                Ok(())
            }),
        };
        if outcome.is_err() {
            self.stop("SIGTERM").await;
        }
        outcome.map_err(|failure| {
            Failure::new(failure.exit, format!("{}{}", failure.what, self.log_hint()))
        })?;

        if !is_attached {
            if let Some(pid) = pid {
                note!(
                    "It runs in the background until `kill {pid}`, and logs to {}.",
                    self.log.display()
                );
            }
            return Ok(Exit::Done);
        }
        let status = tokio::select! {
            status = self.exit() => Some(status),
            name = stop => self.stop(name?).await,
        };
        status
            .filter(|status| !status.success())
            .map_or(Ok(Exit::Done), |status| Err(self.failure(status)))
    }

    /// Waits until a child of this process ends.
    async fn exit(&mut self) -> ExitStatus {
        loop {
            if let Some(Ok(Some(status))) = self.child.as_mut().map(Child::try_wait) {
                return status;
            }
            sleep(POLL).await;
        }
    }

    /// Passes a signal on to a process in the foreground, and waits for its end.
    async fn stop(&mut self, name: &str) -> Option<ExitStatus> {
        let child = self.child.as_mut().filter(|_| self.way == Way::Foreground)?;
        if let Ok(None) = child.try_wait() {
            // The process has not been reaped, so the id is still its own.
            signal(child.id(), if name == "SIGINT" { Signal::INT } else { Signal::TERM }).ok();
        }
        Some(self.exit().await)
    }

    fn failure(&self, status: ExitStatus) -> Failure {
        let log = fs::read_to_string(&self.log).ok().filter(|_| self.way == Way::Background);
        let last = log.as_deref().and_then(|log| log.lines().last()).unwrap_or("its log says why");
        let exit = if status.success() { Exit::NotDone } else { Exit::of_node(status.code()) };
        Failure::new(
            exit,
            format!("the started process has ended ({}): {last}", describe_exit(status)),
        )
    }

    fn log_hint(&self) -> String {
        match self.way {
            Way::Systemd => "; this machine's log is in `journalctl --unit synod`".into(),
            Way::Background => format!("; this machine's log is {}", self.log.display()),
            Way::Foreground => String::new(),
        }
    }
}
