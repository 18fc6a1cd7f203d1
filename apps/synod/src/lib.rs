//! The `synod` binary: parses the command line and runs the command.
//!
//! `cli` defines the arguments. `commands` dispatches them,
//! and `tools` has simulators, checkers and benchmarks. `arguments` reorders flags, `aliases`,
//! `timeout` and `units` make all commands take the same words, and `hints` answers wrong guesses.
//! `help` describes the commands. Shared helpers are in [`synod_cli`]. Services declare their own
//! commands, and the table in [`synod_host`] registers them, each behind a feature of this crate.

mod aliases;
mod arguments;
mod cli;
mod commands;
#[cfg(all(test, feature = "default"))]
mod conventions;
mod features;
mod help;
mod hints;
mod timeout;
#[cfg(feature = "tools")]
mod tools;
mod units;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::FromArgMatches;
use synod_cli::{exit, output};

/// The program's version, with the commit if the build knew it.
const VERSION: &str = env!("SYNOD_VERSION");
/// The text of `--version`. Scripts read its first line, so the features have a line of their own.
const LONG_VERSION: &str = concat!(env!("SYNOD_VERSION"), "\nfeatures: ", env!("BUILT_FEATURES"));

pub fn main() -> ExitCode {
    let code = run();
    synod_logging::finish();
    code
}

fn run() -> ExitCode {
    synod_host::declare_services();
    #[cfg(feature = "ops")]
    synod_ops::BACKUP_TABLE.declare();
    if let Err(failure) = synod_cli::access::check_environment() {
        failure.report();
        return failure.exit.into();
    }
    if let Some(code) = commands::DECLARED.iter().find_map(|service| (service.intercept)()) {
        return code;
    }

    let args = std::env::args_os().collect();
    let args = commands::DECLARED.iter().fold(args, |args, service| (service.translate)(args));
    // The help and the hints after an error need the definition of all commands.
    let cli = match parse_for_service(&args).map_or_else(|| parse_or_explain(args), Ok) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    match run_command(cli) {
        Ok(exit) if output::is_lost() => {
            let what = "the output could not be written (is the device full?)";
            exit::Failure::new(exit::Exit::Untold, what).report();
            match exit {
                exit::Exit::Done => exit::Exit::Untold.into(),
                other => other.into(),
            }
        }
        Ok(exit) => exit.into(),
        Err(mut failure) => {
            synod_cli::target::explain(&mut failure);
            failure.report();
            // Waits for pending output. The result is ignored, since the exit code already reports
            // a failure.
            output::is_lost();
            failure.exit.into()
        }
    }
}

fn run_command(cli: cli::Cli) -> exit::Result<exit::Exit> {
    #[cfg(feature = "auth")]
    let start = std::time::Instant::now();
    let outcome = commands::run(cli);
    #[cfg(feature = "auth")]
    synod_ops::setup::refresh_members(start.elapsed());
    outcome
}

/// Parses a valid command of a service, without defining the other commands.
fn parse_for_service(args: &[OsString]) -> Option<cli::Cli> {
    let command = help::command_of_service(args)?;
    let args = arguments::reorder(args.to_vec(), &command);
    parse(command, &args).ok()
}

/// Parses any command, or prints the help or the error.
fn parse_or_explain(args: Vec<OsString>) -> Result<cli::Cli, ExitCode> {
    let mut command = help::command();
    let args = arguments::reorder(args, &command);
    let asks_for_help =
        ["--help", "-h", "help"].iter().any(|word| arguments::has_flag(&args, word));
    if asks_for_help || args.len() < 2 {
        command = help::shared::hide(command);
    }
    parse(command, &args).map_err(|error| wrong_usage(&hints::improve(error, &args), &args))
}

/// As `Cli::try_parse_from`, which would describe all commands a second time.
fn parse(mut command: clap::Command, args: &[OsString]) -> Result<cli::Cli, clap::Error> {
    let mut args = args.to_vec();
    let mut matches = loop {
        match command.try_get_matches_from_mut(&args) {
            Err(error) if units::convert(&error, &mut args) => {}
            parsed => break parsed?,
        }
    };
    if let Some(timeout_ms) = timeout::given_ms(&matches) {
        let fresh = help::command_of_service(&args).unwrap_or_else(help::command);
        command = timeout::apply(fresh, timeout_ms);
        matches = command.try_get_matches_from_mut(&args)?;
    }
    cli::Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Prints a usage error or the help text. With `--json`, an error is printed as JSON.
fn wrong_usage(error: &clap::Error, args: &[OsString]) -> ExitCode {
    if error.use_stderr() && arguments::has_flag(args, "--json") {
        exit::Failure::report_usage(&error.render().to_string());
    } else {
        // The output may be closed.
        error.print().ok();
    }
    if error.use_stderr() { exit::Exit::Usage.into() } else { exit::Exit::Done.into() }
}
