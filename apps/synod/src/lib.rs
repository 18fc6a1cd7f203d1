//! The one binary: parse, wire, run.
//!
//! `cli` says what can be typed; `commands` has a module for each subcommand that serves, or talks to who serves, `tools`
//! for simulators, judges and benchmarks; `words` says in what order flags may be typed. What all commands share is
//! [`synod_cli`], and the commands of other services are crates on top of that, each a feature of this one.

mod cli;
mod commands;
#[cfg(feature = "tools")]
mod tools;
mod words;

pub use synod_engines as engines;
#[cfg(feature = "tools")]
pub use synod_network as network;
#[cfg(feature = "tools")]
pub use synod_simulations::{compare, lab_tests, sim};

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use synod_cli::{exit, output};

/// Which program this is: its version and, where the build knew it, the commit.
const VERSION: &str = env!("SYNOD_VERSION");

/// Runs the command line of this process.
#[must_use]
pub fn main() -> ExitCode {
    let code = run();
    synod_logging::finish();
    code
}

fn run() -> ExitCode {
    #[cfg(feature = "tasks")]
    if std::env::args_os().skip(1).eq(["tasks", "executor"]) {
        return synod_tasks_cli::execute();
    }
    let words = std::env::args_os();
    #[cfg(feature = "job")]
    let words = synod_job_cli::hadoop::translated(words);
    let command = cli::Cli::command();
    let words = words::in_order(words, &command);
    let cli = match parse(command, words) {
        Ok(cli) => cli,
        Err(mut error) => {
            words::hint(&mut error, &cli::Cli::command());
            return wrong_usage(&error);
        }
    };
    match commands::run(cli) {
        Ok(exit) if output::is_lost() => {
            let what = "what this command had to tell could not be written (is the device full?)";
            exit::Failure::new(exit::Exit::Untold, what).report();
            match exit {
                exit::Exit::Done => exit::Exit::Untold.into(),
                other => other.into(),
            }
        }
        Ok(exit) => exit.into(),
        Err(failure) => {
            failure.report();
            // Its last words may still be on their way. That it failed, the exit code says anyhow.
            output::is_lost();
            failure.exit.into()
        }
    }
}

/// As `Cli::try_parse_from`, which would describe all commands a second time.
fn parse(mut command: clap::Command, words: Vec<OsString>) -> Result<cli::Cli, clap::Error> {
    let mut matches = command.try_get_matches_from_mut(words)?;
    cli::Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// What was typed makes no sense, or asks for help: says so as usual, or to programs in their way.
fn wrong_usage(error: &clap::Error) -> ExitCode {
    if error.use_stderr() && std::env::args_os().any(|word| word == "--json") {
        exit::Failure::tell_usage(&error.render().to_string());
    } else {
        // Whoever reads may have gone.
        error.print().ok();
    }
    if error.use_stderr() { exit::Exit::Usage.into() } else { exit::Exit::Done.into() }
}
