//! Keeps an agent's process running. It holds the executors' port itself, so executors that connect while the agent
//! starts again wait a moment, and are not refused.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_io::file::write_atomically;
use synod_io::process::{Child, Signal};
use synod_io::random;
use synod_io::sync::lock;
use synod_io::task::next_tick;
use synod_runtime::{Health, private};
use synod_tls::{Connector, PlainAccess};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::node_fault::{self, Faults};
use crate::unit::{self, Accounts, Start};
use crate::{Config, config};

/// Locked by the supervisor.
pub(crate) const LOCK: &str = "lock";
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// An agent that ends sooner has failed to start.
const SHORT_RUN: Duration = Duration::from_secs(1);

/// The location of an agent and the cluster that it serves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Placement {
    /// The directory with `tasks.toml`. The agent's own files are in its subdirectory `agent`.
    pub dir: PathBuf,
    /// The HTTP addresses of the nodes.
    pub masters: Vec<String>,
    /// The only cluster that may admit the agent for the first time, if a file names one.
    pub cluster: Option<u64>,
    /// The node that runs the agent, if any.
    pub node: Option<u64>,
    /// The host at which the cluster reaches this machine, if that is known.
    pub host: Option<String>,
    /// The incarnation of that node's directory.
    pub incarnation: Option<u64>,
    /// The least disk space that the services of that node leave free.
    pub reserve_bytes: Option<u64>,
    /// The umask of tasks, if it is not that of the supervisor.
    pub umask: Option<u32>,
    /// The accounts that tasks may use, if the agent runs as a unit of its own.
    pub accounts: Option<Accounts>,
}

impl Placement {
    /// The placement of an agent on a machine that is no node.
    pub fn new(dir: PathBuf, masters: Vec<String>) -> Self {
        let umask = private::original_umask();
        let cluster = Connector::current().cluster();
        Self {
            dir,
            masters,
            cluster,
            node: None,
            host: None,
            incarnation: None,
            reserve_bytes: None,
            umask,
            accounts: None,
        }
    }

    pub(crate) fn home(&self) -> PathBuf {
        home(&self.dir)
    }
}

pub(crate) fn home(dir: &Path) -> PathBuf {
    dir.join("agent")
}

/// The reason for stopping an agent. `keep_tasks` overrides the effect on its tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The agent will be back. Its tasks keep running, and the next agent takes them over.
    Restart,
    /// The agent ends its tasks.
    Shutdown,
}

/// The reason why an agent has ended for good.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    Stopped,
    /// Another process has the agent's id. A restart could take that id while the other restarts.
    Duplicate,
}

impl Ending {
    /// The exit code of the agent's process for [`Self::Duplicate`].
    pub const DUPLICATE_CODE: i32 = 3;
    pub const DUPLICATE_MESSAGE: &str = "another process runs as this agent, because its directory \
        was copied; delete the copy, and join its machine again";
}

/// The reason why an agent does not run. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct Failures(Arc<Mutex<Option<(Instant, String)>>>);

impl Failures {
    /// Records a failed start that is tried again after `pause`.
    pub fn record(&self, why: String, pause: Duration) {
        let until = Instant::now() + pause + 2 * SHORT_RUN;
        *lock(&self.0) = Some((until, why));
    }

    /// The last failure, unless the next attempt has succeeded.
    pub fn current(&self) -> Option<String> {
        let last = lock(&self.0).clone();
        last.filter(|(until, _)| Instant::now() < *until).map(|(_, why)| why)
    }
}

/// Holds an agent's directory and port, and runs its process.
pub struct Supervisor {
    placement: Placement,
    /// The variables with which the agent logs in, and decides on its callers.
    environment: Vec<(String, OsString)>,
    /// `None` if a unit runs the agent.
    held: Option<Held>,
}

struct Held {
    program: PathBuf,
    listener: TcpListener,
    _lock: File,
}

