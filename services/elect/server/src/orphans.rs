//! Finds the processes of a command whose watchdog has died.
//!
//! A signal to the command's process group misses programs that start a group of their own, such as
//! `timeout`. On Linux, a node can adopt them and kill them as its children.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use rustix::process::Pid;
use synod_io::sync::lock;
use synod_sandbox::descendants::{KILL_PAUSE, Round, kill_except, reap_except};
use tracing::warn;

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

/// Reaps adopted processes that have exited. A check that is killed leaves its children behind.
pub(crate) fn reap() {
    if ARE_ADOPTED.load(Ordering::Relaxed) {
        reap_except(&lock(&OWNED));
    }
}

/// Makes this process adopt the processes that a dead watchdog leaves behind, so that
/// [`run`](crate::run) kills all of them, and not only the command's process group. Has an effect
/// only on Linux.
///
/// Call this only in a program that runs one node and starts no other processes meanwhile. When a
/// watchdog dies, every child that is newer than that watchdog is killed.
pub fn adopt_orphans() -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    synod_sandbox::system::adopt_orphans()?;
    ARE_ADOPTED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Kills and reaps all children except the `unrelated` ones, if orphans are adopted. Stops waiting
/// for them at `give_up`. Returns false if one belongs to another user and survives. Safe to cancel.
pub(crate) async fn kill_all(unrelated: &[Pid], give_up: Instant) -> bool {
    let round = || {
        // The lock keeps a child that another thread is starting out of this round.
        let owned = lock(&OWNED);
        kill_except(&[&owned[..], unrelated].concat())
    };
    !ARE_ADOPTED.load(Ordering::Relaxed) || repeat(round, give_up).await
}

async fn repeat(round: impl Fn() -> Round, give_up: Instant) -> bool {
    loop {
        let Round { has_reaped, dying, is_refused, .. } = round();
        // A killed process can hang in the kernel, but never runs its program again. Waiting for it
        // would keep all other nodes from working.
        if !has_reaped && (dying.is_empty() || Instant::now() >= give_up) {
            for orphan in dying {
                warn!("process {orphan} of the command was killed, but does not exit: going on");
            }
            return !is_refused;
        }
        tokio::time::sleep(KILL_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_killed_process_that_never_exits_is_given_up() {
        let hung = || Round { dying: vec![Pid::from_raw(i32::MAX).unwrap()], ..Round::default() };
        assert!(repeat(hung, Instant::now() + 5 * KILL_PAUSE).await);
    }
}
