//! Operations of other processes on an agent's directory: measuring it, and ending a stopped agent's tasks. Both block.

use std::fs::File;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use synod_lifecycle::DiskUsage;
use synod_tasks::agent::GRACE_MS;

use crate::process::{Stat, Table};
use crate::record::Record;
use crate::{Config, sandbox, supervisor};

const POLL: Duration = Duration::from_millis(20);
/// Maximum wait for the lock of a supervisor that was killed a moment ago.
const LOCK_WAIT: Duration = Duration::from_millis(500);

/// The disk space of the agent in `dir`. The cache and the sandboxes of ended containers are reclaimable.
#[must_use]
pub fn disk_usage(dir: &Path) -> DiskUsage {
    let home = supervisor::home(dir);
    let cache_bytes = crate::fetch::cache::size(&home);
    let (mut used_bytes, mut reclaimable_bytes) = (cache_bytes, cache_bytes);
    for id in sandbox::list(&home) {
        let path = sandbox::path(&home, id);
        let bytes = sandbox::size_of_files(&path, u64::MAX) + crate::logs::size(&path);
        used_bytes += bytes;
        if !Record::read(&home, id).is_some_and(|record| is_running(&record)) {
            reclaimable_bytes += bytes;
        }
    }
    DiskUsage::new(used_bytes, reclaimable_bytes)
}

fn is_running(record: &Record) -> bool {
    record.process.is_alive() && record.process.is_of_this_boot()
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
    let records = sandbox::list(&home).into_iter().filter_map(|id| Record::read(&home, id));
    let running: Vec<_> = records.filter(is_running).collect();
    let table = Table::read();
    for Record { process, setup } in &running {
        // A first process passes TERM on to its descendants, except in the first release.
        let receivers = match setup {
            Some(_) => Vec::from_iter(process.stat()),
            None => table.with_descendants(process.session(&table)),
        };
        signal(&receivers, Signal::TERM);
    }
    let members = || {
        let table = Table::read();
        table.with_descendants(
            running.iter().flat_map(|record| record.process.session(&table)).collect(),
        )
    };
    // The first processes kill their descendants when the grace period ends.
    let grace = Duration::from_millis(GRACE_MS);
    wait_until(grace + Duration::from_secs(1), || members().is_empty());
    wait_until(grace, || signal(&members(), Signal::KILL) == 0);
    running.len()
}

/// Returns the number of processes that got the signal.
fn signal(processes: &[Stat], signal: Signal) -> usize {
    processes.iter().filter(|stat| stat.signal(signal)).count()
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
