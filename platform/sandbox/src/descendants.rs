//! All processes that this process has started, directly or not.
//!
//! The caller adopts orphans, with [`adopt_orphans`](crate::system::adopt_orphans) or as the first
//! process of a PID namespace. Neither `setsid` nor a double fork then takes a process out of its tree.

use std::thread::sleep;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, wait, waitid, waitpid,
};

use crate::process::{Table, walk};
use crate::{memory, system};

/// Pause between rounds of killing.
const KILL_PAUSE: Duration = Duration::from_millis(2);
/// Rounds without a process that can be signalled, after which the others are left running.
const MAX_IDLE_ROUNDS: u32 = 100;
/// Delay before an excess is confirmed. Pages count twice while a `vfork` child shares them.
const CONFIRM_PAUSE: Duration = Duration::from_millis(20);

/// Kills all descendants, and waits until they are gone. Their exit status is lost.
pub fn end() {
    let own = getpid().as_raw_pid();
    let mut idle_rounds = 0;
    while has_children() && idle_rounds < MAX_IDLE_ROUNDS {
        let found = Table::read_below(own).descendants(own);
        let killed = found.iter().filter(|stat| stat.signal(Signal::KILL)).count();
        idle_rounds = if killed == 0 { idle_rounds + 1 } else { 0 };

        sleep(KILL_PAUSE);
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
    }
}

/// Kills the descendants of a child process when it is dropped, also those in other process groups.
/// It misses those whose parent has exited.
#[derive(Debug)]
pub struct KillOnDrop(Option<i32>);

impl KillOnDrop {
    /// Guards the child `pid`. Drop the guard before the child, whose death hides its descendants.
    #[must_use]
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

fn has_children() -> bool {
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::All, peek).is_ok()
}

/// Reaps the children that have exited, except `awaited`, whose status the caller needs.
pub fn reap_orphans(awaited: u32) {
    let tree = walk(getpid().as_raw_pid()).unwrap_or_default();
    let exited = tree.into_iter().filter(|(pid, stat)| stat.is_none() && *pid as u32 != awaited);
    for pid in exited.filter_map(|(pid, _)| Pid::from_raw(pid)) {
        // The call fails for a process that has another parent.
        waitpid(Some(pid), WaitOptions::NOHANG).ok();
    }
}

/// The memory that this process and its descendants use, if it exceeds `max_bytes`.
#[must_use]
pub fn excess_memory_bytes(max_bytes: u64) -> Option<u64> {
    let own = getpid().as_raw_pid();
    let sample = || {
        let mut processes = Table::read_below(own).descendants(own);
        processes.extend(crate::process::Stat::read(own));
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
