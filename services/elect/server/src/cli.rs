//! `synod elect`: many copies of a program, one of which is active.
//!
//! `serve` runs a node, and `watch` is its watchdog. `client` talks to a
//! node on the same machine.

mod args;
mod client;
mod serve;
mod watch;

use crate::Error;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Failure, Result};

pub use args::ElectArgs;
pub use watch::{WatchdogArgs, watch};

/// Runs `synod elect`.
///
/// # Errors
/// A [`Failure`] that describes what happened and whether anything changed.
pub fn run(args: &ElectArgs, log_format: LogFormat) -> Result<Exit> {
    match &args.request {
        Some(request) => client::run(request),
        None => serve::run(args, log_format),
    }
}

/// The name of a node's default directory.
fn state_name(id: u64) -> String {
    format!("elect/node{id}")
}

fn cannot_run(error: std::io::Error) -> Failure {
    failure(Error::Command(error))
}

fn failure(error: Error) -> Failure {
    // The error names two ids. They are hashes of flags, and mean nothing to the user.
    if let Some(dir) = error.dir_of_another_group() {
        let what = format!(
            "{} belongs to a group with another --name, --algorithm or other ids in --peers; \
             nothing was changed; give the earlier values, or start a new group: stop all nodes, \
             and give each an empty --dir and the last epoch as --epochs-above",
            dir.display()
        );
        return Failure::new(Exit::Data, what);
    }
    let exit = match error {
        Error::Peers(error) => return error.into(),
        Error::Start(error) => return error.into(),
        Error::Senseless(_) => Exit::Usage,
        Error::Ended(_) => Exit::No,
        Error::Command(_) | Error::Stopped(_) => Exit::Fatal,
    };
    Failure::new(exit, error)
}
