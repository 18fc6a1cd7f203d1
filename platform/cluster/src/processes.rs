//! The processes of a local cluster: started, watched, stopped. They die with this one.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Error, Kind, Result};
use crate::layout;

/// Time that nodes get to stop before they are killed. Killing loses no data.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time between SIGINT and SIGTERM.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a node is restarted.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// Size at which a log is rotated, replacing the previous rotated file.
const MAX_LOG_BYTES: u64 = 64 << 20;
/// Interval between checks of the log file's size.
const LOOK_AT_LOG: Duration = Duration::from_secs(1);

/// Exit codes after which a node is not restarted: a requested stop, or unusable configuration,
/// data or addresses.
const FINAL: [i32; 4] = [0, 2, 6, 7];

/// The program whose command `node` runs a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Program {
    /// The path of the executable.
    pub path: PathBuf,
    /// Arguments before `node`.
    pub arguments: Vec<OsString>,
}

impl Program {
    /// The program of this process.
    ///
    /// # Errors
    /// If its path cannot be determined.
    pub fn this() -> io::Result<Self> {
        std::env::current_exe().map(Self::from)
    }

    /// Adds arguments before `node`.
    #[must_use]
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

/// The nodes that run. They are killed when this value goes, and where the system can do that (Linux) also when this
/// process is killed.
#[derive(Debug)]
pub struct Processes {
    dir: PathBuf,
    program: Program,
    restart: bool,
    pids: BTreeMap<u64, u32>,
    started: usize,
    ends: mpsc::Receiver<Ended>,
    ending: mpsc::Sender<Ended>,
}

/// A node that ended.
#[derive(Clone, Debug)]
pub struct Ended {
    /// The node's id.
    pub node: u64,
    /// Its process.
    pub pid: u32,
    /// A description of the exit, with the log's last message unless the node was killed.
    pub how: String,
    /// Its exit code; `None` if it was killed.
    pub code: Option<i32>,
}

impl Processes {
    /// Creates an empty set for the cluster in `dir`. With `restart`, killed nodes are restarted.
    #[must_use]
    pub fn new(dir: &Path, program: Program, restart: bool) -> Self {
        let (ending, ends) = mpsc::channel(16);
        let (dir, pids) = (dir.to_owned(), BTreeMap::new());
        Self { dir, program, restart, pids, started: 0, ends, ending }
    }

    /// Starts a node, within a runtime. Its log goes on at the end of its file.
    ///
    /// # Errors
    /// If its log cannot be written, or the system starts no process.
    pub fn start(&mut self, node: u64) -> Result<()> {
        self.spawn(node)?;
        self.started += 1;
        Ok(())
    }

    fn spawn(&mut self, node: u64) -> Result<()> {
        let log = layout::log_file(&self.dir, node);
        let cannot = |what: &str, error: io::Error| {
            Error::new(Kind::Data, format!("cannot {what}: {error}; node {node} was not started"))
        };
        let log = layout::open_log(&log);
        let log = log.map_err(|error| cannot("write its log", error))?;
        let mut child = Command::new(&self.program.path)
            .args(&self.program.arguments)
            .args(["node", "--config"])
            .arg(layout::node_file(&self.dir, node))
            .args(["--parent", &std::process::id().to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            // Ctrl-C is for this process; it passes on what it means.
            .process_group(0)
            .spawn()
            .map_err(|error| cannot("start a process", error))?;
        let pid = child.id().expect("it has not been waited for");
        self.pids.insert(node, pid);
        let (ending, log) = (self.ending.clone(), layout::log_file(&self.dir, node));
        let restart = self.restart;
        tokio::spawn(async move {
            let status = loop {
                tokio::select! {
                    status = child.wait() => break status,
                    () = sleep(LOOK_AT_LOG) => rotate(&log, pid, MAX_LOG_BYTES),
                }
            };
            let ended = Ended::of(node, pid, status, &log);
            if restart && !ended.is_final() {
                sleep(RESTART_PAUSE).await;
            }
            // The receiver is gone once the cluster is being stopped.
            ending.send(ended).await.ok();
        });
        Ok(())
    }

    /// The process of a node that runs.
    #[must_use]
    pub fn pid(&self, node: u64) -> Option<u32> {
        self.pids.get(&node).copied()
    }

    /// The processes of all nodes that run.
    #[must_use]
    pub fn pids(&self) -> BTreeMap<u64, u32> {
        self.pids.clone()
    }

    /// The number of running nodes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.pids.len()
    }

    /// The number of nodes started, not counting restarts.
    #[must_use]
    pub fn started(&self) -> usize {
        self.started
    }

    /// Whether none runs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pids.is_empty()
    }

