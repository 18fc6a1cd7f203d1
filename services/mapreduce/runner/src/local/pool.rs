//! The pool of worker processes. Dead workers are reaped and replaced.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use synod_engine::{Engine, NodeId, SmallMap};
use synod_io::process::{BlockingGroup, Signal, describe_exit};
use synod_mapreduce_client::step::TIMEOUT_EXIT_CODE;
use synod_mapreduce_core::{Failure, Message, Node, View};

use crate::plan::Plan;
use crate::worker::{FOLDER, NUMBER};
use crate::{JobError, Kind, link};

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
    group: BlockingGroup,
    socket: Arc<UnixStream>,
    since: Instant,
    has_reported: bool,
}

pub(super) struct WorkerPool<'a> {
    plan: &'a Plan,
    events: Sender<WorkerEvent>,
    processes: SmallMap<NodeId, Process>,
    started: u64,
    failed_starts: u32,
}

impl<'a> WorkerPool<'a> {
    pub(super) fn new(plan: &'a Plan, events: Sender<WorkerEvent>) -> Self {
        Self { plan, events, processes: SmallMap::new(), started: 0, failed_starts: 0 }
    }

    /// Starts workers until the pool has its target size.
    pub(super) fn fill(&mut self, coordinator: &Node) -> Result<(), JobError> {
        let missing = coordinator.tasks().map_or(0, |tasks| {
            let phases = [synod_mapreduce_core::Phase::Map, synod_mapreduce_core::Phase::Reduce];
            phases.map(|phase| tasks.len(phase) - tasks.done(phase)).into_iter().max().unwrap_or(0)
        });
        // Allow one more worker than there are tasks left, for a backup attempt.
        let wanted = (self.plan.workers as usize).min(missing + 1);
        while self.processes.len() < wanted {
            if self.failed_starts >= MAX_FAILED_STARTS {
                let log = std::fs::read_to_string(self.log()).unwrap_or_default();
                let what = format!(
                    "the workers exit right after their start; the last one printed: {log}"
                );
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
            return Err(JobError::new(Kind::System, "the worker command is empty"));
        };
        let starting = || format!("start the worker {program}");
        let (ours, theirs) = UnixStream::pair().map_err(JobError::system(starting()))?;
        ours.set_write_timeout(Some(WRITE_TIMEOUT)).map_err(JobError::system(starting()))?;
        let log = File::create(self.log()).map_err(JobError::system(starting()))?;
        let mut command = Command::new(program);
        command.args(arguments).env(FOLDER, &self.plan.folder).env(NUMBER, node.0.to_string());
        command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).stderr(log);
        // The worker's programs share its process group, and are killed with it.
        command.current_dir(&self.plan.cwd);
        let group = BlockingGroup::spawn(&mut command).map_err(JobError::system(starting()))?;
        let socket = Arc::new(ours);
        let (reader, events) = (socket.clone(), self.events.clone());
        thread::spawn(move || {
            for message in link::messages(&reader) {
                events.send(WorkerEvent::Message(node, message)).ok();
            }
            events.send(WorkerEvent::Exited(node)).ok();
        });
        let process = Process { group, socket, since: Instant::now(), has_reported: false };
        self.processes.insert(node, process);
        Ok(())
    }

    /// Records that a worker has sent a message.
    pub(super) fn on_message(&mut self, node: NodeId) {
        if let Some(process) = self.processes.get_mut(&node) {
            process.has_reported = true;
            self.failed_starts = 0;
        }
    }

    pub(super) fn send(&mut self, node: NodeId, message: &Message) {
        if let Some(process) = self.processes.get(&node)
            && link::send(&process.socket, message).is_err()
        {
            // The worker's reader thread then reports its exit.
            process.group.signal(Signal::KILL);
        }
    }

    /// Reaps a worker. Returns a task failure, unless the worker exited cleanly or was killed from
    /// outside.
    pub(super) fn reap(&mut self, node: NodeId, coordinator: &Node) -> Option<Failure> {
        let mut process = self.processes.remove(&node)?;
        let status = process.group.kill().ok()?;
        if !process.has_reported {
            self.failed_starts += 1;
            return None;
        }
        if status.success() || status.signal().is_some_and(is_external) {
            return None;
        }
        let View::Job { workers, .. } = coordinator.view() else { return None };
        let (_, running) = workers.into_iter().find(|(other, _)| *other == node)?;
        let log = std::fs::read(self.plan.log_of(running?.attempt)).unwrap_or_default();
        let last = String::from_utf8_lossy(&log[log.len().saturating_sub(2_000)..]).into_owned();
        let output = if last.is_empty() { String::new() } else { format!("; it printed:\n{last}") };
        Some(Failure::Task(match self.plan.spec.timeout_ms {
            Some(timeout_ms) if status.code() == Some(TIMEOUT_EXIT_CODE) => format!(
                "the task read nothing, printed nothing and reported nothing for {timeout_ms} ms \
                 (--task-timeout, mapreduce.task.timeout){output}"
            ),
            _ => format!("the task ended its worker ({}){output}", describe_exit(status)),
        }))
    }

    /// Kills the workers that the coordinator has given up, to free their memory and CPU.
    pub(super) fn kill_silent(&mut self, coordinator: &Node) {
        let View::Job { workers, .. } = coordinator.view() else { return };
        let is_known = |node: NodeId| workers.iter().any(|(known, _)| *known == node);
        for (node, process) in &self.processes {
            if process.since.elapsed() > MAX_SILENCE && !is_known(*node) {
                process.group.signal(Signal::KILL);
            }
        }
    }

    pub(super) fn pid(&self, node: NodeId) -> u32 {
        self.processes.get(&node).map_or(0, |process| process.group.pid())
    }

    /// Kills and reaps all workers at the end of the job.
    pub(super) fn kill_all(&mut self) {
        // All get the signal before the first is reaped, so that they free their memory in parallel.
        self.processes.values().for_each(|process| process.group.signal(Signal::KILL));
        self.processes.clear();
    }
}

/// Whether this signal is normally sent by another process, rather than caused by a fault.
fn is_external(signal: i32) -> bool {
    [Signal::KILL, Signal::TERM, Signal::INT, Signal::HUP]
        .iter()
        .any(|known| known.as_raw() == signal)
}
