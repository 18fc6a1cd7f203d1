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
const SAY_WITHIN: Duration = Duration::from_secs(5);
/// The age after which a worker that the coordinator does not list is killed.
const SILENCE: Duration = Duration::from_secs(11);
/// Number of consecutive workers that may exit before their first message. The job then fails.
const MAX_STILLBORN: u32 = 3;

pub(super) enum Heard {
    Said(NodeId, Message),
    Gone(NodeId),
}

struct Hand {
    child: Child,
    socket: Arc<UnixStream>,
    since: Instant,
    has_begun: bool,
}

pub(super) struct Crew<'a> {
    plan: &'a Plan,
    tell: Sender<Heard>,
    hands: BTreeMap<NodeId, Hand>,
    started: u64,
    stillborn: u32,
}

impl<'a> Crew<'a> {
    pub(super) fn new(plan: &'a Plan, tell: Sender<Heard>) -> Self {
        Self { plan, tell, hands: BTreeMap::new(), started: 0, stillborn: 0 }
    }

    /// Starts workers until the pool has its target size.
    pub(super) fn fill(&mut self, host: &Host) -> Result<(), JobError> {
        let missing = host.node.tasks().map_or(0, |tasks| {
            let phases = [synod_jobs::Phase::Map, synod_jobs::Phase::Reduce];
            phases.map(|phase| tasks.len(phase) - tasks.done(phase)).into_iter().max().unwrap_or(0)
        });
        // Allow one more worker than there are tasks left, for a backup attempt.
        let wanted = (self.plan.workers as usize).min(missing + 1);
        while self.hands.len() < wanted {
            if self.stillborn >= MAX_STILLBORN {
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
        ours.set_write_timeout(Some(SAY_WITHIN)).map_err(JobError::system(starting()))?;
        let log = File::create(self.log()).map_err(JobError::system(starting()))?;
        let mut command = Command::new(program);
        command.args(arguments).env(FOLDER, &self.plan.folder).env(NUMBER, node.0.to_string());
        command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).stderr(log);
        // The worker's programs share its process group, and are killed with it.
        command.process_group(0).current_dir(&self.plan.cwd);
        let child = command.spawn().map_err(JobError::system(starting()))?;
        let socket = Arc::new(ours);
        let (ear, tell) = (socket.clone(), self.tell.clone());
        thread::spawn(move || {
            hear(&ear, |message| drop(tell.send(Heard::Said(node, message))));
            tell.send(Heard::Gone(node)).ok();
        });
        let hand = Hand { child, socket, since: Instant::now(), has_begun: false };
        self.hands.insert(node, hand);
        Ok(())
    }

    /// Records that a worker has sent a message.
    pub(super) fn began(&mut self, node: NodeId) {
        if let Some(hand) = self.hands.get_mut(&node) {
            hand.has_begun = true;
            self.stillborn = 0;
        }
    }

    pub(super) fn say(&mut self, node: NodeId, message: &Message) {
        if let Some(hand) = self.hands.get(&node)
            && say(&hand.socket, message).is_err()
        {
            // The worker's reader thread then reports its exit.
            hand.end();
        }
    }

    /// Reaps a worker. Returns a task failure, unless the worker exited cleanly or was killed from
    /// outside.
    pub(super) fn bury(&mut self, node: NodeId, host: &Host) -> Option<Failure> {
        let mut hand = self.hands.remove(&node)?;
        hand.end();
        let status = hand.child.wait().ok()?;
        if !hand.has_begun {
            self.stillborn += 1;
            return None;
        }
        let how = match (status.code(), status.signal()) {
            (Some(0), _) => return None,
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) if is_outside(signal) => return None,
            (None, signal) => format!("signal {}", signal.unwrap_or(0)),
        };
        let View::Job { workers, .. } = host.view() else { return None };
        let (_, at) = workers.into_iter().find(|(other, _)| *other == node)?;
        let log = std::fs::read(self.plan.log_of(at?.attempt)).unwrap_or_default();
        let last = String::from_utf8_lossy(&log[log.len().saturating_sub(2_000)..]).into_owned();
        let said = if last.is_empty() { String::new() } else { format!("; it printed:\n{last}") };
        Some(Failure::Task(match self.plan.spec.timeout_ms {
            Some(timeout_ms) if status.code() == Some(timeout::EXIT_CODE) => format!(
                "the program read nothing, printed nothing and reported nothing for {timeout_ms} ms \
                 (mapreduce.task.timeout){said}"
            ),
            _ => format!("the task ended its worker, with {how}{said}"),
        }))
    }

    /// Kills the workers that the coordinator has given up, to free their memory and CPU.
    pub(super) fn end_the_silent(&mut self, host: &Host) {
        let View::Job { workers, .. } = host.view() else { return };
        let is_known = |node: NodeId| workers.iter().any(|(known, _)| *known == node);
        for (node, hand) in &self.hands {
            if hand.since.elapsed() > SILENCE && !is_known(*node) {
                hand.end();
            }
        }
    }

    pub(super) fn pid(&self, node: NodeId) -> u32 {
        self.hands.get(&node).map_or(0, |hand| hand.child.id())
    }

    /// Kills and reaps all workers at the end of the job.
    pub(super) fn dismiss(&mut self) {
        for hand in self.hands.values_mut() {
            hand.end();
            hand.child.wait().ok();
        }
        self.hands.clear();
    }
}

impl Hand {
    /// Kills the worker's process group. The child is not reaped yet, so its pid cannot have been
    /// reused.
    fn end(&self) {
        if let Some(group) = Pid::from_raw(self.child.id() as i32) {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

/// Whether this signal is normally sent by another process, rather than caused by a fault.
fn is_outside(signal: i32) -> bool {
    [Signal::KILL, Signal::TERM, Signal::INT, Signal::HUP].iter().any(|it| it.as_raw() == signal)
}