    /// Waits for a node to end; starts it again if that was asked for and it was killed. Safe to
    /// cancel.
    pub async fn ended(&mut self) -> Ended {
        let mut ended = self.ends.recv().await.expect("this value holds a sender");
        self.pids.remove(&ended.node);
        if self.restart
            && !ended.is_final()
            && let Err(error) = self.spawn(ended.node)
        {
            ended.how = format!("{}; {error}", ended.how);
        }
        ended
    }

    /// Asks all to stop, and waits until they have, within bounds.
    ///
    /// They get SIGINT, after which a node leaves no process behind. SIGTERM follows, because a node that inherits an
    /// ignored SIGINT misses it while it starts.
    pub async fn stop(&mut self) {
        self.stop_with(Signal::INT, INTERRUPT_TIMEOUT).await;
        self.stop_with(Signal::TERM, PATIENCE - INTERRUPT_TIMEOUT).await;
    }

    async fn stop_with(&mut self, signal: Signal, timeout: Duration) {
        self.signal(signal);
        let deadline = Instant::now() + timeout;
        while !self.pids.is_empty() {
            match timeout_at(deadline, self.ends.recv()).await {
                Ok(Some(ended)) => {
                    self.pids.remove(&ended.node);
                }
                Ok(None) | Err(_) => break,
            }
        }
    }

    /// Kills all that still run.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.pids.clear();
    }

    fn signal(&self, signal: Signal) {
        self.pids.values().for_each(|pid| send(*pid, signal));
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.kill();
    }
}

fn send(pid: u32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid as i32) {
        // The process may have exited meanwhile.
        kill_process(pid, signal).ok();
    }
}

/// Rotates a log longer than `max_bytes` and signals the node to reopen it. No lines are lost
/// meanwhile.
fn rotate(log: &Path, pid: u32, max_bytes: u64) {
    let is_due = match std::fs::metadata(log) {
        Ok(file) => file.len() > max_bytes && std::fs::rename(log, layout::old_log(log)).is_ok(),
        // The node has not reopened it yet, or another program moved it.
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    if is_due {
        send(pid, Signal::HUP);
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
            (None, Ok(status)) => match status.signal() {
                Some(signal) => format!("killed by signal {signal}"),
                None => status.to_string(),
            },
            (None, Err(error)) => error.to_string(),
        };
        Self { node, pid, how, code }
    }

    /// Whether there is no use in starting it again.
    fn is_final(&self) -> bool {
        self.code.is_some_and(|code| FINAL.contains(&code))
    }
}

/// On Linux, makes the system kill this process when `parent` dies. Also checks that it is still
/// alive. Nodes of [`Processes`] get the pid through `--parent`.
///
/// # Errors
/// If the parent is gone.
pub fn die_with(parent: i32) -> Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::set_parent_process_death_signal;
        let cannot = |error| Error::new(Kind::System, format!("cannot follow the parent: {error}"));
        set_parent_process_death_signal(Some(Signal::KILL)).map_err(cannot)?;
    }
    match rustix::process::getppid() {
        Some(pid) if pid.as_raw_nonzero().get() == parent => Ok(()),
        _ => Err(Error::new(Kind::System, "the parent is gone; nothing was changed")),
    }
}
