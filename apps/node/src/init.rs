//! The duties of process 1 in a container.
//!
//! Process 1 inherits every orphan, such as those of tasks, and must reap them. The node cannot do
//! that itself: waiting for any child would steal the exit status of its own children. Process 1
//! therefore runs the node as a child, forwards signals to it, and exits as it does.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Runs this program again with the same arguments. Returns its exit code, or 128 plus the signal
/// that ended it.
pub(crate) async fn supervise() -> io::Result<i32> {
    let mut child_exits = signal(SignalKind::child())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    // The name under which the program was called selects its command line.
    let mut args = std::env::args_os();
    let node = Command::new(synod_io::process::own_program()?)
        .arg0(args.next().unwrap_or_default())
        .args(args)
        .spawn()?;
    let node = Pid::from_child(&node);
    loop {
        while let Some((pid, status)) = wait(WaitOptions::NOHANG)? {
            if pid == node {
                let signal = status.terminating_signal().unwrap_or_default();
                return Ok(status.exit_status().unwrap_or(128 + signal));
            }
        }
        let received = tokio::select! {
            _ = child_exits.recv() => continue,
            _ = terminate.recv() => Signal::TERM,
            _ = interrupt.recv() => Signal::INT,
            _ = hangup.recv() => Signal::HUP,
        };
        // The node is not reaped yet, so its id is still its own.
        kill_process(node, received)?;
    }
}
