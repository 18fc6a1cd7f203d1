//! Processes that may not be this one's children any more, as Linux shows them in `/proc`.

use std::fs;

use serde::{Deserialize, Serialize};
use synod_io::process::Signal;

/// Identifies a process. A pid may be reused, but not with the same start time in the same boot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    start_ticks: u64,
    boot: String,
}

/// Fields of `/proc/PID/stat` for a live process.
struct Stat {
    session: i32,
    start_ticks: u64,
}

fn stat(pid: i32) -> Option<Stat> {
    let text = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let text = String::from_utf8_lossy(&text);
    // The process name before these fields is in parentheses and may contain any character.
    let fields: Vec<_> = text.rsplit_once(") ")?.1.split(' ').collect();
    // A process also shows as a zombie when only its first thread has exited.
    let has_ended = matches!(*fields.first()?, "Z" | "X") && *fields.get(17)? == "1";
    let stat =
        Stat { session: fields.get(3)?.parse().ok()?, start_ticks: fields.get(19)?.parse().ok()? };
    (!has_ended).then_some(stat)
}

pub(crate) fn boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

pub(crate) fn signal(pid: i32, signal: Signal) {
    // The process may just have exited.
    synod_io::process::signal(pid as u32, signal).ok();
}

impl Process {
    pub(crate) fn of(pid: i32) -> Option<Self> {
        Some(Self { pid, start_ticks: stat(pid)?.start_ticks, boot: boot() })
    }

    pub(crate) fn is_of_this_boot(&self) -> bool {
        self.boot == boot()
    }

    /// Whether the process still runs. Valid only for a process of this boot.
    pub(crate) fn is_alive(&self) -> bool {
        stat(self.pid).is_some_and(|now| now.start_ticks == self.start_ticks)
    }

    /// The pids of this process and its session. If its exit was not observed, the session id may
    /// have been reused. Pass `mark` then, to count only processes with that entry in their
    /// environment.
    pub(crate) fn session(&self, mark: Option<&str>) -> Vec<i32> {
        let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let is_marked = |pid: &i32| {
            let environment = || fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            mark.is_none_or(|mark| {
                environment().split(|byte| *byte == 0).any(|entry| entry == mark.as_bytes())
            })
        };
        let members = pids.filter(|pid| stat(*pid).is_some_and(|stat| stat.session == self.pid));
        members.filter(is_marked).chain(self.is_alive().then_some(self.pid)).collect()
    }
}
