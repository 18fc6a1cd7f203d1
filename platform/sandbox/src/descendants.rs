//! All processes that this process has started, directly or not.
//!
//! The caller adopts orphans, with [`adopt_orphans`](crate::system::adopt_orphans) or as the first
//! process of a PID namespace. Neither `setsid` nor a double fork then takes a process out of its tree.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::thread::sleep;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitOptions};
use rustix::process::{getpid, test_kill_process, wait, waitid, waitpid};

use crate::process::{Stat, Table, listed_children};
use crate::{memory, system};

/// Pause between rounds of killing.
pub const KILL_PAUSE: Duration = Duration::from_millis(2);
/// Rounds without a process that can be signalled, after which the others are left running.
const MAX_IDLE_ROUNDS: u32 = 100;
/// Delay before an excess is confirmed. Pages count twice while a `vfork` child shares them.
const CONFIRM_PAUSE: Duration = Duration::from_millis(20);
/// Options of `waitid` that check for an exit without reaping.
const PEEK: WaitIdOptions =
    WaitIdOptions::EXITED.union(WaitIdOptions::NOHANG).union(WaitIdOptions::NOWAIT);

/// The children of this process, also those that have exited and are not reaped.
pub fn children() -> Vec<Pid> {
    listed_children(getpid().as_raw_pid()).filter_map(Pid::from_raw).collect()
}

/// Whether this process has a child that is not reaped.
pub fn has_children() -> bool {
    waitid(WaitId::All, PEEK).is_ok()
}

/// Whether a child has exited. It is not reaped, so its id stays reserved.
pub fn has_exited(child: Pid) -> bool {
    matches!(waitid(WaitId::Pid(child), PEEK), Ok(Some(_)))
}

/// Reaps the children that have exited, and yields the status of each.
pub fn reap_all() -> impl Iterator<Item = (Pid, ExitStatus)> {
    let exited = std::iter::from_fn(|| wait(WaitOptions::NOHANG).ok()?);
    exited.map(|(pid, status)| (pid, ExitStatus::from_raw(status.as_raw())))
}

/// Reaps the children that have exited, except the `awaited` ones, whose status the caller needs.
pub fn reap_except(awaited: &[Pid]) {
    for child in children().into_iter().filter(|child| !awaited.contains(child)) {
        reap(child);
    }
}

/// Returns whether `child` had exited.
fn reap(child: Pid) -> bool {
    matches!(waitpid(Some(child), WaitOptions::NOHANG), Ok(Some(_)))
}

/// The result of one round of killing.
#[derive(Debug, Default)]
pub struct Round {
    /// Whether a process was sent the signal.
    pub has_killed: bool,
    /// Whether a child was reaped. Its own children are adopted, and need another round.
    pub has_reaped: bool,
    /// The children that have not exited yet. One that hangs in the kernel may never do so.
    pub dying: Vec<Pid>,
    /// Whether a child of another user has refused the signal.
    pub is_refused: bool,
}

/// Sends KILL to all children but the `spared` ones, and to their descendants. Reaps those that have
/// exited, whose status is lost.
pub fn kill_except(spared: &[Pid]) -> Round {
    let own = getpid().as_raw_pid();
    let table = Table::read_below(own);
    let is_spared = |stat: &Stat| spared.iter().any(|pid| pid.as_raw_pid() == stat.pid);
    let mut roots = table.children(own);
    roots.retain(|root| !is_spared(root));
    let mut round = Round::default();
    for stat in table.with_descendants(roots) {
        round.has_killed |= stat.signal(Signal::KILL);
    }

    for child in children().into_iter().filter(|child| !spared.contains(child)) {
        // This comes first, because the id of a reaped child may be reused.
        let is_refused = test_kill_process(child) == Err(Errno::PERM);
        if reap(child) {
            round.has_reaped = true;
        } else if is_refused {
            round.is_refused = true;
        } else {
            round.dying.push(child);
        }
    }
    round
}

/// Kills all descendants, and waits until they are gone. Their exit status is lost.
pub fn end() {
    let mut idle_rounds = 0;
    while has_children() && idle_rounds < MAX_IDLE_ROUNDS {
        idle_rounds = if kill_except(&[]).has_killed { 0 } else { idle_rounds + 1 };
        sleep(KILL_PAUSE);
        reap_all().for_each(drop);
    }
}

/// Kills the descendants of a child process when it is dropped, also those in other process groups.
/// It misses those whose parent has exited.
#[derive(Debug)]
pub struct KillOnDrop(Option<i32>);

impl KillOnDrop {
    /// Guards the child `pid`. Drop the guard before the child, whose death hides its descendants.
    pub fn below(pid: u32) -> Self {
        Self(pid.try_into().ok())
    }

    /// Call this once the child is reaped, because its id may then be reused.
    pub fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        for stat in self.0.iter().flat_map(|pid| Table::read_below(*pid).descendants(*pid)) {
            stat.signal(Signal::KILL);
        }
    }
}

/// The memory that this process and its descendants use, if it exceeds `max_bytes`.
pub fn excess_memory_bytes(max_bytes: u64) -> Option<u64> {
    let own = getpid().as_raw_pid();
    let sample = || {
        let mut processes = Table::read_below(own).descendants(own);
        processes.extend(Stat::read(own));
        // The resident sizes are cheap to read, and their sum is an upper bound.
        let resident_pages: u64 = processes.iter().map(|stat| stat.resident_pages).sum();
        (resident_pages * system::page_bytes() > max_bytes)
            .then(|| processes.iter().map(memory::used_bytes).sum())
            .filter(|used_bytes| *used_bytes > max_bytes)
    };
    sample()?;
    sleep(CONFIRM_PAUSE);
    sample()
}
