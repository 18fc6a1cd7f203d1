//! The watchdog of a command: a process that stops it in time, also when the node that leads was killed, or
//! stands still.
//!
//! It hears from the node until when the command may run; once the node is gone, the command must stop. It ends
//! when nothing of the command is left. A node starts it as `synod watchdog`; nobody types it.

use std::ffi::OsString;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, wait,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};

use crate::leash::{Moment, Saying, Word, ends};

/// Signals need a moment.
const MARGIN: Duration = Duration::from_millis(10);

/// How often it is looked whether anything is left of a command that has ended.
const GLANCE: Duration = Duration::from_millis(10);

/// What is typed before a command to have it watched.
pub(crate) fn arguments(until: Moment, stop_ms: u64) -> [String; 6] {
    let words =
        ["watchdog", "--until", &until.0.to_string(), "--stop-ms", &stop_ms.to_string(), "--"];
    words.map(str::to_owned)
}

/// Runs a command, and stops it in time. Standard input is the line to the node that leads.
///
/// `until_ns` is until when the command may run unless more is heard, in nanoseconds of the clock that both processes
/// share; `stop_ms` is how long it may take to stop. `synod watchdog --parent PID -- COMMAND` must become the command
/// when its standard input ends, and die with this process.
///
/// # Errors
/// If the system does not run it.
pub async fn watch(until_ns: u64, stop_ms: u64, words: &[OsString]) -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    // What that means is for the node to say; from here on it ends nothing.
    drop(signal(SignalKind::hangup())?);
    let node = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let (mut node, mut tell) = ends(node)?;
    let until = Moment(until_ns).instant() - MARGIN;
    if Instant::now() >= until {
        // It took so long to begin.
        tell.say(Word::Stops).await;
        return Ok(());
    }
    // Whatever the command starts and leaves behind becomes this process's child.
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["watchdog", "--parent", &std::process::id().to_string(), "--"]);
    let mut child = command.args(words).stdin(Stdio::piped()).process_group(0).spawn()?;
    let group = Pid::from_child(&child);
    let stop = Duration::from_millis(stop_ms);
    let mut leash = Leash { group, until, stop, last: None, tell };
    leash.tell.say(Word::Runs(group.as_raw_nonzero().get())).await;
    // Only now may it begin: if this process fails, the node must know what to kill.
    drop(child.stdin.take());
    let mut ends = reap(group);
    let (mut status, mut is_alone) = (None, false);
    loop {
        tokio::select! {
            until = node.next::<Moment>(), if leash.last.is_none() => match until {
                Some(until) => leash.until = until.instant() - MARGIN,
                None => leash.stop().await,
            },
            _ = terminate.recv() => leash.stop().await,
            _ = interrupt.recv() => leash.stop().await,
            () = sleep_until(leash.next().into()), if leash.last != Some(Signal::KILL) => leash.pull().await,
            end = ends.recv(), if !is_alone => match end {
                Some(end) => status = Some(end),
                None => is_alone = true,
            },
            () = sleep(GLANCE), if leash.last == Some(Signal::KILL) => kill_strays(),
            () = sleep(GLANCE), if is_alone => {}
        }
        if let Some(status) = status {
            if is_alone && test_kill_process_group(group) == Err(Errno::SRCH) {
                leash.tell.say(Word::Ended(status)).await;
                return Ok(());
            }
            // What it has started must stop, too.
            leash.ask().await;
        }
    }
}

/// Tells how the command ended, as the system words it, and hangs up when nothing is left that it has started, as far
/// as that is known.
fn reap(command: Pid) -> mpsc::Receiver<i32> {
    let (tell, ends) = mpsc::channel(1);
    std::thread::spawn(move || {
        loop {
            match wait(WaitOptions::empty()) {
                Ok(Some((child, status))) if child == command => {
                    // Whoever is killed hears nothing.
                    tell.blocking_send(status.as_raw()).ok();
                }
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    });
    ends
}

/// Kills whatever has left the group of the command: its children are this process's once it has ended.
fn kill_strays() {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    for thread in threads {
        // Another system, or a thread that has just ended: there is nothing to be known.
        let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        let pids = children.split(' ').filter_map(|pid| Pid::from_raw(pid.parse().ok()?));
        for pid in pids {
            kill_process(pid, Signal::KILL).ok();
        }
    }
}

/// How far the command may go.
struct Leash {
    /// It, and whatever it starts.
    group: Pid,
    until: Instant,
    /// How long it is given to stop.
    stop: Duration,
    /// What it was told last.
    last: Option<Signal>,
    tell: Saying,
}

impl Leash {
    /// When it must hear something next.
    fn next(&self) -> Instant {
        if self.last.is_none() { self.until - self.stop } else { self.until }
    }

    /// The time for that has come.
    async fn pull(&mut self) {
        if self.last.is_none() { self.stop().await } else { self.signal(Signal::KILL).await }
    }

    /// It must stop from now on.
    async fn stop(&mut self) {
        if self.last.is_none() {
            self.tell.say(Word::Stops).await;
            self.ask().await;
        }
    }

    /// Asks all that is left of it to stop.
    async fn ask(&mut self) {
        if self.last.is_none() {
            self.until = self.until.min(Instant::now() + self.stop);
            self.signal(Signal::TERM).await;
        }
    }

    async fn signal(&mut self, signal: Signal) {
        self.last = Some(signal);
        if kill_process_group(self.group, signal) == Err(Errno::PERM) {
            self.tell.say(Word::Defies).await;
        }
    }
}
