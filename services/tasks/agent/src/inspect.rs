//! Operations of other processes on an agent's directory: measuring it, and ending a stopped agent's tasks. Both block.

use std::fs::File;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use synod_lifecycle::DiskUsage;
use synod_tasks::agent::GRACE_MS;

use crate::process::{self, Process};
use crate::{Config, sandbox, supervisor};

const POLL: Duration = Duration::from_millis(20);
/// Maximum wait for the lock of a supervisor that was killed a moment ago.
const LOCK_WAIT: Duration = Duration::from_millis(500);

/// The disk space of the sandboxes of the agent in `dir`. Those of ended containers are reclaimable.
#[must_use]
pub fn disk_usage(dir: &Path) -> DiskUsage {
    let home = supervisor::home(dir);
    let (mut used_bytes, mut reclaimable_bytes) = (0, 0);
    for id in sandbox::list(&home) {
        let path = sandbox::path(&home, id);
        let bytes = sandbox::size_of_files(&path, u64::MAX) + crate::logs::size(&path);
        used_bytes += bytes;
        if !sandbox::process(&home, id).is_some_and(|process| is_running(&process)) {
            reclaimable_bytes += bytes;
        }
    }
    DiskUsage::new(used_bytes, reclaimable_bytes)
}

fn is_running(process: &Process) -> bool {
    process.is_alive() && process.is_of_this_boot()
}

/// Ends the containers that the agent in `dir` has left running, and returns their number. They get TERM, and KILL
/// after the usual grace. Does nothing while the agent runs, or if `keep_tasks` is true.
#[must_use]
pub fn end_tasks(dir: &Path) -> usize {
    let home = supervisor::home(dir);
    let Ok(lock) = File::open(home.join(supervisor::LOCK)) else { return 0 };
    if Config::read(dir).is_ok_and(|config| config.agent.keep_tasks == Some(true))
        || !wait_until(LOCK_WAIT, || lock.try_lock().is_ok())
    {
        return 0;
    }
    let processes = sandbox::list(&home).into_iter().filter_map(|id| sandbox::process(&home, id));
    let running: Vec<_> = processes.filter(is_running).collect();
    let members = || running.iter().flat_map(|process| process.session(None)).collect::<Vec<_>>();
    members().into_iter().for_each(|pid| process::signal(pid, Signal::TERM));
    let grace = Duration::from_millis(GRACE_MS);
    wait_until(grace, || members().is_empty());
    wait_until(grace, || {
        members().into_iter().inspect(|pid| process::signal(*pid, Signal::KILL)).count() == 0
    });
    running.len()
}

fn wait_until(timeout: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !is_done() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL);
    }
    true
}
