//! The child processes that execute steps: their limits, their start, and their reuse.
//!
//! A process serves one job only, so no data passes from one submitter to another. Reuse saves a
//! small task most of its cost: the start of this program, and connections to the file system.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_error::{ErrorMessage, bail, message};
use synod_io::process::{Child, running_image};
use synod_io::sync::lock;
use synod_io::{capacity, random};
use synod_mapreduce_client::step::{ARGUMENTS, Confinement};
use synod_mapreduce_core::cluster::JobId;
use synod_sandbox::cgroups::Cgroups;
use synod_sandbox::{INHERITED_VARIABLES, isolation};
use synod_tls::Connector;
use tokio::io::{BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use super::Options;

/// Time after which a process without work ends.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(1);
/// Time that a process gets to end its programs before it is killed.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// The lowest limit on an attempt's memory that may be set.
const MIN_MEMORY_BYTES: u64 = 64 << 20;
/// The lowest default for that limit. The buffers for sorting take 128 MiB by default.
const MIN_DEFAULT_MEMORY_BYTES: u64 = 512 << 20;

/// Checks the settings that limit attempts. The error is a message for the operator.
pub(crate) fn check_limits(
    memory_bytes: Option<u64>,
    pass_env: &[String],
) -> Result<(), ErrorMessage> {
    if memory_bytes.is_some_and(|bytes| bytes < MIN_MEMORY_BYTES) {
        bail!("a task needs at least {} MiB of memory", MIN_MEMORY_BYTES >> 20);
    }
    // Variables of synod hold credentials, and would change how the process itself runs.
    let is_invalid = |name: &&String| {
        name.is_empty() || name.contains(['=', '\0']) || name.starts_with("SYNOD_")
    };
    match pass_env.iter().find(is_invalid) {
        Some(name) => Err(message!("{name:?} is not a variable that programs may inherit")),
        None => Ok(()),
    }
}

pub(super) struct Pool {
    pub(super) confinement: Confinement,
    environment: Vec<(String, OsString)>,
    cgroups: Cgroups,
    /// Starts the names of this worker's cgroups, also over restarts.
    cgroup_prefix: String,
    /// The processes without work, each with the time of its last step.
    idle: Mutex<Vec<(Process, Instant)>>,
    max_idle: usize,
}

/// A process that executes the steps of one job.
pub(super) struct Process {
    job: JobId,
    child: Child,
    pub(super) input: ChildStdin,
    pub(super) output: Lines<BufReader<ChildStdout>>,
    cgroup: String,
}

impl Pool {
    pub(super) fn open(options: &Options, slots: u32) -> io::Result<Self> {
        let why_not_isolated = match options.switch_user {
            true => isolation::check().err(),
            false => Some("it is configured not to switch users".into()),
        };
        let credentials = Connector::current().environment().into_iter();
        let keys = credentials.filter(|(name, _)| *name == "SYNOD_KEY").map(|(_, path)| path);
        let mut hidden: Vec<_> = options.hidden.iter().cloned().chain(keys).collect();
        if !hidden.iter().any(|folder| options.dir.starts_with(folder)) {
            hidden.push(options.dir.clone());
        }
        let share_bytes = capacity::own_memory_bytes() as u64 / u64::from(slots);
        let confinement = Confinement {
            why_not_isolated,
            needs_isolation: options.switch_user && isolation::is_required(),
            hidden: hidden.into_iter().map(PathBuf::into_os_string).collect(),
            memory_bytes: options.memory_bytes.unwrap_or(share_bytes.max(MIN_DEFAULT_MEMORY_BYTES)),
        };

        let names =
            INHERITED_VARIABLES.into_iter().chain(options.pass_env.iter().map(|name| &**name));
        let environment = names.filter_map(|name| Some((name.into(), std::env::var_os(name)?)));

        let cgroups = Cgroups::open(options.cgroups.as_deref())?;
        let dir = std::fs::canonicalize(&options.dir)?;
        let cgroup_prefix =
            format!("job-{:x}-", synod_codec::hash(dir.as_os_str().as_encoded_bytes()));
        cgroups.remove_all(&cgroup_prefix);
        Ok(Self {
            confinement,
            environment: environment.collect(),
            cgroups,
            cgroup_prefix,
            idle: Mutex::default(),
            max_idle: slots as usize,
        })
    }

    /// An idle process of this job, or a new one.
    pub(super) fn take(&self, job: JobId) -> io::Result<Process> {
        let mut idle = lock(&self.idle);
        match idle.iter().rposition(|(process, _)| process.job == job) {
            Some(position) => Ok(idle.remove(position).0),
            None => self.start(job),
        }
    }

    fn start(&self, job: JobId) -> io::Result<Process> {
        let mut command = Command::new(running_image()?);
        command.args(ARGUMENTS).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        command.env_clear().envs(self.environment.iter().cloned());
        let mut child = if self.confinement.why_not_isolated.is_none() {
            let runtime = Handle::current();
            isolation::spawn_supervisor(|| {
                let _in_runtime = runtime.enter();
                Child::spawn_group(&mut command)
            })?
        } else {
            Child::spawn_group(&mut command)?
        };

        // The process waits for its first order, so it starts no program outside the cgroup.
        let cgroup = format!("{}{:x}", self.cgroup_prefix, random::u64());
        let limited = self.cgroups.set_limits(&cgroup, 0, self.confinement.memory_bytes);
        let entered = limited.and_then(|()| self.cgroups.enter(&cgroup, child.pid() as i32));
        entered.inspect_err(|_| self.cgroups.remove(&cgroup))?;

        let pipes = child.take_stdin().zip(child.take_stdout_lines());
        let (input, output) = pipes.expect("both are piped");
        Ok(Process { job, child, input, output, cgroup })
    }

    /// Keeps a process whose step has succeeded. Returns the oldest one if too many are idle.
    pub(super) fn put_back(&self, process: Process) -> Option<Process> {
        let mut idle = lock(&self.idle);
        idle.push((process, Instant::now()));
        (idle.len() > self.max_idle).then(|| idle.remove(0).0)
    }

    /// Whether the kernel has killed this process or one of its programs for their memory.
    pub(super) fn is_out_of_memory(&self, process: &Process) -> bool {
        self.cgroups.is_out_of_memory(&process.cgroup)
    }

    /// Ends a process with all its programs.
    pub(super) async fn retire(&self, process: Process) -> io::Result<ExitStatus> {
        let Process { mut child, input, cgroup, .. } = process;
        drop(input);
        let ended = timeout(END_TIMEOUT, child.wait()).await;
        // Programs may be left in the group of a process that has crashed.
        let killed = child.kill().await;
        self.cgroups.remove(cgroup);
        ended.unwrap_or(killed)
    }

    /// Ends the processes that have been idle for this long.
    pub(super) async fn retire_idle(self: Arc<Self>, time: Duration) {
        let expired: Vec<_> =
            lock(&self.idle).extract_if(.., |(_, since)| since.elapsed() >= time).collect();
        for (process, _) in expired {
            // An idle process has no result to lose.
            self.retire(process).await.ok();
        }
    }
}
