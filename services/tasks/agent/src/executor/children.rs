//! The descendants of a container's first process: starting, reaping and ending them.
//!
//! The first process adopts orphans, so neither `setsid` nor a double fork takes a process out of
//! its tree. It reaps with `wait` for any child, so nothing else in it may wait for a process.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use synod_io::sync::lock;
use synod_sandbox::descendants::{has_children, has_exited, reap_all};
use synod_sandbox::process::{Process, Stat, Table};
use synod_sandbox::system;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

/// Pause between rounds of killing.
const KILL_PAUSE: Duration = Duration::from_millis(20);
/// Rounds without a process that can be signalled, after which the others are left running.
const MAX_IDLE_ROUNDS: u32 = 10;

#[derive(Default)]
pub(crate) struct Children {
    /// The started processes that are not reaped yet, by pid.
    leaders: Mutex<BTreeMap<i32, Leader>>,
    /// Changes whenever children were reaped.
    reaped: watch::Sender<()>,
    /// Number of groups that belong to tasks.
    tasks: AtomicUsize,
    /// Whether all descendants have had TERM. Some servers exit at once on a second one.
    is_ending: AtomicBool,
    /// The signal that an app wants in place of TERM. Its container has no other task.
    pub(super) stop_signal: OnceLock<Signal>,
}

struct Leader {
    exit: watch::Sender<Option<ExitStatus>>,
    is_task: bool,
}

/// A child and its process group. Dropping this value kills the group if the child still runs.
pub(super) struct Group {
    children: Arc<Children>,
    pid: Pid,
    exit: watch::Receiver<Option<ExitStatus>>,
    /// For a task, the `NAME=value` in the environment that distinguishes its orphans from other tasks'.
    variable: Option<String>,
}

impl Children {
    /// Adopts orphans, and reaps all children in the background.
    pub(super) fn start_reaping(self: &Arc<Self>) -> io::Result<()> {
        system::adopt_orphans()?;
        let (children, mut exits) = (self.clone(), signal(SignalKind::child())?);
        synod_io::task::spawn(async move {
            while exits.recv().await.is_some() {
                children.reap();
            }
        });
        Ok(())
    }

    fn reap(&self) {
        let mut leaders = lock(&self.leaders);
        // Processes that a health check leaves behind are killed while the group id is reserved.
        let checks = leaders.iter().filter(|(_, leader)| !leader.is_task);
        for pid in checks.filter_map(|(pid, _)| Pid::from_raw(*pid)) {
            if has_exited(pid) {
                kill_process_group(pid, Signal::KILL).ok();
            }
        }
        for (pid, status) in reap_all() {
            if let Some(leader) = leaders.remove(&pid.as_raw_pid()) {
                leader.exit.send_replace(Some(status));
            }
        }
        self.reaped.send_replace(());
    }

    /// Starts `command` in a new process group. `variable` is `None` for a health check.
    pub(super) fn spawn(
        self: &Arc<Self>,
        mut command: Command,
        variable: Option<String>,
    ) -> io::Result<Group> {
        let mut leaders = lock(&self.leaders);
        let pid = Pid::from_child(&command.process_group(0).spawn()?);
        let (sender, exit) = watch::channel(None);
        leaders.insert(pid.as_raw_pid(), Leader { exit: sender, is_task: variable.is_some() });
        self.tasks.fetch_add(variable.is_some().into(), Relaxed);
        Ok(Group { children: self.clone(), pid, exit, variable })
    }

    /// Sends TERM to all descendants, and KILL after `grace`. Waits until they are gone.
    pub(super) async fn end_all(&self, grace: Duration) {
        self.terminate(None);
        self.is_ending.store(true, Relaxed);
        if timeout(grace, self.ended(None)).await.is_err() {
            self.kill(None).await;
        }
    }

    /// Sends TERM to the processes of a task, or to all descendants.
    pub(super) fn terminate(&self, task: Option<&Group>) {
        if self.is_ending.load(Relaxed) || !has_children() {
            return;
        }
        let signal = self.stop_signal.get().copied().unwrap_or(Signal::TERM);
        // A signal to the group also reaches a process that is being forked.
        let group = task.filter(|task| task.signal(signal)).map(|task| task.pid.as_raw_pid());
        for stat in self.members(task).iter().filter(|stat| Some(stat.group) != group) {
            stat.signal(signal);
        }
    }

    /// Waits until the processes of a task, or all descendants, have exited. Safe to cancel.
    pub(super) async fn ended(&self, task: Option<&Group>) {
        // The last process to exit is a child, because orphans are adopted.
        let mut reaped = self.reaped.subscribe();
        let is_gone = |task: &Group| {
            self.has_several_tasks() && task.has_exited() && self.members(Some(task)).is_empty()
        };
        while has_children() && !task.is_some_and(is_gone) {
            reaped.changed().await.ok();
        }
    }

    /// Kills the processes of a task, or all descendants. Waits until they are gone, except for
    /// those that may not be signalled.
    pub(super) async fn kill(&self, task: Option<&Group>) {
        let mut idle_rounds = 0;
        while idle_rounds < MAX_IDLE_ROUNDS {
            if let Some(task) = task {
                task.signal(Signal::KILL);
            }
            let killed = self.members(task).iter().filter(|stat| stat.signal(Signal::KILL)).count();
            idle_rounds = if killed == 0 { idle_rounds + 1 } else { 0 };
            if timeout(KILL_PAUSE, self.ended(task)).await.is_ok() {
                return;
            }
        }
    }

    fn has_several_tasks(&self) -> bool {
        self.tasks.load(Relaxed) > 1
    }

    /// The processes of a task, or all descendants. Orphans that no task can be found for belong to
    /// the last task that ends.
    fn members(&self, task: Option<&Group>) -> Vec<Stat> {
        let own = std::process::id() as i32;
        let table = Table::read_below(own);
        let mut members = table.descendants(own);
        let Some(task) = task.filter(|_| self.has_several_tasks()) else { return members };
        members.retain(|stat| {
            stat.group == task.pid.as_raw_pid()
                || task.variable.as_ref().is_some_and(|entry| stat.has_variable(entry.as_bytes()))
        });
        table.with_descendants(members)
    }
}

impl Group {
    /// Waits for the exit of the child. Safe to cancel and to repeat.
    pub(super) async fn wait(&self) -> ExitStatus {
        let mut exit = self.exit.clone();
        let status = exit.wait_for(Option::is_some).await.ok().and_then(|status| *status);
        status.expect("the sender is dropped after the exit")
    }

    /// The child, unless it is a health check or has exited.
    pub(super) fn task_process(&self) -> Option<Process> {
        self.variable.as_ref().and_then(|_| Process::of(self.pid.as_raw_pid()))
    }

    fn has_exited(&self) -> bool {
        self.exit.borrow().is_some()
    }

    /// Signals the group, unless the child is reaped and its id may be reused. Returns whether the
    /// signal was sent.
    fn signal(&self, signal: Signal) -> bool {
        let _no_reaping = lock(&self.children.leaders);
        !self.has_exited() && kill_process_group(self.pid, signal).is_ok()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        self.children.tasks.fetch_sub(self.variable.is_some().into(), Relaxed);
    }
}
