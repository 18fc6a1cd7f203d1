//! The watchdog: a process that stops a command in time, even if the leading node is killed or
//! stalls.
//!
//! The node sends the watchdog the command's deadline. If the node dies, the watchdog stops the
//! command. If the watchdog misses the deadline, Linux kills it, and the command with it. The
//! watchdog also holds the floating addresses, which end with it at the latest. It exits when all
//! processes of the command have exited. A node starts it as `synod watchdog`; it is not meant to
//! be run by hand.

#[cfg(target_os = "linux")]
mod group_guard;
#[cfg(target_os = "linux")]
mod kill_timer;

use std::ffi::OsString;
use std::io::Write;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, wait,
};
use synod_sandbox::descendants::children;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};

use crate::address::HeldAddresses;
use crate::protocol::{MonotonicTime, Notice, Order, Receiver, Sender, split};

/// Time reserved before the deadline for signal delivery.
const MARGIN: Duration = Duration::from_millis(20);

/// Minimum time reserved before the deadline for the removal of the addresses.
const ADDRESS_MARGIN: Duration = Duration::from_millis(50);

/// Time after SIGKILL for which the watchdog waits for the command's processes to exit.
const REAP_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval between checks for remaining processes of a command.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A path that starts the running program again. On Linux it still works after an upgrade has
/// removed or replaced the program's file.
/// Fails if the system does not reveal the program's path.
pub fn this_program() -> std::io::Result<PathBuf> {
    synod_io::process::running_image()
}

/// The `synod` arguments that run a command under a watchdog.
pub(crate) fn arguments(
    until: MonotonicTime,
    stop_ms: u64,
    addresses: &[(IpAddr, String)],
) -> Vec<String> {
    let words = ["watchdog", "--until", &until.0.to_string(), "--stop-ms", &stop_ms.to_string()];
    let mut words = words.map(str::to_owned).to_vec();
    for (ip, interface) in addresses {
        words.extend([format!("--address={ip}"), format!("--interface={interface}")]);
    }
    words.push("--".to_owned());
    words
}

/// Runs a command, and stops it in time. Standard input is the socket to the leading node.
///
/// `until_ns` is the command's initial deadline, in nanoseconds of the clock that both processes
/// share. `stop_ms` is the time that the command may take to stop. `synod watchdog --parent PID --
/// COMMAND` must exec the command when its standard input closes, and must die with this process.
/// Linux kills this process if it has not stopped the command by the deadline.
///
/// The watchdog also holds `addresses`, each on its interface. With an address, `words` may be empty.
/// Fails if an address cannot be taken, or the command cannot be started.
pub async fn watch(
    until_ns: u64,
    stop_ms: u64,
    words: &[OsString],
    addresses: &[(IpAddr, String)],
) -> std::io::Result<()> {
    let signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
    // Ignore SIGHUP from here on. The node decides how to react to it.
    drop(signal(SignalKind::hangup())?);
    let node = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let (orders, mut to_node) = split(node)?;
    let until = MonotonicTime(until_ns).instant() - MARGIN;
    if Instant::now() >= until {
        // The deadline passed during startup.
        to_node.send(Notice::Stopping).await;
        return Ok(());
    }

    // The kernel's deadline comes before everything that it must end.
    let mut backstop = Backstop::create(until);
    backstop.set(until, !addresses.is_empty());

    // The addresses come before the command, so that it can listen on them.
    let held = (!addresses.is_empty()).then(|| HeldAddresses::take(addresses, until));
    let mut supervision = Supervision {
        group: None,
        #[cfg(target_os = "linux")]
        guard: None,
        addresses: held.transpose()?,
        backstop,
        until,
        stop: Duration::from_millis(stop_ms),
        phase: Phase::Running,
        to_node,
    };
    if !words.is_empty() {
        supervision.start(words).await?;
    }
    supervision.run(orders, signals).await;
    Ok(())
}

