//! Shared helpers that make all `synod` commands read, print, fail and stop alike.
//!
//! | module | contents |
//! |---|---|
//! | [`exit`] | exit codes and failures |
//! | [`output`], [`outln!`], [`note!`] | text and JSON output |
//! | [`absent`], [`listing`] | the flags shared by commands that delete, and by those that list keys |
//! | [`access`] | the flags of commands that listen |
//! | [`input`] | bounded reads of files and standard input |
//! | [`interrupt`] | Ctrl-C and other stop signals |
//! | [`oom`] | the kernel's choice of a process to kill for memory |
//! | [`target`], [`hosting`] | selection of the cluster, and the message for a service that it lacks |
//! | [`program`] | printing commands that can be pasted into a shell |
//! | [`state`] | the default directory for durable state |
//! | `guarded`, `terminal` | a command that must not outlive this process, and its job control |
//! | `usage` | the table of the resources that services use |
//!
//! A service's commands are a crate on top of this one, which declares them with the types of
//! `synod-service`.

pub mod absent;
pub mod access;
pub mod allocator;
pub mod backlog;
pub mod exit;
pub mod guarded;
pub mod hosting;
pub mod input;
pub mod interrupt;
pub mod listing;
pub mod moving;
pub mod oom;
pub mod output;
pub mod program;
pub mod state;
pub mod target;
pub mod terminal;
pub mod usage;

use exit::Result;
pub use output::LogFormat;
use output::cannot_start;

pub fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = synod_io::task::runtime();
    let runtime = runtime.map_err(|error| cannot_start(&error))?;
    let result = synod_io::task::block_on(&runtime, future);
    // Do not wait for abandoned name lookups.
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn block_on_does_not_wait_for_abandoned_blocking_tasks() {
        let (release, released) = mpsc::channel();
        let (start, started) = mpsc::channel();
        let slow = async {
            let lookup = tokio::task::spawn_blocking(move || {
                start.send(()).unwrap();
                released.recv_timeout(Duration::from_secs(60))
            });
            started.recv().unwrap();
            Ok(tokio::time::timeout(Duration::from_millis(10), lookup).await.is_err())
        };
        assert!(block_on(slow).unwrap());
        assert!(release.send(()).is_ok(), "the task still blocks");
    }
}
