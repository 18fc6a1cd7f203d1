//! The processes of the machine, as Linux shows them in `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use crate::system;

/// Maximum walks of a changing process tree before all of `/proc` is read instead.
const MAX_WALKS: usize = 5;

/// Identifies a process. A pid may be reused, but not with the same start time in the same boot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Process {
    pub pid: i32,
    start_ticks: u64,
    boot: String,
}

pub fn boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

impl Process {
    /// The live process that has this pid now.
    pub fn of(pid: i32) -> Option<Self> {
        Some(Self { pid, start_ticks: Stat::read(pid)?.start_ticks, boot: boot() })
    }

    /// Whether the machine has not restarted since the process was seen.
    pub fn is_of_this_boot(&self) -> bool {
        self.boot == boot()
    }

    /// The current state, if the process still runs. Valid only for a process of this boot.
    pub fn stat(&self) -> Option<Stat> {
        Stat::read(self.pid).filter(|now| now.start_ticks == self.start_ticks)
    }

    pub fn is_alive(&self) -> bool {
        self.stat().is_some()
    }

    /// The processes in the session that this process started. Call this only while the session has a
    /// known member or has just lost it, because the id of an empty session can be reused.
    pub fn session(&self, table: &Table) -> Vec<Stat> {
        if Stat::read(self.pid).is_some_and(|now| now.start_ticks != self.start_ticks) {
            return Vec::new();
        }
        self.younger(table).filter(|stat| stat.session == self.pid).collect()
    }

    /// The processes that did not start before this one.
    pub fn younger(&self, table: &Table) -> impl Iterator<Item = Stat> {
        let all = table.children.values().flatten().copied();
        all.filter(|stat| stat.start_ticks >= self.start_ticks)
    }
}

/// Fields of `/proc/PID/stat` for a live process.
#[derive(Clone, Copy, Debug)]
pub struct Stat {
    pub pid: i32,
    parent: i32,
    pub group: i32,
    session: i32,
    start_ticks: u64,
    /// Number of pages in memory, including shared ones.
    pub resident_pages: u64,
}

impl Stat {
    pub(crate) fn read(pid: i32) -> Option<Self> {
        let text = fs::read(format!("/proc/{pid}/stat")).ok()?;
        // The process name before these fields is in parentheses and may contain any character.
        let after_name = text.get(text.iter().rposition(|byte| *byte == b')')? + 2..)?;
        let fields: Vec<_> = str::from_utf8(after_name).ok()?.split(' ').take(22).collect();
        // A process also shows as a zombie when only its first thread has exited.
        if fields.len() < 22 || matches!(fields[0], "Z" | "X") && fields[17] == "1" {
            return None;
        }
        Some(Self {
            pid,
            parent: fields[1].parse().ok()?,
            group: fields[2].parse().ok()?,
            session: fields[3].parse().ok()?,
            start_ticks: fields[19].parse().ok()?,
            resident_pages: fields[21].parse().ok()?,
        })
    }

    pub fn is_alive(&self) -> bool {
        Self::read(self.pid).is_some_and(|now| now.start_ticks == self.start_ticks)
    }

    /// Sends a signal, but never to a later process with the same pid. Returns whether it was sent.
    pub fn signal(&self, signal: Signal) -> bool {
        Pid::from_raw(self.pid)
            .is_some_and(|pid| system::signal_if(pid, signal, || self.is_alive()).is_ok())
    }

    /// Whether the process was started with this `NAME=value` in its environment.
    pub fn has_variable(&self, variable: &[u8]) -> bool {
        let environment = fs::read(format!("/proc/{}/environ", self.pid)).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|entry| entry == variable)
    }
}

/// Live processes, from one pass over `/proc`.
pub struct Table {
    /// The processes by the pid of their parent.
    children: BTreeMap<i32, Vec<Stat>>,
}

impl Table {
    /// All processes of the machine.
    pub fn read() -> Self {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Self::of(pids.filter_map(Stat::read))
    }

    /// At least the descendants of the live process `root`. The cost normally does not depend on
    /// the other processes, which matters when all containers of a machine stop at once.
    pub fn read_below(root: i32) -> Self {
        // A walk can miss a process while another one exits, so two walks must agree.
        let mut previous = None;
        for found in std::iter::from_fn(|| walk(root)).take(MAX_WALKS) {
            let tree = Vec::from_iter(
                found.iter().map(|(pid, stat)| (*pid, stat.map(|stat| stat.parent))),
            );
            if previous.as_ref() == Some(&tree) {
                return Self::of(found.into_values().flatten());
            }
            previous = Some(tree);
        }
        Self::read()
    }

    fn of(processes: impl Iterator<Item = Stat>) -> Self {
        let mut children = BTreeMap::<_, Vec<_>>::new();
        for stat in processes {
            children.entry(stat.parent).or_default().push(stat);
        }
        Self { children }
    }

    pub(crate) fn children(&self, pid: i32) -> Vec<Stat> {
        self.children.get(&pid).cloned().unwrap_or_default()
    }

    pub fn descendants(&self, pid: i32) -> Vec<Stat> {
        self.with_descendants(self.children(pid))
    }

    /// The processes in `roots` and their descendants, each once.
    pub fn with_descendants(&self, mut roots: Vec<Stat>) -> Vec<Stat> {
        let (mut visited, mut found) = (BTreeSet::new(), Vec::new());
        while let Some(stat) = roots.pop() {
            if visited.insert(stat.pid) {
                roots.extend(self.children.get(&stat.pid).into_iter().flatten());
                found.push(stat);
            }
        }
        found
    }
}

/// The descendants of `root` by pid, each with its state unless it has exited. Returns `None` if the
/// kernel does not list children (`CONFIG_PROC_CHILDREN`).
fn walk(root: i32) -> Option<BTreeMap<i32, Option<Stat>>> {
    fs::metadata(format!("/proc/{root}/task/{root}/children")).ok()?;
    let (mut found, mut parents) = (BTreeMap::new(), vec![root]);
    while let Some(parent) = parents.pop() {
        for pid in listed_children(parent) {
            if found.insert(pid, Stat::read(pid)).is_none() {
                parents.push(pid);
            }
        }
    }
    Some(found)
}

/// The children of `parent`, as the kernel lists them.
pub(crate) fn listed_children(parent: i32) -> impl Iterator<Item = i32> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    threads.flat_map(|thread| {
        // The file is missing for a thread that has just ended.
        let listed = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        Vec::from_iter(listed.split_whitespace().filter_map(|pid| pid.parse::<i32>().ok()))
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Read;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn a_tree_is_read_without_the_other_processes() {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", "(sleep 60 & echo; wait) & wait"]).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let root = child.id() as i32;
        let (table, can_walk) = (Table::read_below(root), walk(root).is_some());
        let killed = table.descendants(root).into_iter().filter(|stat| stat.signal(Signal::KILL));
        assert_eq!(killed.count(), 2);
        assert_eq!(table.children.values().flatten().count() == 2, can_walk);
        child.wait().unwrap();
    }

    #[test]
    fn a_later_process_with_the_same_pid_gets_no_signal() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let stat = Stat::read(child.id() as i32).unwrap();
        let earlier = Stat { start_ticks: stat.start_ticks - 1, ..stat };
        assert!(!earlier.signal(Signal::KILL) && stat.signal(Signal::TERM));
        assert_eq!(child.wait().unwrap().signal(), Some(15));
    }
}
