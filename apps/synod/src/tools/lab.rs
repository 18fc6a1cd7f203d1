//! `synod lab`: serves the lab's page on loopback, and has the commands for students and teachers.

mod program;
mod teach;

use std::io::ErrorKind;

use clap::{Args, Subcommand};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{note, outln};
use synod_harness::sim::{lab_spec, open_in_lab};
use synod_lab::{Lab, Spec};
use synod_lab_server::Server;
use synod_trials::models::MODELS;

use super::kits::{self, SUBJECTS};
use crate::commands::ui::open;

/// The port that is tried first, so that bookmarks keep working.
const USUAL_PORT: u16 = 7600;

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct LabArgs {
    #[command(subcommand)]
    command: Option<LabCommand>,
    /// The system to open, such as raft, gossip or quorums, or a file of your own scenarios [default: the menu of all systems]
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
    Program(synod_course::Command),
    /// Step through a run that `lab test` or `lab check` has recorded, in a browser
    View(program::ViewArgs),
    #[command(flatten)]
    Teach(teach::TeachCommand),
}

/// The flags of the page's server.
#[derive(Args, Debug, Default)]
struct PageArgs {
    /// The port on 127.0.0.1; 0 selects a free one [default: 7600, or a free one if that is taken]
    #[arg(long, value_name = "P")]
    port: Option<u16>,
    /// Only print the address. Otherwise $BROWSER or the system's browser opens it
    #[arg(long)]
    no_open: bool,
}

pub(crate) async fn run(args: LabArgs) -> Result<Exit> {
    match args.command {
        Some(LabCommand::Program(command)) => return program::test(command).await,
        Some(LabCommand::View(view)) => return program::view(&view).await,
        Some(LabCommand::Teach(command)) => return teach::run(command, &systems()),
        None => {}
    }
    let systems = systems();
    let course = args.system.as_ref().map(|name| teach::course(name, &systems));
    let course = course.transpose()?.flatten();
    let system = args.system.filter(|_| course.is_none());
    let commands = args.link.or(system.map(|system| format!("open {system}")));
    if let Some(commands) = &commands {
        let checked = Lab::new(systems.clone()).execute(commands);
        checked.map_err(|error| Failure::usage(format!("{error}; the lab was not started")))?;
    }
    let server = args.page.bind().await?.with_course(course.unwrap_or_default());
    args.page.announce(&server.url(&commands.unwrap_or_default()));
    server.serve(systems, |path| synod_lab_server::file(path).map(Into::into)).await;
    Ok(Exit::Done)
}

impl PageArgs {
    async fn bind(&self) -> Result<Server> {
        let port = self.port.unwrap_or(USUAL_PORT);
        let server = match Server::bind(port).await {
            Err(error) if self.port.is_none() && error.kind() == ErrorKind::AddrInUse => {
                Server::bind(0).await
            }
            bound => bound,
        };
        server.map_err(|error| {
            Failure::usage(format!(
                "cannot listen on port {port}: {error}; choose another with --port"
            ))
        })
    }

    /// Prints the page's address, and opens it in a browser.
    fn announce(&self, url: &str) {
        outln!("{url}");
        if !self.no_open
            && let Err(why) = open(url)
        {
            note!("no browser was opened: {why}");
        }
        note!("The lab runs until you press Ctrl-C.");
    }
}

/// The lab's systems, followed by the entries that open runs of `swarm` and `explore`.
fn systems() -> Vec<Spec> {
    let listed = synod_lab_systems::with_services(&kits::listed(|kit| kit.lab));
    let swarms =
        SUBJECTS.iter().map(|subject| lab_spec(*subject, |setup| open_in_lab(setup, &SUBJECTS)));
    let runs = swarms.chain(MODELS.map(|model| model.spec()));
    // The logs have the same invariants in all three tools.
    let described = runs.map(|run| match listed.iter().find(|spec| spec.name == run.name) {
        Some(log) if run.picture == "log" => {
            Spec { title: log.title, invariants: log.invariants, ..run }
        }
        _ => run,
    });
    listed.iter().copied().chain(described).collect()
}
