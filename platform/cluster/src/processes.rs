//! Starts, monitors and stops the node processes of a local cluster.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use synod_engine::SmallMap;
use synod_io::process::{Child, Monitor, Signal, describe_exit, die_with_parent};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Error, Kind, Result};
use crate::layout;

/// Time that nodes get to stop before they are killed. Killing loses no data.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between SIGINT and SIGTERM.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a node is restarted.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// Size at which a log is rotated, replacing the previous rotated file.
const MAX_LOG_BYTES: u64 = 64 << 20;
/// Interval between checks of the log file's size.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Exit codes after which a node is not restarted: a requested stop, or unusable configuration,
/// data or addresses.
const FINAL_EXIT_CODES: [i32; 4] = [0, 2, 6, 7];

/// The program whose command `node` runs a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Program {
    pub path: PathBuf,
    /// Arguments before `node`.
    pub arguments: Vec<OsString>,
}

impl Program {
    /// The program of this process.
    pub fn this() -> io::Result<Self> {
        std::env::current_exe().map(Self::from)
    }

    /// Adds arguments before `node`.
    pub fn with<T: Into<OsString>>(mut self, arguments: impl IntoIterator<Item = T>) -> Self {
        self.arguments.extend(arguments.into_iter().map(T::into));
        self
    }
}

impl<T: Into<PathBuf>> From<T> for Program {
    fn from(path: T) -> Self {
        Self { path: path.into(), arguments: Vec::new() }
    }
}

/// The running nodes. They are killed when this value is dropped and, on Linux, when this process
/// dies.
#[derive(Debug)]
pub struct Processes {
    dir: PathBuf,
    program: Program,
    restart: bool,
    running: SmallMap<u64, Monitor>,
    started: usize,
    exits: mpsc::Receiver<Ended>,
    exit_sender: mpsc::Sender<Ended>,
}

#[derive(Clone, Debug)]
pub struct Ended {
    pub node: u64,
    pub pid: u32,
    /// A description of the exit, with the log's last message unless the node was killed.
    pub how: String,
    /// The exit code; `None` if the node was killed.
    pub code: Option<i32>,
}

impl Processes {
    /// Creates an empty set for the cluster in `dir`. With `restart`, killed nodes are restarted.
    pub fn new(dir: &Path, program: Program, restart: bool) -> Self {
        let (exit_sender, exits) = mpsc::channel(16);
        let (dir, running) = (dir.to_owned(), SmallMap::new());
        Self { dir, program, restart, running, started: 0, exits, exit_sender }
    }

    /// Starts a node, which appends to its log file. Needs a Tokio runtime.
    /// Fails if the node's log file cannot be written, or the process cannot be started.
    pub fn start(&mut self, node: u64) -> Result<()> {
        self.spawn(node)?;
        self.started += 1;
        Ok(())
    }

    pub(crate) fn spawn(&mut self, node: u64) -> Result<()> {
        let log = layout::log_file(&self.dir, node);
        let cannot = |what: &str, error: io::Error| {
            Error::new(Kind::Data, format!("cannot {what}: {error}; node {node} was not started"))
        };
        let log = layout::open_log(&log);
        let log = log.map_err(|error| cannot("write its log", error))?;
        let mut command = Command::new(&self.program.path);
        command
            .args(&self.program.arguments)
            .args(["node", "--config"])
            .arg(layout::node_file(&self.dir, node))
            .args(["--parent", &std::process::id().to_string()])
            .envs(synod_tls::PlainAccess::current().settings().environment())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let child = Child::spawn(&mut command).map_err(|error| cannot("start a process", error))?;
        let child = child.monitor();
        self.running.insert(node, child.clone());
        let (exit_sender, log) = (self.exit_sender.clone(), layout::log_file(&self.dir, node));
        let restart = self.restart;
        tokio::spawn(async move {
            let status = loop {
                tokio::select! {
                    status = child.wait() => break status,
                    () = sleep(LOG_CHECK_INTERVAL) => rotate(&log, &child),
                }
            };
            let ended = Ended::of(node, child.pid(), status, &log);
            if restart && !ended.is_final() {
                sleep(RESTART_PAUSE).await;
            }
            // The receiver is gone once the cluster is being stopped.
            exit_sender.send(ended).await.ok();
        });
        Ok(())
    }

