//! Finds the processes of a command whose watchdog has died.
//!
//! A signal to the command's process group misses programs that start a group of their own, such as
//! `timeout`. On Linux, a node can adopt them and kill them as its children.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use synod_io::sync::lock;
use synod_sandbox::descendants::KillOnDrop;
use tracing::warn;

/// Interval between checks for remaining processes.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

static ARE_ADOPTED: AtomicBool = AtomicBool::new(false);

/// The children that this crate started and waits for. They are not orphans.
static OWNED: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Keeps a child from being treated as an orphan, until it is dropped.
pub(crate) struct Owned(Option<Pid>);

impl Drop for Owned {
    fn drop(&mut self) {
        lock(&OWNED).retain(|pid| Some(*pid) != self.0);
    }
}

/// Starts a child with `spawn`, and registers its `pid`.
pub(crate) fn spawn_owned<C>(
    spawn: impl FnOnce() -> std::io::Result<C>,
    pid: impl FnOnce(&C) -> Option<u32>,
) -> std::io::Result<(C, Owned)> {
    // The lock keeps other threads from seeing the child before it is registered.
    let mut owned = lock(&OWNED);
    let child = spawn()?;
    let pid = pid(&child).and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    owned.extend(pid);
    Ok((child, Owned(pid)))
}

/// The children that this crate does not wait for.
fn unowned() -> Vec<Pid> {
    let owned = lock(&OWNED);
    children().into_iter().filter(|pid| !owned.contains(pid)).collect()
}

/// Reaps adopted processes that have exited. A check that is killed leaves its children behind.
pub(crate) fn reap() {
    if ARE_ADOPTED.load(Ordering::Relaxed) {
        for orphan in unowned() {
            waitpid(Some(orphan), WaitOptions::NOHANG).ok();
        }
    }
}

/// Makes this process adopt the processes that a dead watchdog leaves behind, so that
/// [`run`](crate::run) kills all of them, and not only the command's process group. Has an effect
/// only on Linux.
///
/// Call this only in a program that runs one node and starts no other processes meanwhile. When a
/// watchdog dies, every child that is newer than that watchdog is killed.
///
/// # Errors
/// If the system refuses.
pub fn adopt_orphans() -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    ARE_ADOPTED.store(true, Ordering::Relaxed);
    Ok(())
}

/// The children of this process. Empty on other systems than Linux.
pub(crate) fn children() -> Vec<Pid> {
    let mut children = Vec::new();
    for thread in std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        // The file is missing for a thread that has just ended.
        let listed = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(listed.split(' ').filter_map(|pid| Pid::from_raw(pid.parse().ok()?)));
    }
    children
}

/// Kills and reaps all children except the `unrelated` ones, if orphans are adopted. Stops waiting
/// for them at `give_up`. Returns false if one belongs to another user and survives. Safe to cancel.
pub(crate) async fn kill_all(unrelated: &[Pid], give_up: Instant) -> bool {
    let orphans = || unowned().into_iter().filter(|pid| !unrelated.contains(pid)).collect();
    !ARE_ADOPTED.load(Ordering::Relaxed) || kill_listed(orphans, give_up).await
}

async fn kill_listed(list: impl Fn() -> Vec<Pid>, give_up: Instant) -> bool {
    // The children of each killed process are adopted in turn, so one pass is not enough.
    loop {
        let orphans = list();
        let mut survivors = 0;
        let mut has_reaped = false;
        for &orphan in &orphans {
            let is_refused = kill_process(orphan, Signal::KILL) == Err(Errno::PERM);
            let is_reaped = matches!(waitpid(Some(orphan), WaitOptions::NOHANG), Ok(Some(_)));
            survivors += usize::from(is_refused && !is_reaped);
            has_reaped |= is_reaped;
        }
        if survivors == orphans.len() {
            return survivors == 0;
        }

        // A killed process can hang in the kernel, but never runs its program again. Waiting for it
        // would keep all other nodes from working.
        if !has_reaped && Instant::now() >= give_up {
            for orphan in orphans {
                // The children of a hung process are not adopted, so they are killed here.
                drop(KillOnDrop::below(orphan.as_raw_pid().unsigned_abs()));
                warn!("process {orphan} of the command was killed, but does not exit: going on");
            }
            return survivors == 0;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_killed_process_that_never_exits_is_given_up() {
        // No process can have this id.
        let hung = || vec![Pid::from_raw(i32::MAX).unwrap()];
        assert!(kill_listed(hung, Instant::now() + 5 * POLL_INTERVAL).await);
    }
}
