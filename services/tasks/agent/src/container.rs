//! The lifecycle of one container: start or recover it, monitor it, and kill all its processes.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use rustix::process::Signal;
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_runtime::DiskReserve;
use synod_sandbox::process::{Process, Stat, Table};
use synod_tasks_core::agent::{Cause, Input};
use synod_tasks_core::{Container, ExecutorKind, Resources};
use tokio::process::Child;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::sleep;

use crate::cgroups::{Cgroups, EXECUTOR_BYTES};
use crate::launch::Launch;
use crate::logs::Log;
use crate::record::{self, End, Record};
use crate::{Placement, sandbox};

/// Polling interval for a container that is not a child of this process.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between measurements of the sandbox.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between rounds of killing a container's processes.
const KILL_PAUSE: Duration = Duration::from_millis(10);
const LAUNCH_FAILED: &str = "REASON_CONTAINER_LAUNCH_FAILED";

/// State shared by all containers of an agent.
pub(crate) struct Machine {
    pub(crate) home: PathBuf,
    pub(crate) placement: Placement,
    /// The host at which tasks are published.
    pub(crate) host: String,
    pub(crate) program: PathBuf,
    pub(crate) port: u16,
    pub(crate) cgroups: Cgroups,
    pub(crate) sandbox_bytes: u64,
    pub(crate) log_bytes: u64,
    pub(crate) switch_user: bool,
    /// The umask of tasks.
    pub(crate) umask: u32,
    pub(crate) reserve: DiskReserve,
}

impl Machine {
    pub(crate) fn disk_limit_bytes(&self, resources: &Resources) -> u64 {
        limit_bytes(resources, "disk").unwrap_or(self.sandbox_bytes)
    }
}

/// The amount of a resource that is counted in MiB, if there is any.
pub(crate) fn limit_bytes(resources: &Resources, name: &str) -> Option<u64> {
    let mib = resources.scalar(name).div_ceil(1_000);
    (mib > 0).then(|| mib.saturating_mul(1 << 20))
}

pub(crate) struct Monitor {
    pub(crate) machine: Arc<Machine>,
    pub(crate) container: Arc<Container>,
    /// Set once the container was started, by this agent or an earlier one.
    pub(crate) record: OnceLock<Record>,
    /// The resources that the container may use.
    pub(crate) resources: watch::Sender<Resources>,
    /// Notified when all processes must be killed.
    pub(crate) destroy: Notify,
    /// The processes in the last sample, which are still found if the first process is killed.
    observed: Mutex<Vec<Stat>>,
    memory_excess: OnceLock<Cause>,
}

impl Monitor {
    pub(crate) fn new(
        machine: Arc<Machine>,
        container: Arc<Container>,
        resources: Resources,
    ) -> Self {
        Self {
            record: Record::read(&machine.home, container.id)
                .map(OnceLock::from)
                .unwrap_or_default(),
            resources: watch::Sender::new(resources),
            destroy: Notify::new(),
            observed: Mutex::default(),
            memory_excess: OnceLock::new(),
            machine,
            container,
        }
    }

    /// Starts the container unless it has a record, and reports its exit. `launch` is `None` after
    /// a reboot, when the container has ended and its record may be lost.
    pub(crate) async fn run(self: Arc<Self>, launch: Option<Launch>, inputs: mpsc::Sender<Input>) {
        let (status, cause) = match (self.record.get(), launch) {
            (Some(record), _) if record.process.is_of_this_boot() => {
                self.watch(None, &inputs).await
            }
            (None, Some(launch)) => {
                let resources = self.resources.borrow().clone();
                match launch.start(&self, &resources).await {
                    Ok(child) => self.watch(Some(child), &inputs).await,
                    Err(why) => (-1, Some((LAUNCH_FAILED, why.to_string().into()))),
                }
            }
            _ => (-1, Some(("REASON_AGENT_RESTARTED", "its machine was rebooted".into()))),
        };
        let id = self.container.id;
        self.machine.cgroups.remove(id);
        crate::secrets::remove_files(&sandbox::path(&self.machine.home, id));
        sandbox::retire(&self.machine.home, id);
        // Without a receiver the agent is exiting, and the next agent detects the exit again.
        inputs.send(Input::Exited(id, status, cause)).await.ok();
    }

    fn first_process(&self) -> &Process {
        &self.record.get().expect("the container was started").process
    }

    /// Monitors the container until none of its processes is left.
    async fn watch(
        self: &Arc<Self>,
        mut child: Option<Child>,
        inputs: &mpsc::Sender<Input>,
    ) -> (i32, Option<Cause>) {
        let (id, first) = (self.container.id, self.first_process());
        // The id of the session may have been reused if it was empty while no agent ran.
        let owns_session = child.is_some()
            || first.is_alive()
            || !record::live_commands(&self.machine.home, id).is_empty();
        let ended = async {
            match &mut child {
                Some(child) => drop(child.wait().await),
                None => {
                    while first.is_alive() {
                        sleep(POLL_INTERVAL).await;
                    }
                }
            }
        };
        tokio::select! {
            () = ended => {}
            () = self.destroy.notified() => {}
            () = self.follow_resources() => {}
            () = self.measure(inputs) => {}
        }
        let (end, cause) = (End::read(&self.machine.home, id), self.memory_excess());
        if end.is_none() || first.is_alive() {
            let monitor = self.clone();
            let killed = spawn_blocking(move || monitor.kill_all(owns_session));
            killed.await.expect("killing processes does not panic");
        }
        let status = match &mut child {
            Some(child) => child.wait().await.map_or(-1, ExitStatus::into_raw),
            None => -1,
        };
        let End { status, failure } = end.unwrap_or(End { status, failure: None });
        (status, cause.or(failure.map(|why| (LAUNCH_FAILED, why.into()))))
    }

