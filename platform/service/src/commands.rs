//! The declaration of a service's part of the command line.

use std::ffi::OsString;
use std::fmt::Debug;
use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, Subcommand};
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_cluster::LocalOptions;
use synod_cluster::config::Setting;

/// A parsed command.
pub trait Run: Debug {
    /// Runs the command. One that keeps running writes its log in `log_format`.
    /// A failure reports what happened, and whether anything changed.
    fn run(self: Box<Self>, log_format: LogFormat) -> Result<Exit>;
}

type Parse = fn(&mut ArgMatches) -> clap::error::Result<Box<dyn Run>>;

/// A service's commands. Fields may be added, so end a literal with [`Commands::of`].
#[derive(Clone, Copy, Debug)]
pub struct Commands {
    /// Adds the commands to the program's definition.
    pub define: fn(Command) -> Command,
    pub has: fn(&str) -> bool,
    /// Converts the matches of one of the commands.
    pub parse: Parse,
    /// The places of the visible commands in `--help`.
    pub places: &'static [Place],
    /// Text that `--help` prints below the flags, by the path of the command.
    pub notes: &'static [(&'static str, &'static str)],
    /// The service's flags of `synod up`.
    pub up_flags: &'static [UpFlag],
    /// The service's flags of `synod up` that take a value.
    pub up_args: fn() -> Vec<Arg>,
    /// The settings that `synod up` writes into the nodes' files, given its arguments, the cluster's
    /// directory and its options. Called once, before anything is changed.
    pub up_settings: fn(&ArgMatches, &Path, &LocalOptions) -> Result<Vec<Setting>>,
    /// Runs before the command line is parsed. The process ends if it returns a code.
    pub intercept: fn() -> Option<ExitCode>,
    /// Rewrites the program's arguments before they are parsed.
    pub translate: fn(Vec<OsString>) -> Vec<OsString>,
    /// Whether a command may be process 1 of a container, which must reap orphans.
    pub may_be_init: bool,
    /// Ends the programs that outlived the node with this data directory, and returns their number.
    /// Called when a local cluster stops.
    pub end_programs: fn(&Path) -> usize,
}

impl Commands {
    /// Declares each variant of `C` as a command of the program.
    pub const fn of<C: Subcommand + Run + 'static>(places: &'static [Place]) -> Self {
        Self {
            define: C::augment_subcommands,
            has: C::has_subcommand,
            parse: |matches| Ok(Box::new(C::from_arg_matches_mut(matches)?)),
            places,
            notes: &[],
            up_flags: &[],
            up_args: Vec::new,
            up_settings: |_, _, _| Ok(Vec::new()),
            intercept: || None,
            translate: |args| args,
            may_be_init: false,
            end_programs: |_| 0,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Heading {
    /// "Learn"
    Learn,
    /// "Try"
    Try,
    /// "Run"
    Run,
    /// "Use a service"
    Use,
    /// "Operate a cluster"
    Operate,
    /// "Tools that need no cluster"
    Standalone,
    /// "Test and measure"
    Test,
}

impl Heading {
    /// Places a command below this heading.
    pub const fn at(self, rank: u16, command: &'static str) -> Place {
        Place { heading: self, rank, command }
    }
}

/// The place of a command in `synod --help`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Place {
    pub heading: Heading,
    /// Lower ranks come first. The program's own commands have 10, 20 and so on.
    pub rank: u16,
    pub command: &'static str,
}

/// A flag of `synod up` that takes no value.
#[derive(Clone, Copy, Debug)]
pub struct UpFlag {
    /// The name, without dashes.
    pub name: &'static str,
    pub help: &'static str,
    /// The flag's effect on the cluster's files.
    pub effect: Effect,
}

#[derive(Clone, Copy, Debug)]
pub enum Effect {
    /// Sets the key with the flag's name to `true` in this service's table. The flag is refused
    /// unless the command names the service.
    ModeOf(&'static str),
    /// Calls a function before the nodes start, with the cluster's directory, its options, and
    /// whether the flag was given.
    Prepare(fn(&Path, &LocalOptions, bool) -> Result<()>),
}
