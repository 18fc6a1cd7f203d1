//! The lifecycle of one container: start or recover it, monitor it, and kill all its processes.
//!
//! A new process waits for a line on its standard input, and exits if none comes. The agent sends
//! the line after writing the pid file. Whenever the agent is killed, a container therefore either
//! has that file or has run nothing.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use synod_runtime::DiskReserve;
use synod_tasks::agent::{Cause, GRACE_MS, Input};
use synod_tasks::{AgentId, Container, ExecutorKind, Resources};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::cgroups::Cgroups;
use crate::executor::{RECOVERY, RLIMIT};
use crate::process::{self, Process};
use crate::sandbox;

/// Environment variables that containers inherit from the agent.
const INHERITED: [&str; 6] = ["PATH", "HOME", "USER", "LANG", "TZ", "TMPDIR"];
/// Polling interval for a container that is not a child of this process.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between measurements of the sandbox.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// State shared by all containers of an agent.
pub(crate) struct Machine {
    pub(crate) home: PathBuf,
    pub(crate) program: PathBuf,
    pub(crate) port: u16,
    pub(crate) cgroups: Cgroups,
    pub(crate) sandbox_bytes: u64,
    pub(crate) reserve: DiskReserve,
}

/// The resources that a container may use; `None` once it must be destroyed.
pub(crate) type Allowance = watch::Receiver<Option<Resources>>;

pub(crate) struct Monitor {
    pub(crate) machine: Arc<Machine>,
    pub(crate) agent: AgentId,
    pub(crate) container: Arc<Container>,
    /// Whether the machine has rebooted since the launch. If so, the container has ended and its
    /// pid file may be lost.
    pub(crate) is_of_another_boot: bool,
    pub(crate) inputs: mpsc::Sender<Input>,
}

impl Monitor {
    pub(crate) async fn run(self, allowance: Allowance) {
        let (id, home) = (self.container.id, &self.machine.home);
        let (status, cause) = match sandbox::process(home, id) {
            Some(process) if process.is_of_this_boot() => {
                self.watch(process, None, allowance).await
            }
            None if !self.is_of_another_boot => {
                let resources = allowance.borrow().clone().unwrap_or_default();
                match self.start(&resources).await {
                    Ok((process, child)) => self.watch(process, Some(child), allowance).await,
                    Err(error) => (
                        -1,
                        Some((
                            "REASON_CONTAINER_LAUNCH_FAILED",
                            format!("its executor cannot be started: {error}").into(),
                        )),
                    ),
                }
            }
            Some(_) | None => {
                (-1, Some(("REASON_AGENT_RESTARTED", "its machine was rebooted".into())))
            }
        };
        self.machine.cgroups.remove(id);
        sandbox::retire(home, id);
        // Without a receiver the agent is exiting, and the next agent detects the exit again.
        self.inputs.send(Input::Exited(id, status, cause)).await.ok();
    }