impl Supervisor {
    /// Locks the agent's directory and binds its port, unless a unit has them.
    /// Fails if the directory cannot be used, or another agent has locked it.
    pub async fn take(mut placement: Placement) -> io::Result<Self> {
        if !cfg!(target_os = "linux") {
            return Err(io::Error::other("an agent needs Linux"));
        }
        placement.dir = std::path::absolute(placement.dir)?;
        let mut environment = Vec::new();
        for (name, path) in Connector::current().environment() {
            // A unit has another working directory.
            environment.push((name.to_owned(), std::path::absolute(path)?.into()));
        }
        let callers = PlainAccess::current().settings().environment();
        environment.extend(callers.map(|(name, value)| (name.to_owned(), value.into())));
        if unit::is_delegated(&placement.dir) {
            return Ok(Self { placement, environment, held: None });
        }

        fs::create_dir_all(placement.home())?;
        let lock = File::create(placement.home().join(LOCK))?;
        lock.try_lock().map_err(|_| io::Error::other("another agent uses this directory"))?;
        if let Err(error) = protect(&placement) {
            tracing::warn!(%error, "the modes of the agent's directories cannot be set");
        }
        let listener = listen(&placement.home().join("port")).await?;
        let program = synod_io::process::own_program()?;
        Ok(Self { placement, environment, held: Some(Held { program, listener, _lock: lock }) })
    }

    pub(crate) fn with_environment(self, environment: Vec<(String, OsString)>) -> Self {
        Self { environment, ..self }
    }

    /// Runs the agent and restarts it whenever it dies, until `stop` completes; then waits for it
    /// to exit. The agent dies with the thread that polls this future. The agent of a node takes
    /// no new tasks while the `health` of that node has a fault.
    pub async fn run(
        self,
        stop: impl Future<Output = Stop>,
        health: Option<Health>,
        failures: &Failures,
    ) -> Ending {
        let (health, mut stop) = (health.unwrap_or_default(), std::pin::pin!(stop));
        let (sender, faults) = watch::channel(None);
        let dir = self.placement.dir.clone();
        let start = Start {
            placement: self.placement.clone(),
            // The settings were checked at the start, and the file is optional.
            settings: fs::read_to_string(dir.join(config::FILE)).unwrap_or_default(),
            environment: self.environment.clone(),
        };
        let delegated = async {
            while !unit::is_delegated(&dir) {
                next_tick(unit::INTERVAL).await;
            }
        };
        let run = async {
            // Dropping the supervisor kills its agent, and frees the directory. The tasks keep running.
            tokio::select! {
                biased;
                () = delegated => {}
                ending = self.run_own(&mut stop, faults.clone(), failures) => return ending,
            }
            unit::delegate(&start, stop, faults, failures).await;
            Ending::Stopped
        };
        tokio::select! {
            ending = run => ending,
            never = node_fault::follow(&health, sender) => match never {},
        }
    }

    /// Like [`run`](Self::run), with the agent as a child of this process.
    pub(crate) async fn run_own(
        self,
        stop: impl Future<Output = Stop>,
        mut faults: Faults,
        failures: &Failures,
    ) -> Ending {
        let (mut stop, mut pause) = (std::pin::pin!(stop), MIN_PAUSE);
        loop {
            let begin = Instant::now();
            let ended = match self.start() {
                Ok((mut child, socket)) => tokio::select! {
                    never = node_fault::send(&mut faults, socket) => match never {},
                    ended = child.wait() => ended,
                    stop = &mut stop => {
                        self.end(child, stop).await;
                        return Ending::Stopped;
                    }
                },
                Err(error) => Err(error),
            };
            if ended.as_ref().is_ok_and(|status| status.code() == Some(Ending::DUPLICATE_CODE)) {
                return Ending::Duplicate;
            }
            pause = if begin.elapsed() > SHORT_RUN { MIN_PAUSE } else { MAX_PAUSE.min(2 * pause) };
            let how = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
            tracing::warn!(how, "the agent has exited and is restarted; its tasks keep running");
            if pause > MIN_PAUSE {
                failures.record(how, pause);
            }
            tokio::select! {
                () = sleep(pause) => {}
                _ = &mut stop => return Ending::Stopped,
            }
        }
    }