/// Reaps child processes. Sends the command's raw wait status, and closes the channel when no child
/// is left.
fn reap(command: Pid) -> mpsc::Receiver<i32> {
    let (sender, ends) = mpsc::channel(1);
    std::thread::spawn(move || {
        loop {
            match wait(WaitOptions::empty()) {
                Ok(Some((child, status))) if child == command => {
                    // The send fails only if the watchdog is already exiting.
                    sender.blocking_send(status.as_raw()).ok();
                }
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    });
    ends
}

/// Kills processes that left the command's group. They become children of this process once the
/// command has ended.
fn kill_strays() {
    for pid in children() {
        kill_process(pid, Signal::KILL).ok();
    }
}

/// The kernel's deadline for this process. It has no effect on other systems than Linux.
struct Backstop {
    #[cfg(target_os = "linux")]
    timer: Option<kill_timer::KillTimer>,
    /// The watchdog's own latest deadline.
    until: Instant,
}

impl Backstop {
    fn create(until: Instant) -> Self {
        // Some sandboxes lack the call. The watchdog and the node then still guard each other.
        #[cfg(target_os = "linux")]
        let timer = kill_timer::KillTimer::create().inspect_err(|error| {
            writeln!(std::io::stderr(), "the kernel cannot enforce the deadline: {error}").ok();
        });
        Self {
            #[cfg(target_os = "linux")]
            timer: timer.ok(),
            until,
        }
    }

    /// Extends the deadline to `until`. A stop that ends earlier is left to the watchdog.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
    fn set(&mut self, until: Instant, holds_addresses: bool) {
        self.until = self.until.max(until);

        // The watchdog gets the first half of each margin to act, and the kernel the second.
        #[cfg(target_os = "linux")]
        if let Some(timer) = &self.timer {
            let removal = self.until - ADDRESS_MARGIN / 2;
            timer.set(if holds_addresses { removal } else { self.until + MARGIN / 2 });
        }
    }
}

/// Waits until the addresses have something to send. Never completes if there are none.
async fn message_due(addresses: &mut Option<HeldAddresses>) {
    match addresses {
        Some(addresses) => addresses.message_due().await,
        None => std::future::pending().await,
    }
}

/// The progress of stopping the command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Running,
    /// SIGTERM was sent for a planned stop. The node still extends the deadline, and the address
    /// stays so that the command can finish its requests.
    Draining,
    /// SIGTERM was sent, the address is gone, and the deadline is final.
    Stopping,
    /// SIGKILL was sent.
    Killed,
}

/// The command and the address, and their deadline.
struct Supervision {
    /// The process group of the command and its descendants, if there is a command.
    group: Option<Pid>,
    #[cfg(target_os = "linux")]
    guard: Option<group_guard::CommandGuard>,
    addresses: Option<HeldAddresses>,
    backstop: Backstop,
    until: Instant,
    /// The time that the command is given to stop.
    stop: Duration,
    phase: Phase,
    to_node: Sender,
}

impl Supervision {
    async fn start(&mut self, words: &[OsString]) -> std::io::Result<()> {
        // Orphaned descendants of the command become children of this process.
        #[cfg(target_os = "linux")]
        synod_sandbox::system::adopt_orphans()?;
        let mut command = Command::new(this_program()?);
        command.arg0("synod");
        command.args(["watchdog", "--parent", &std::process::id().to_string(), "--"]);
        let mut child = command.args(words).stdin(Stdio::piped()).process_group(0).spawn()?;
        let group = Pid::from_child(&child);
        self.group = Some(group);
        // Some sandboxes lack these calls. The node still kills the group if the watchdog dies.
        #[cfg(target_os = "linux")]
        {
            self.guard = group_guard::CommandGuard::arm(group).ok();
        }
        self.to_node.send(Notice::Running(child.id())).await;
        // Let the command start only now: if this process fails, the node must know which group to
        // kill.
        drop(child.stdin.take());
        Ok(())
    }

    /// Supervises until the command has ended and the address is gone.
    async fn run(
        mut self,
        mut orders: Receiver,
        [mut terminate, mut interrupt]: [unix::Signal; 2],
    ) {
        let mut ends = self.group.map_or_else(|| mpsc::channel(1).1, reap);
        let mut status = None;
        let mut is_alone = self.group.is_none();
        loop {
            let next = self.next();
            tokio::select! {
                order = orders.next(), if self.phase < Phase::Stopping => self.obey(order).await,
                _ = terminate.recv() => self.stop().await,
                _ = interrupt.recv() => self.stop().await,
                () = sleep_until(next.into()), if self.phase < Phase::Killed => {
                    self.escalate().await;
                }
                () = message_due(&mut self.addresses) => self.announce().await,
                end = ends.recv(), if !is_alone => match end {
                    Some(end) => status = Some(end),
                    None => is_alone = true,
                },
                () = sleep(POLL_INTERVAL), if self.phase == Phase::Killed => kill_strays(),
                () = sleep(POLL_INTERVAL), if is_alone && self.group.is_some() => {}
            }

            let ended = match self.group {
                Some(group) => status
                    .filter(|_| is_alone && test_kill_process_group(group) == Err(Errno::SRCH)),
                None => (self.phase > Phase::Running).then_some(0),
            };
            if let Some(status) = ended {
                // The node hands over on this notice, so the addresses must be gone first.
                self.addresses = None;
                self.to_node.send(Notice::Ended(status)).await;
                return;
            }
            if status.is_some() && self.phase == Phase::Running {
                // The command's descendants must stop too.
                self.terminate().await;
            }
        }
    }

    /// Handles a message of the node. `None` means that the node has closed the socket, or died.
    async fn obey(&mut self, order: Option<Order>) {
        match order {
            Some(Order::Run(until)) => self.until = until.instant() - MARGIN,
            Some(Order::Drain { drain_until }) => {
                self.until = drain_until.instant() - MARGIN;
                if self.phase == Phase::Running {
                    self.phase = Phase::Draining;
                    self.to_node.send(Notice::Stopping).await;
                    self.signal(Signal::TERM).await;
                }
            }
            None => return self.stop().await,
        }
        self.set_backstop();

        // A leader without its addresses serves no client, so another node should take over.
        let until = self.until;
        if let Some(Err(error)) = self.addresses.as_mut().map(|held| held.extend(until)) {
            self.stop().await;
            writeln!(std::io::stderr(), "the floating address cannot be kept: {error}").ok();
        }
    }

    fn set_backstop(&mut self) {
        self.backstop.set(self.until, self.addresses.is_some());
    }

    /// Announces the addresses, unless this process has stalled beyond its deadline.
    async fn announce(&mut self) {
        if Instant::now() >= self.next() {
            self.stop().await;
        } else if let Some(addresses) = &mut self.addresses {
            addresses.send_due();
        }
    }

    /// The time at which the next phase is due.
    fn next(&self) -> Instant {
        if self.phase >= Phase::Stopping {
            return self.until;
        }
        let margin = if self.addresses.is_some() { ADDRESS_MARGIN } else { Duration::ZERO };
        self.until - self.stop.max(margin)
    }

    /// Enters the phase that is due.
    async fn escalate(&mut self) {
        if self.phase < Phase::Stopping {
            return self.stop().await;
        }
        self.phase = Phase::Killed;
        self.signal(Signal::KILL).await;
        #[cfg(target_os = "linux")]
        {
            self.guard = None;
        }

        // The deadline is met, and this process now kills and reaps what remains. If that never
        // ends, its death makes the node name the processes that hang.
        self.until = Instant::now() + REAP_TIMEOUT;
        self.set_backstop();
    }

    /// Notifies the node and begins to stop the command.
    async fn stop(&mut self) {
        if self.phase == Phase::Running {
            self.to_node.send(Notice::Stopping).await;
        }
        self.terminate().await;
    }

    /// Removes the addresses, fixes the deadline, and sends SIGTERM unless that was done before.
    async fn terminate(&mut self) {
        if self.phase >= Phase::Stopping {
            return;
        }
        self.until = self.until.min(Instant::now() + self.stop);
        if std::mem::replace(&mut self.phase, Phase::Stopping) == Phase::Running {
            self.signal(Signal::TERM).await;
        }
        self.addresses = None;
        self.set_backstop();
    }

    async fn signal(&mut self, signal: Signal) {
        if self.group.is_some_and(|group| kill_process_group(group, signal) == Err(Errno::PERM)) {
            self.to_node.send(Notice::Unstoppable).await;
        }
    }
}
