//! Child processes that do not outlive their owner.
//!
//! | type | use |
//! |---|---|
//! | `Child` | a process that one async task owns (feature `tokio`) |
//! | `Monitor` | a shared handle to a process that is reaped in the background (feature `tokio`) |
//! | [`BlockingGroup`] | a process and its descendants, in a program without an async runtime |
//! | [`KillOnDrop`] | a process that the caller has started with the standard library |
//!
//! Each other child gets its own process group, so Ctrl-C reaches only the parent, which then stops its
//! children in order. A child is killed when its handle is dropped. To end also when the parent is
//! killed, the child calls [`die_with_parent`].
//!
//! Windows has neither signals nor groups, and only the two blocking types.

mod blocking;
#[cfg(all(feature = "tokio", unix))]
mod child;
#[cfg(unix)]
mod unix;

use std::io;
#[cfg(unix)]
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;

pub use blocking::{BlockingGroup, KillOnDrop};
#[cfg(all(feature = "tokio", unix))]
pub use child::{Child, Monitor};
#[cfg(unix)]
pub use rustix::process::Signal;
#[cfg(unix)]
pub use unix::{die_with_parent, is_executable, signal, signal_group};

/// The file of the running program, or [`running_image`] if an upgrade has removed or replaced it.
/// Call this right before each start: the file may be replaced at any time.
/// Fails if the system does not reveal the program's path.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe().ok().filter(|file| file.exists()).map_or_else(running_image, Ok)
}

/// A path with which this process starts its own program again. On Linux the path stays valid
/// during upgrades, but the new process is named `exe`, and other programs cannot use the path.
/// Fails if the system does not reveal the program's path.
pub fn running_image() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

const EXITED: &str = "exit code ";
const KILLED: &str = "killed by signal ";

/// Describes how a process ended: `exit code 3` or `killed by signal 9`.
pub fn describe_exit(status: ExitStatus) -> String {
    #[cfg(unix)]
    if let Some(signal) = status.signal() {
        return format!("{KILLED}{signal}");
    }
    status.code().map_or_else(|| status.to_string(), |code| format!("{EXITED}{code}"))
}

/// Decodes a text of [`describe_exit`] into the exit code that a shell would report.
pub fn parse_exit(description: &str) -> Option<u8> {
    match description.strip_prefix(KILLED) {
        Some(signal) => signal.parse::<u8>().ok()?.checked_add(128),
        None => description.strip_prefix(EXITED)?.parse().ok(),
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn exits_are_described_by_code_or_signal() {
        assert_eq!(describe_exit(ExitStatus::from_raw(3 << 8)), "exit code 3");
        assert_eq!(describe_exit(ExitStatus::from_raw(9)), "killed by signal 9");
        let decoded = [3 << 8, 9].map(|raw| parse_exit(&describe_exit(ExitStatus::from_raw(raw))));
        assert_eq!(decoded, [Some(3), Some(137)]);
    }
}
