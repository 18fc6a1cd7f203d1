//! The command line of `synod demo`, and the text around a story.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anstyle::{AnsiColor, Style};
use clap::Args;
use synod_catalogue::{SYSTEMS, System, demo_list, find_demo};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::{self, is_stop_requested};
use synod_cli::outln;
use synod_cli::output::table;
use synod_io::process::own_program;

use crate::demo::{Demo, cannot, print_wrapped};
use crate::for_real::ForReal;
use crate::keep;
use crate::stories::{self, GUEST, Story};

/// The arguments of `synod demo`.
#[derive(Args, Debug)]
pub struct DemoArgs {
    /// The system, by any of its names, or `all` [default: list the systems]
    name: Option<String>,
    /// Wait for Enter between the steps
    #[arg(long, requires = "name")]
    step: bool,
    /// Leave the processes running, and print commands to try
    #[arg(long, requires = "name")]
    keep: bool,
    /// Write the WebAssembly server of the demo vmware-ft to this file, and run nothing
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "step", "keep"])]
    save_guest: Option<PathBuf>,
    /// Run the demo in this process, which then keeps its processes: --keep passes this
    #[arg(long, hide = true, requires = "keep")]
    keeper: bool,
    /// Recommend `cargo lab`: the programs of `cargo demo` have no lab
    #[arg(long, hide = true)]
    from_cargo: bool,
    /// Run the story's own process, with these arguments
    #[arg(long, hide = true, requires = "name", num_args = 1..)]
    child: Vec<String>,
    /// Run the servers and commands from this program: tests pass one that gives wrong answers
    #[arg(long, hide = true)]
    program: Option<PathBuf>,
}

/// Runs the command.
/// Fails if the name is unknown, or a demo fails.
pub fn run(args: &DemoArgs) -> Result<Exit> {
    if let Some(file) = &args.save_guest {
        return save_guest(file);
    }
    let Some(name) = &args.name else {
        outln!("{}", demo_list("synod demo"));
        return Ok(Exit::Done);
    };
    if name.eq_ignore_ascii_case("all") {
        return run_all(args);
    }

    let system = find_demo(name).map_err(Failure::usage)?;
    let story = stories::find(system)
        .map_err(|why| Failure::usage(format!("the demo {} cannot run: {why}", system.name)))?;
    if !args.child.is_empty() {
        let child = story.child.ok_or_else(|| Failure::usage("this demo has no own process"))?;
        return child(&args.child).map(|()| Exit::Done);
    }

    if args.keep && matches!(story.for_real, ForReal::Library(_)) {
        let what = format!("no command can use the processes of {}; omit --keep", system.name);
        return Err(Failure::usage(what));
    }

    interrupt::listen()?;
    if args.keep && !args.keeper {
        return keep::start_keeper();
    }
    let demo = play(system, story, args)?;
    print_further_steps(system, story, args.from_cargo);
    if args.keep {
        keep::detach(&demo)?;
    }
    Ok(Exit::Done)
}

/// Writes the guest, unless the file exists with other contents.
fn save_guest(file: &Path) -> Result<Exit> {
    if !std::fs::read(file).is_ok_and(|contents| contents == GUEST) {
        File::create_new(file).and_then(|mut new| new.write_all(GUEST)).map_err(|error| {
            Failure::new(Exit::NotDone, format!("cannot create {}: {error}", file.display()))
        })?;
    }
    Ok(Exit::Done)
}

/// Plays a story, and returns its demo with the processes still running.
fn play(system: &'static System, story: &Story, args: &DemoArgs) -> Result<Demo> {
    let program = args.program.as_ref().map_or_else(own_program, std::path::absolute);
    let program = program.map_err(cannot("find the program"))?;
    let demo = Demo::new(system.name, &program, args.step)?;
    let begin = Instant::now();

    print_wrapped("", Style::new().bold(), system.title);
    print_wrapped("", Style::new(), story.problem);
    (story.play)(&demo)?;

    let green = AnsiColor::Green.on_default().bold();
    outln!("\n{green}Passed{green:#} in {} s.", begin.elapsed().as_secs());
    Ok(demo)
}

fn print_further_steps(system: &System, story: &Story, from_cargo: bool) {
    let place = if from_cargo { "" } else { ", in synod's repository" };
    outln!("Read:       {}{place}", system.page);
    if let Some((name, scenario)) = system.lab.first() {
        let lab = if from_cargo { "cargo" } else { &short_program_name() };
        outln!("In the lab: {lab} lab {name}, with the scenario {scenario}");
    }
    story.for_real.print(system.name, &short_program_name());
}

/// The name by which a shell runs this program from the current folder.
fn short_program_name() -> String {
    let name = synod_cli::program::program();
    let here = std::env::current_dir().unwrap_or_default();
    match Path::new(name).strip_prefix(here) {
        // A shell would look a single word up in the PATH.
        Ok(inner) if inner.components().count() > 1 => inner.display().to_string(),
        _ => name.to_owned(),
    }
}

fn run_all(args: &DemoArgs) -> Result<Exit> {
    if args.keep || !args.child.is_empty() {
        return Err(Failure::usage("--keep needs the name of one system"));
    }
    interrupt::listen()?;

    let mut verdicts = table(&["system", "verdict"]);
    let mut exit = Exit::Done;
    for system in SYSTEMS {
        let verdict = match stories::find(system).map(|story| play(system, story, args).map(drop)) {
            Err(why) => format!("left out: {why}"),
            Ok(Err(failure)) if is_stop_requested() => return Err(failure),
            Ok(Err(failure)) => {
                failure.report();
                outln!("");
                // A wrong outcome matters more than a demo that could not run to its end.
                exit = if exit == Exit::Violation { exit } else { failure.exit };
                format!("FAILED: {}", failure.what)
            }
            Ok(Ok(())) => {
                outln!("");
                "passed".to_owned()
            }
        };
        verdicts.add_row([system.name, &verdict]);
    }
    outln!("{}", verdicts.trim_fmt());
    Ok(exit)
}