    async fn start(&self, resources: &Resources) -> io::Result<(Process, Child)> {
        let Machine { home, program, port, cgroups, .. } = &*self.machine;
        let Container { id, framework, executor, .. } = &*self.container;
        let sandbox = sandbox::path(home, *id);
        fs::create_dir_all(&sandbox)?;
        let log =
            |name| File::options().create(true).append(true).mode(0o600).open(sandbox.join(name));
        // Not a `synod_io` child: the container must outlive this process, and starts its own session.
        let mut child = Command::new(program)
            .args(["tasks", "executor"])
            .current_dir(&sandbox)
            .env_clear()
            .envs(INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
            .envs([("MESOS_SANDBOX", &sandbox), ("MESOS_DIRECTORY", &sandbox)])
            .envs([
                ("MESOS_FRAMEWORK_ID", &**framework),
                ("MESOS_EXECUTOR_ID", &executor.id),
                ("MESOS_SLAVE_ID", &self.agent),
            ])
            .env("MESOS_AGENT_ENDPOINT", format!("127.0.0.1:{port}"))
            .envs([("MESOS_CHECKPOINT", "1"), ("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs")])
            .env("MESOS_RECOVERY_TIMEOUT", format!("{}secs", RECOVERY.as_secs()))
            .env("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format!("{GRACE_MS}ms"))
            .envs((!cgroups.has_memory()).then_some((RLIMIT, "1")))
            .stdin(Stdio::piped())
            .stdout(log("stdout")?)
            .stderr(log("stderr")?)
            .spawn()?;
        let process = child.id().and_then(|pid| Process::of(pid as i32));
        let process = process.ok_or_else(|| io::Error::other("the process exited immediately"))?;
        cgroups.limit(*id, resources)?;
        cgroups.enter(*id, process.pid)?;
        fs::write(sandbox::pid_file(home, *id), serde_json::to_vec(&process)?)?;
        let command = match executor.kind {
            ExecutorKind::Custom => {
                serde_json::from_str::<Value>(&executor.json)?["command"].take()
            }
            ExecutorKind::Command | ExecutorKind::Default => Value::Null,
        };
        child
            .stdin
            .take()
            .expect("standard input is piped")
            .write_all(format!("{command}\n").as_bytes())
            .await?;
        Ok((process, child))
    }

    /// Monitors the container until none of its processes is left.
    async fn watch(
        &self,
        process: Process,
        mut child: Option<Child>,
        mut allowance: Allowance,
    ) -> (i32, Option<Cause>) {
        let (id, machine) = (self.container.id, self.machine.clone());
        let is_seen = child.is_some() || process.is_alive();
        let measured = allowance.clone();
        let ended = async {
            match &mut child {
                Some(child) => drop(child.wait().await),
                None => {
                    while process.is_alive() {
                        sleep(POLL_INTERVAL).await;
                    }
                }
            }
        };
        let destroyed = async {
            while allowance.changed().await.is_ok()
                && let Some(resources) = &*allowance.borrow_and_update()
            {
                if let Err(error) = machine.cgroups.limit(id, resources) {
                    tracing::warn!(%error, %id, "the limits of a container cannot be changed");
                }
            }
        };
        tokio::select! {
            () = ended => {}
            () = destroyed => {}
            () = self.measure(measured) => {}
        }
        let cause = machine.cgroups.is_out_of_memory(id).then(out_of_memory);
        let mark = (!is_seen)
            .then(|| format!("MESOS_SANDBOX={}", sandbox::path(&machine.home, id).display()));
        let empty = move || loop {
            let left = [process.session(mark.as_deref()), machine.cgroups.members(id)].concat();
            if left.is_empty() {
                return;
            }
            left.into_iter().for_each(|pid| process::signal(pid, Signal::KILL));
            std::thread::sleep(Duration::from_millis(20));
        };
        spawn_blocking(empty).await.expect("killing processes does not panic");
        match &mut child {
            Some(child) => (child.wait().await.map_or(-1, ExitStatus::into_raw), cause),
            None => (-1, cause),
        }
    }

    /// Notifies the agent when the container exceeds a limit. Never returns.
    async fn measure(&self, allowance: Allowance) {
        let Machine { home, sandbox_bytes, cgroups, reserve, .. } = &*self.machine;
        loop {
            sleep(MEASURE_INTERVAL).await;
            let disk = allowance.borrow().as_ref().map_or(0, |resources| resources.scalar("disk"));
            let max_bytes = if disk > 0 {
                (disk.div_ceil(1_000)).saturating_mul(1 << 20)
            } else {
                *sandbox_bytes
            };
            let (path, reserve) = (sandbox::path(home, self.container.id), reserve.clone());
            let fits = spawn_blocking(move || {
                sandbox::fit(&path, max_bytes, reserve.check(&path, 0).is_err())
            });
            let cause = if !fits.await.unwrap_or(true) {
                (
                    "REASON_CONTAINER_LIMITATION_DISK",
                    format!("its sandbox grew beyond {} MiB", max_bytes >> 20).into(),
                )
            } else if cgroups.is_out_of_memory(self.container.id) {
                out_of_memory()
            } else {
                continue;
            };
            self.inputs.send(Input::Exceeded(self.container.id, cause)).await.ok();
        }
    }
}

pub(crate) fn out_of_memory() -> Cause {
    ("REASON_CONTAINER_LIMITATION_MEMORY", "it used more memory than it had asked for".into())
}
