//! Operations of other processes on an agent's directory: measuring it, and ending a stopped agent's tasks. Both block.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use synod_lifecycle::DiskUsage;
use synod_sandbox::process::{Stat, Table};
use synod_tasks_core::agent::GRACE_MS;

use crate::record::{self, Record};
use crate::{Config, sandbox, supervisor, unit};

const POLL: Duration = Duration::from_millis(20);
/// Maximum wait for the lock of a supervisor that was killed a moment ago.
const LOCK_WAIT: Duration = Duration::from_millis(500);

/// The disk space of the agent in `dir`. The cache and the sandboxes of ended containers are reclaimable.
pub fn disk_usage(dir: &Path) -> DiskUsage {
    if unit::is_delegated(dir) {
        let text = std::fs::read(usage_path(dir)).unwrap_or_default();
        return serde_json::from_slice(&text).unwrap_or_default();
    }
    let home = supervisor::home(dir);
    let cache_bytes = crate::fetch::cache::size(&home);
    let (mut used_bytes, mut reclaimable_bytes) = (cache_bytes, cache_bytes);
    used_bytes += sandbox::size_of_files(&crate::volume::folder(&home), u64::MAX);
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

/// The file in which the agent of a unit publishes its [`disk_usage`].
pub(crate) fn usage_path(dir: &Path) -> PathBuf {
    supervisor::home(dir).join("usage")
}

pub(crate) fn publish_usage(dir: &Path) -> io::Result<()> {
    // Overwriting with a text of fixed length needs no free space, and keeps the file's owner.
    let text = format!("{:100}", serde_json::to_string(&disk_usage(dir))?);
    File::options().write(true).open(usage_path(dir))?.write_all_at(text.as_bytes(), 0)
}

pub(crate) fn is_running(record: &Record) -> bool {
    record.process.is_alive() && record.process.is_of_this_boot()
}

/// Ends the containers that the agent in `dir` has left running, and returns their number. They get TERM, and KILL
/// after the usual grace. Does nothing while the agent runs, or if `keep_tasks` is true.
pub fn end_tasks(dir: &Path) -> usize {
    let home = supervisor::home(dir);
    let Ok(lock) = File::open(home.join(supervisor::LOCK)) else { return 0 };
    if Config::read(dir).is_ok_and(|config| config.agent.keep_tasks == Some(true))
        || !wait_until(LOCK_WAIT, || lock.try_lock().is_ok())
    {
        return 0;
    }
    let has_processes = |id| {
        Record::read(&home, id)
            .filter(|record| is_running(record) || !record::live_commands(&home, id).is_empty())
    };
    let running: Vec<_> = sandbox::list(&home).into_iter().filter_map(has_processes).collect();
    let table = Table::read();
    for Record { process, setup } in &running {
        // A first process passes TERM on to its descendants, except in the first release.
        let receivers = match setup.as_ref().and(process.stat()) {
            Some(first) => vec![first],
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use synod_tasks_core::ContainerId;

    use super::*;
    use crate::record::Setup;
    use synod_sandbox::process::Process;

    #[test]
    #[ignore = "ci: needs `setsid` of util-linux"]
    fn the_tasks_of_a_killed_first_process_are_ended() {
        let (dir, id) = (tempfile::tempdir().unwrap(), ContainerId(1));
        let home = supervisor::home(dir.path());
        fs::create_dir_all(sandbox::path(&home, id)).unwrap();
        fs::create_dir(home.join("pids")).unwrap();
        File::create(home.join(supervisor::LOCK)).unwrap();
        let mut shell = Command::new("setsid");
        shell.args(["sh", "-c", "sleep 60 & echo $!; wait"]).stdout(Stdio::piped());
        let mut first = shell.spawn().unwrap();
        let pid = BufReader::new(first.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let task = Process::of(pid.parse().unwrap()).unwrap();
        let process = Process::of(first.id() as i32).unwrap();
        Record { process, setup: Some(Setup::default()) }.write(&home, id).unwrap();
        record::add_command(&home, id, task.clone()).unwrap();
        first.kill().unwrap();
        first.wait().unwrap();
        assert_eq!(end_tasks(dir.path()), 1);
        assert!(!task.is_alive());
    }
}