    async fn end(&self, mut child: Child, stop: Stop) {
        let keep_tasks =
            Config::read(&self.placement.dir).ok().and_then(|file| file.agent.keep_tasks);
        match (stop, keep_tasks) {
            // An agent may be killed at any time: it writes its journal before it sends anything.
            (Stop::Restart, None | Some(true)) => drop(child.kill().await),
            _ => {
                let status = child.stop(crate::driver::STOP + Duration::from_secs(1)).await;
                if status.is_ok_and(|status| status.signal() == Some(Signal::KILL.as_raw())) {
                    tracing::warn!("the agent did not stop in time, and was killed");
                }
            }
        }
    }

    /// Returns the agent, and the socket for the faults of its node.
    fn start(&self) -> io::Result<(Child, UnixStream)> {
        let Some(Held { program, listener, .. }) = &self.held else {
            return Err(io::Error::other("its unit has been removed; restart this process"));
        };
        let (own_end, agent_end) = UnixStream::pair()?;
        // The agent writes to the same log, so it uses the same format.
        let is_json = std::env::args_os().any(|word| word == "json" || word == "--log-format=json");
        let mut command = Command::new(program);
        command
            .args(is_json.then_some("--log-format=json"))
            .args(["tasks", "agent-process", &std::process::id().to_string()])
            .arg(serde_json::to_string(&self.placement)?)
            .envs(self.environment.iter().cloned())
            .stdin(OwnedFd::from(listener.try_clone()?))
            .stdout(OwnedFd::from(agent_end));
        Ok((Child::spawn(&mut command)?, own_end))
    }
}

/// Closes the agent's files to other users. The tasks of a root agent may change their user, so the path to the
/// sandboxes stays passable, though not listable.
fn protect(placement: &Placement) -> io::Result<()> {
    let (home, sandboxes) = (placement.home(), placement.home().join("sandboxes"));
    fs::create_dir_all(&sandboxes)?;
    fs::create_dir_all(home.join("pids"))?;
    if !rustix::process::geteuid().is_root() {
        return private::restrict(&home);
    }
    // Releases up to 0.1.6 left root's sandboxes open. No mode that a task has set may stop the agent.
    for id in crate::sandbox::list(&home) {
        private::restrict(&crate::sandbox::path(&home, id)).ok();
    }
    private::allow_passage(&sandboxes)?;
    let node_dir = placement.node.map(|_| &placement.dir);
    [&home].into_iter().chain(node_dir).try_for_each(|dir| {
        private::restrict_entries(dir)?;
        private::allow_passage(dir)
    })
}

/// Listens on the port of the previous run, if any, because surviving executors connect there.
async fn listen(file: &Path) -> io::Result<TcpListener> {
    if let Some(port) = fs::read_to_string(file).ok().and_then(|text| text.parse::<u16>().ok()) {
        // The last agent dies a moment after its supervisor.
        for _ in 0..100 {
            if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) {
                return Ok(listener);
            }
            sleep(MIN_PAUSE).await;
        }
        tracing::warn!(
            port,
            "the agent's port is taken; executors that look for it there will be ended"
        );
    }
    // Uses a port above Linux's ephemeral range, so that no outgoing connection takes it while the
    // agent is down.
    let bind = |_| TcpListener::bind(("127.0.0.1", 61_000 + (random::u64() % 4_500) as u16)).ok();
    let listener = (0..100)
        .find_map(bind)
        .ok_or_else(|| io::Error::other("no port between 61000 and 65499 is free"))?;
    write_atomically(file, listener.local_addr()?.port().to_string().as_bytes())?;
    Ok(listener)
}
