//! What all commands of `synod` share, so that they read, print, fail and stop alike.
//!
//! | module | what it says |
//! |---|---|
//! | [`exit`] | how a command ends: exit codes and failures |
//! | [`output`], [`say!`], [`note!`] | how it prints, for people and for programs |
//! | [`input`] | how it reads files and standard input, within bounds |
//! | [`interrupt`] | how it hears Ctrl-C |
//! | [`place`] | which cluster it is about |
//! | [`program`] | how it prints a command that runs as it is printed |
//!
//! The commands of a service are a crate on top of this one: a type that clap fills in, and a function that runs it.
//! `synod-job-cli` is one to copy from.

pub mod exit;
pub mod input;
pub mod interrupt;
pub mod output;
pub mod place;
pub mod program;

use exit::Result;
pub use output::LogFormat;
use output::cannot_start;

/// Runs `future` on this thread.
pub fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| cannot_start(&error))?;
    let result = runtime.block_on(future);
    // A name that is being looked up takes its time, though nobody waits for it any more.
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests {
    use std::thread::sleep;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn a_command_does_not_wait_for_what_it_has_given_up() {
        let begin = Instant::now();
        let slow = async {
            let lookup = tokio::task::spawn_blocking(|| sleep(Duration::from_secs(20)));
            Ok(tokio::time::timeout(Duration::from_millis(10), lookup).await.is_err())
        };
        assert!(block_on(slow).unwrap());
        assert!(begin.elapsed() < Duration::from_secs(10));
    }
}
