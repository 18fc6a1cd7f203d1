//! Signals for the processes under test.

use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a signal. After SIGSTOP, waits until the process has stopped or exited.
/// Fails if the process does not exist or belongs to another user.
pub fn send(pid: Pid, signal: Signal) -> rustix::io::Result<()> {
    kill_process(pid, signal)?;

    // One thread receives the signal. The others keep serving until that thread is scheduled.
    let deadline = Instant::now() + TIMEOUT;
    while signal == Signal::STOP && is_running(pid) {
        assert!(Instant::now() < deadline, "{pid:?} does not stop");
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Whether the process can still run its own code. Always false without Linux's `/proc`.
fn is_running(pid: Pid) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())) else {
        return false;
    };
    let states: String = threads
        .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok())
        .filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next())
        .collect();

    // The first thread to stop has interrupted all others. Waiting for each of them could hang,
    // because a thread may be blocked in the kernel on a stopped one.
    !states.contains('T') && states.chars().any(|state| !matches!(state, 'Z' | 'X'))
}
