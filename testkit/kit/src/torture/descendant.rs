//! Processes that the services under test have started: agents, tasks, workers and replicas. They
//! are not children of this process, so they are observed through Linux's `/proc`.

use std::fs;
use std::path::Path;

use synod_io::process::{Signal, signal};

/// A process. Its start time distinguishes it from a later process with the same pid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Descendant {
    pub pid: u32,
    start_ticks: u64,
}

/// Continues a suspended process when dropped.
pub struct Suspension(Descendant);

impl Descendant {
    /// The live process with this pid.
    pub fn find(pid: u32) -> Option<Self> {
        Some(read_stat(pid)?.0)
    }

    /// The live process with this pid, if it is a child of `parent`.
    pub fn find_child(parent: u32, pid: u32) -> Option<Self> {
        read_stat(pid).filter(|(_, actual)| *actual == parent).map(|(process, _)| process)
    }

    /// A live child of `parent` that was started with `argument`.
    pub fn find_by_argument(parent: u32, argument: &str) -> Option<Self> {
        let mut children = pids().filter_map(|pid| Self::find_child(parent, pid));
        children.find(|child| child.has_argument(argument))
    }

    /// The live processes that run in `dir` and were started with `argument`, whatever their parent.
    pub fn all_in(dir: &Path, argument: &str) -> Vec<Self> {
        let Ok(dir) = dir.canonicalize() else { return Vec::new() };
        let is_in_dir =
            |pid: &u32| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == dir);
        let processes = pids().filter(is_in_dir).filter_map(Self::find);
        processes.filter(|process| process.has_argument(argument)).collect()
    }

    fn has_argument(self, argument: &str) -> bool {
        let arguments = fs::read(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        arguments.split(|byte| *byte == 0).any(|actual| actual == argument.as_bytes())
    }

    pub fn is_alive(self) -> bool {
        Self::find(self.pid) == Some(self)
    }

    /// Sends SIGKILL, unless the process has exited.
    pub fn kill(self) {
        self.signal(Signal::KILL);
    }

    /// Suspends the process until the result is dropped.
    pub fn suspend(self) -> Suspension {
        self.signal(Signal::STOP);
        Suspension(self)
    }

    fn signal(self, number: Signal) {
        if self.is_alive() {
            // The process may be exiting right now.
            signal(self.pid, number).ok();
        }
    }
}

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.signal(Signal::CONT);
    }
}

fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns a process and the pid of its parent, unless the process has exited.
fn read_stat(pid: u32) -> Option<(Descendant, u32)> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The fields follow the process name, which is in parentheses and may contain any character.
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let (state, parent, start_ticks) = (*fields.first()?, fields.get(1)?, fields.get(19)?);
    let process = Descendant { pid, start_ticks: start_ticks.parse().ok()? };
    (state != "Z" && state != "X").then_some((process, parent.parse().ok()?))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_the_process_that_was_found_gets_signals() {
        let mut child = std::process::Command::new("sleep").arg("987").spawn().unwrap();
        let process = Descendant::find_child(std::process::id(), child.id()).unwrap();
        assert_eq!(Descendant::find_child(child.id(), child.id()), None);
        let earlier = Descendant { start_ticks: process.start_ticks - 1, ..process };
        assert!(process.is_alive() && !earlier.is_alive());
        process.kill();
        child.wait().unwrap();
        assert!(!process.is_alive());
    }
}
