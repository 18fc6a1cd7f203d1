//! The pool of worker processes. Dead workers are reaped and replaced.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use synod_engine::NodeId;
use synod_jobs::{Failure, Message, View};

use crate::host::{Host, hear, say};
use crate::plan::Plan;
use crate::work::timeout;
use crate::worker::{FOLDER, NUMBER};
use crate::{JobError, Kind};

/// Write timeout for an order. A worker that exceeds it is killed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The age after which a worker that the coordinator does not list is killed.
const MAX_SILENCE: Duration = Duration::from_secs(11);
/// Number of consecutive workers that may exit before their first message. The job then fails.
const MAX_FAILED_STARTS: u32 = 3;

pub(super) enum WorkerEvent {
    Message(NodeId, Message),
    Exited(NodeId),
}

struct Process {
    child: Child,
    socket: Arc<UnixStream>,
    since: Instant,
    has_reported: bool,
}

pub(super) struct WorkerPool<'a> {
    plan: &'a Plan,
    events: Sender<WorkerEvent>,
    processes: BTreeMap<NodeId, Process>,
    started: u64,
    failed_starts: u32,
}

impl<'a> WorkerPool<'a> {
    pub(super) fn new(plan: &'a Plan, events: Sender<WorkerEvent>) -> Self {
        Self { plan, events, processes: BTreeMap::new(), started: 0, failed_starts: 0 }
    }

    /// Starts workers until the pool has its target size.
    pub(super) fn fill(&mut self, host: &Host) -> Result<(), JobError> {
        let missing = host.node.tasks().map_or(0, |tasks| {
            let phases = [synod_jobs::Phase::Map, synod_jobs::Phase::Reduce];
            phases.map(|phase| tasks.len(phase) - tasks.done(phase)).into_iter().max().unwrap_or(0)
        });
        // Allow one more worker than there are tasks left, for a backup attempt.
        let wanted = (self.plan.workers as usize).min(missing + 1);
        while self.processes.len() < wanted {
            if self.failed_starts >= MAX_FAILED_STARTS {
                let log = std::fs::read_to_string(self.log()).unwrap_or_default();
                let what = format!("workers end before they begin; the last one said: {log}");
                return Err(JobError::new(Kind::System, what.trim_end()));
            }
            self.start()?;
        }
        Ok(())
    }

    fn log(&self) -> std::path::PathBuf {
        self.plan.folder.join("workers.log")
    }

    fn start(&mut self) -> Result<(), JobError> {
        self.started += 1;
        let node = NodeId(self.started);
        let [program, arguments @ ..] = &self.plan.worker[..] else {
            return Err(JobError::new(Kind::System, "no program is named that works"));
        };
        let starting = || format!("start the worker {program}");
        let (ours, theirs) = UnixStream::pair().map_err(JobError::system(starting()))?;
        ours.set_write_timeout(Some(WRITE_TIMEOUT)).map_err(JobError::system(starting()))?;
        let log = File::create(self.log()).map_err(JobError::system(starting()))?;
        let mut command = Command::new(program);
        command.args(arguments).env(FOLDER, &self.plan.folder).env(NUMBER, node.0.to_string());
        command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).stderr(log);
        // The worker's programs share its process group, and are killed with it.
        command.process_group(0).current_dir(&self.plan.cwd);
        let child = command.spawn().map_err(JobError::system(starting()))?;
        let socket = Arc::new(ours);
        let (reader, events) = (socket.clone(), self.events.clone());
        thread::spawn(move || {
            hear(&reader, |message| drop(events.send(WorkerEvent::Message(node, message))));
            events.send(WorkerEvent::Exited(node)).ok();
        });
        let process = Process { child, socket, since: Instant::now(), has_reported: false };
        self.processes.insert(node, process);
        Ok(())
    }

    /// Records that a worker has sent a message.
    pub(super) fn began(&mut self, node: NodeId) {
        if let Some(process) = self.processes.get_mut(&node) {
            process.has_reported = true;
            self.failed_starts = 0;
        }
    }

    pub(super) fn send(&mut self, node: NodeId, message: &Message) {
        if let Some(process) = self.processes.get(&node)
            && say(&process.socket, message).is_err()
        {
            // The worker's reader thread then reports its exit.
            process.end();
        }
    }

    /// Reaps a worker. Returns a task failure, unless the worker exited cleanly or was killed from
    /// outside.
    pub(super) fn reap(&mut self, node: NodeId, host: &Host) -> Option<Failure> {
        let mut process = self.processes.remove(&node)?;
        process.end();
        let status = process.child.wait().ok()?;
        if !process.has_reported {
            self.failed_starts += 1;
            return None;
        }
        let how = match (status.code(), status.signal()) {
            (Some(0), _) => return None,
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) if is_external(signal) => return None,
            (None, signal) => format!("signal {}", signal.unwrap_or(0)),
        };
        let View::Job { workers, .. } = host.view() else { return None };
        let (_, running) = workers.into_iter().find(|(other, _)| *other == node)?;
        let log = std::fs::read(self.plan.log_of(running?.attempt)).unwrap_or_default();
        let last = String::from_utf8_lossy(&log[log.len().saturating_sub(2_000)..]).into_owned();
        let output = if last.is_empty() { String::new() } else { format!("; it printed:\n{last}") };
        Some(Failure::Task(match self.plan.spec.timeout_ms {
            Some(timeout_ms) if status.code() == Some(timeout::EXIT_CODE) => format!(
                "the program read nothing, printed nothing and reported nothing for {timeout_ms} ms \
                 (mapreduce.task.timeout){output}"
            ),
            _ => format!("the task ended its worker, with {how}{output}"),
        }))
    }

    /// Kills the workers that the coordinator has given up, to free their memory and CPU.
    pub(super) fn kill_silent(&mut self, host: &Host) {
        let View::Job { workers, .. } = host.view() else { return };
        let is_known = |node: NodeId| workers.iter().any(|(known, _)| *known == node);
        for (node, process) in &self.processes {
            if process.since.elapsed() > MAX_SILENCE && !is_known(*node) {
                process.end();
            }
        }
    }

    pub(super) fn pid(&self, node: NodeId) -> u32 {
        self.processes.get(&node).map_or(0, |process| process.child.id())
    }

    /// Kills and reaps all workers at the end of the job.
    pub(super) fn kill_all(&mut self) {
        for process in self.processes.values_mut() {
            process.end();
            process.child.wait().ok();
        }
        self.processes.clear();
    }
}

impl Process {
    /// Kills the worker's process group. The child is not reaped yet, so its pid cannot have been
    /// reused.
    fn end(&self) {
        if let Some(group) = Pid::from_raw(self.child.id() as i32) {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

/// Whether this signal is normally sent by another process, rather than caused by a fault.
fn is_external(signal: i32) -> bool {
    [Signal::KILL, Signal::TERM, Signal::INT, Signal::HUP]
        .iter()
        .any(|known| known.as_raw() == signal)
}