    /// Kills all processes of the container that the agent may signal. Blocks until they are gone.
    fn kill_all(&self, owns_session: bool) {
        let (id, first) = (self.container.id, self.first_process());
        let sandbox = sandbox::path(&self.machine.home, id);
        let variable = [b"MESOS_SANDBOX=", sandbox.as_os_str().as_bytes()].concat();
        // While it is stopped, the first process adopts orphans and reports no exits.
        let is_stopped = first.stat().is_some_and(|stat| stat.signal(Signal::STOP));
        let mut members = lock(&self.observed).clone();
        loop {
            let (table, in_cgroup) = (Table::read(), self.machine.cgroups.members(id));
            members.retain(Stat::is_alive);
            members.extend(first.stat());
            if owns_session {
                members.extend(first.session(&table));
            }
            // Without the first process, an orphan can only be recognised by its environment.
            members.extend(first.younger(&table).filter(|stat| {
                in_cgroup.contains(&stat.pid) || !is_stopped && stat.has_variable(&variable)
            }));
            members = table.with_descendants(members);
            let others = members.iter().filter(|stat| stat.pid != first.pid);
            if others.filter(|stat| stat.signal(Signal::KILL)).count() == 0 {
                break;
            }
            std::thread::sleep(KILL_PAUSE);
        }
        while first.stat().is_some_and(|stat| stat.signal(Signal::KILL)) {
            std::thread::sleep(KILL_PAUSE);
        }
    }

    /// Applies changes of the container's resources to its cgroups. Never returns.
    async fn follow_resources(&self) {
        let (id, mut resources) = (self.container.id, self.resources.subscribe());
        // Tasks may have been added during the start.
        resources.mark_changed();
        while resources.changed().await.is_ok() {
            if let Err(error) = self.machine.cgroups.limit(id, &resources.borrow_and_update()) {
                tracing::warn!(%error, %id, "the limits of a container cannot be changed");
            }
        }
    }

    /// Notifies the agent when the container exceeds a limit. Never returns.
    async fn measure(&self, inputs: &mpsc::Sender<Input>) {
        let Machine { home, reserve, .. } = &*self.machine;
        loop {
            sleep(MEASURE_INTERVAL).await;
            let max_bytes = self.machine.disk_limit_bytes(&self.resources.borrow());
            let (path, reserve) = (sandbox::path(home, self.container.id), reserve.clone());
            let fits = spawn_blocking(move || {
                sandbox::fit(&path, max_bytes, reserve.check(&path, 0).is_err())
            });
            let cause = match fits.await {
                Ok(false) => Some((
                    "REASON_CONTAINER_LIMITATION_DISK",
                    format!("its sandbox grew beyond {} MiB", max_bytes >> 20).into(),
                )),
                Ok(true) | Err(_) => self.memory_excess(),
            };
            if let Some(cause) = cause {
                inputs.send(Input::Exceeded(self.container.id, cause)).await.ok();
            }
        }
    }

    /// Returns and remembers the descendants of the first process, if it runs.
    pub(crate) fn observe(&self, table: &Table) -> Option<Vec<Stat>> {
        let processes = table.descendants(self.record.get()?.process.stat()?.pid);
        lock(&self.observed).clone_from(&processes);
        Some(processes)
    }

    /// The limit for the memory of the [observed](Self::observe) processes. Containers of the first
    /// release keep the limits that they were started with.
    pub(crate) fn sampled_limit_bytes(&self) -> Option<u64> {
        self.record.get()?.setup.as_ref()?;
        let is_custom = self.container.executor.kind == ExecutorKind::Custom;
        let bytes = limit_bytes(&self.resources.borrow(), "mem")?;
        Some(bytes.saturating_add(if is_custom { EXECUTOR_BYTES } else { 0 }))
    }

    /// The cause of the container's end, if a sample or the kernel found that it used too much
    /// memory.
    pub(crate) fn memory_excess(&self) -> Option<Cause> {
        let (cgroups, id) = (&self.machine.cgroups, self.container.id);
        let by_kernel =
            || cgroups.is_out_of_memory(id).then(|| self.exceed_memory(cgroups.peak_bytes(id)));
        self.memory_excess.get().cloned().or_else(by_kernel)
    }

    /// Records that the container has used too much memory, also in its log.
    pub(crate) fn exceed_memory(&self, used_bytes: Option<u64>) -> Cause {
        let describe = || {
            let limit_mib = limit_bytes(&self.resources.borrow(), "mem").unwrap_or(0) >> 20;
            let used = used_bytes.map(|bytes| format!("{} MiB", bytes.div_ceil(1 << 20)));
            let message = format!(
                "it used more memory than it had asked for: {} of {limit_mib} MiB; raise --mem, or \
                 the resource `mem`",
                used.as_deref().unwrap_or("all")
            );
            // The status has the message too, so a missing log loses nothing.
            let log = Log::new(&self.machine.home, self.container.id, "stderr");
            log.note(&format!("the task is killed, because {message}")).ok();
            ("REASON_CONTAINER_LIMITATION_MEMORY", message.into())
        };
        self.memory_excess.get_or_init(describe).clone()
    }
}
