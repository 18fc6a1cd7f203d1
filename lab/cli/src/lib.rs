//! The commands of `synod lab`: the lab's page on loopback, and the commands for students and teachers.
//!
//! Two programs run them: `synod`, and the small `synod-lab` of this crate, which `cargo lab` builds.
//! That build must take at most three minutes on two cores. This crate therefore uses no server, and
//! not `synod-cli`, which depends on the runtime. A [`Host`] supplies what differs between the programs.

mod page;
mod program;
mod site;
mod teach;

use std::fmt::Display;
use std::io::Write;

use clap::{Args, Subcommand};
use synod_lab::{Lab, Spec};
use synod_lab_systems::CATALOGUE;

use page::PageArgs;

/// The arguments of `synod lab`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LabArgs {
    #[command(subcommand)]
    command: Option<LabCommand>,
    /// The system to open, such as Raft, GFS or Mesos, or a file of your own scenarios [default: the menu of all systems]
    system: Option<String>,
    /// Open the moment that these commands of the lab lead to; a failing `swarm` or `explore` prints them
    #[arg(long, value_name = "COMMANDS", conflicts_with = "system")]
    link: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

#[derive(Subcommand, Debug)]
enum LabCommand {
    #[command(flatten)]
    Program(synod_lab_tester::Command),
    /// Step through a run that `lab test` or `lab check` has recorded, in a browser
    View(program::ViewArgs),
    #[command(flatten)]
    Teach(teach::TeachCommand),
}

/// The parts that the program around the commands supplies.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// The systems that the lab can open.
    pub systems: fn() -> Vec<Spec>,
    /// Prints a line to standard output.
    pub print: fn(&str),
}

/// The exit codes of the commands. They have the numbers and names of `synod_cli::exit::Exit`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    Done = 0,
    No = 1,
    Usage = 2,
    NotDone = 3,
    Fatal = 8,
    Violation = 9,
    Stalled = 12,
    Crash = 13,
    Undecided = 14,
    Parted = 15,
}

#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    /// The cause, whether anything changed, and the remedy.
    pub message: String,
}

impl Failure {
    fn new(exit: Exit, message: impl Display) -> Self {
        Self { exit, message: message.to_string() }
    }
}

type Result<T> = std::result::Result<T, Failure>;

/// Runs a command. One that serves the page returns only if it cannot start.
/// Errors: the command could not do its work. A student's program that fails its test is no error.
pub async fn run(args: LabArgs, host: Host) -> Result<Exit> {
    match args.command {
        Some(LabCommand::Program(command)) => return program::test(command, host).await,
        Some(LabCommand::View(view)) => return program::view(&view, host).await,
        Some(LabCommand::Teach(command)) => return teach::run(command, host),
        None => {}
    }

    let systems = (host.systems)();
    let course = args.system.as_ref().map(|name| teach::course(name, &systems));
    let course = course.transpose()?.flatten();
    let system = args.system.filter(|_| course.is_none());
    let commands = args.link.or(system.map(|system| format!("open {system}")));
    if let Some(commands) = &commands {
        Lab::new(systems.clone()).with_catalogue(CATALOGUE).execute(commands).map_err(|error| {
            Failure::new(Exit::Usage, format!("{error}; the lab was not started"))
        })?;
    }

    let server = args.page.bind().await?.with_course(course.unwrap_or_default());
    args.page.announce(&server.url(&commands.unwrap_or_default()), host);
    server.with_catalogue(CATALOGUE).serve(systems, page::file).await;
    Ok(Exit::Done)
}

/// Prints a line to standard error. A closed pipe must not end the command, so errors are ignored.
fn note(line: impl Display) {
    writeln!(std::io::stderr(), "{line}").ok();
}