    /// The process of a node that runs.
    pub fn pid(&self, node: u64) -> Option<u32> {
        self.running.get(&node).map(Monitor::pid)
    }

    /// The processes of all nodes that run.
    pub fn pids(&self) -> SmallMap<u64, u32> {
        self.running.iter().map(|(node, child)| (*node, child.pid())).collect()
    }

    /// The number of running nodes.
    pub fn len(&self) -> usize {
        self.running.len()
    }

    /// The number of nodes started, not counting restarts.
    pub fn started(&self) -> usize {
        self.started
    }

    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Waits for a node to exit, and restarts it if restarts are on and it was killed. Safe to
    /// cancel.
    pub async fn ended(&mut self) -> Ended {
        let mut ended = self.exits.recv().await.expect("this value holds a sender");
        self.running.remove(&ended.node);
        if self.restart
            && !ended.is_final()
            && let Err(error) = self.spawn(ended.node)
        {
            ended.how = format!("{}; {error}", ended.how);
        }
        ended
    }

    /// Asks all nodes to stop, and waits for at most ten seconds.
    ///
    /// They get SIGINT, after which a node leaves no process behind. SIGTERM follows, because a node that inherits an
    /// ignored SIGINT misses it while it starts.
    pub async fn stop(&mut self) {
        self.stop_with(Signal::INT, INTERRUPT_TIMEOUT).await;
        self.stop_with(Signal::TERM, STOP_TIMEOUT - INTERRUPT_TIMEOUT).await;
    }

    async fn stop_with(&mut self, signal: Signal, timeout: Duration) {
        self.signal(signal);
        let deadline = Instant::now() + timeout;
        while !self.running.is_empty() {
            match timeout_at(deadline, self.exits.recv()).await {
                Ok(Some(ended)) => {
                    self.running.remove(&ended.node);
                }
                Ok(None) | Err(_) => break,
            }
        }
    }

    /// Asks one node to stop. It then exits with code 0, and is not restarted.
    pub fn interrupt(&self, node: u64) {
        if let Some(child) = self.running.get(&node) {
            child.signal(Signal::INT);
        }
    }

    /// Kills the remaining nodes.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.running.clear();
    }

    fn signal(&self, signal: Signal) {
        self.running.values().for_each(|child| child.signal(signal));
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Rotates a log that is too long, and signals the node to reopen it. No lines are lost.
fn rotate(log: &Path, node: &Monitor) {
    let is_due = match std::fs::metadata(log) {
        Ok(file) => {
            file.len() > MAX_LOG_BYTES && std::fs::rename(log, layout::old_log(log)).is_ok()
        }
        // The node has not reopened it yet, or another program moved it.
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    if is_due {
        node.signal(Signal::HUP);
    }
}

impl Ended {
    fn of(node: u64, pid: u32, status: io::Result<ExitStatus>, log: &Path) -> Self {
        let code = status.as_ref().ok().and_then(ExitStatus::code);
        let how = match (code, status) {
            (Some(code), _) => {
                let why = layout::last_line(log).unwrap_or_default();
                format!("exit code {code}: {}", why.trim_start_matches("error: "))
            }
            (None, Ok(status)) => describe_exit(status),
            (None, Err(error)) => error.to_string(),
        };
        Self { node, pid, how, code }
    }

    /// Whether a restart would be pointless.
    fn is_final(&self) -> bool {
        self.code.is_some_and(|code| FINAL_EXIT_CODES.contains(&code))
    }
}

/// Kills this process when `parent` dies. Also checks that it is still
/// alive. Nodes of [`Processes`] get the pid through `--parent`.
/// Fails if the parent is gone.
pub fn die_with(parent: i32) -> Result<()> {
    die_with_parent(parent as u32)
        .map_err(|error| Error::new(Kind::System, format!("{error}; nothing was changed")))
}
