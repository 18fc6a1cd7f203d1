//! `synod explore`: every history of a small cluster.

use std::fs::File;
use std::num::{NonZeroU8, NonZeroUsize};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::PossibleValuesParser;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::program::program;
use synod_cli::{interrupt, outln};
use synod_engine::Without;
use synod_explore::{Budget, End, Exploration, Findings, Limits, Network, Trail};
use synod_trials::models::{MODELS, Model, Outcome, Size};

use super::sim::this_program;
use crate::VERSION;

mod follow;

#[derive(Args, Debug)]
pub(crate) struct ExploreArgs {
    /// The protocols to explore [default: all, one after the other]
    #[arg(value_parser = PossibleValuesParser::new(MODELS.map(|model| model.name)))]
    protocols: Vec<String>,
    #[command(flatten)]
    size: SizeArgs,
    /// Disable this safety rule, to see the violation found; `synod explore PROTOCOL --without
    /// help` lists them
    #[arg(long, value_name = "RULE")]
    without: Option<String>,
    /// Give up a size after this number of minutes
    #[arg(long, value_name = "M", default_value_t = 15)]
    minutes: u32,
    /// Give up a size after this number of states; each queued state takes one to three kilobytes
    #[arg(long, value_name = "N", default_value_t = 3_000_000)]
    states: usize,
    /// Number of threads [default: all]
    #[arg(long)]
    jobs: Option<NonZeroU8>,
    /// Write the shortest failing history to this file, as a scenario
    #[arg(long, value_name = "FILE")]
    script: Option<PathBuf>,
    /// Replay the history in this file instead of exploring, and print the result of each step
    #[arg(long, value_name = "FILE", conflicts_with = "script")]
    follow: Option<PathBuf>,
    /// Print one JSON object per size, for programs
    #[arg(long)]
    json: bool,
}

/// Omitted options take their values from the protocol's model.
#[derive(Args, Debug, Default, PartialEq)]
#[command(
    next_help_heading = "Bounds on one history [default: several sizes, depending on the protocol]"
)]
struct SizeArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: Option<u8>,
    /// Requests of local users
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=64))]
    requests: Option<u8>,
    /// Timers that fire
    #[arg(long, value_name = "N")]
    timeouts: Option<u8>,
    /// Nodes that crash; each may start again at any time
    #[arg(long, value_name = "N")]
    crashes: Option<u8>,
    /// Datagrams that are lost
    #[arg(long, value_name = "N")]
    losses: Option<u8>,
    /// Datagrams that arrive twice
    #[arg(long, value_name = "N")]
    duplicates: Option<u8>,
    /// Disks that stall for a while
    #[arg(long, value_name = "N")]
    stalls: Option<u8>,
    /// The network model: links keep their order and end with a crash, each of their lanes keeps
    /// its own order, datagrams arrive in any order
    #[arg(long, value_name = "links|lanes|datagrams")]
    network: Option<Network>,
    /// Start with an established leader instead of freshly started nodes
    #[arg(long)]
    settled: bool,
}

impl SizeArgs {
    /// All sizes of the model or, if any option is given, its first size with those overrides.
    fn of(&self, model: &Model) -> Result<Vec<Size>> {
        if *self == Self::default() {
            return Ok(model.sizes.to_vec());
        }
        let Size { nodes, requests, network, budget, .. } = model.sizes[0];
        let size = Size {
            nodes: self.nodes.unwrap_or(nodes),
            requests: self.requests.unwrap_or(requests),
            network: self.network.unwrap_or(network),
            budget: Budget {
                timeouts: self.timeouts.unwrap_or(budget.timeouts),
                crashes: self.crashes.unwrap_or(budget.crashes),
                losses: self.losses.unwrap_or(budget.losses),
                duplicates: self.duplicates.unwrap_or(budget.duplicates),
                stalls: self.stalls.unwrap_or(budget.stalls),
            },
            is_settled: self.settled,
        };
        let of_datagrams = size.budget.losses > 0 || size.budget.duplicates > 0;
        if size.network != Network::Datagrams && of_datagrams {
            let what = "links neither lose nor duplicate messages: --losses and --duplicates need \
                --network datagrams; nothing was run";
            return Err(Failure::usage(what));
        }
        Ok(vec![size])
    }
}

pub(crate) fn run(args: &ExploreArgs) -> Result<Exit> {
    explore_or_follow(args).map_err(|failure| failure.in_json(args.json))
}

fn explore_or_follow(args: &ExploreArgs) -> Result<Exit> {
    let named = |name: &String| Model::named(name).expect("clap accepts only known names");
    let models: Vec<Model> = match &args.protocols[..] {
        [] => MODELS.to_vec(),
        names => names.iter().map(named).collect(),
    };
    let of_one = args.without.is_some() || args.script.is_some() || args.follow.is_some();
    if models.len() != 1 && of_one {
        let what = "--without, --script and --follow need exactly one protocol; nothing was run";
        return Err(Failure::usage(what));
    }
    if let Some(file) = &args.follow {
        return follow::run(args, &models[0], file);
    }
    let clusters = |model: &Model| -> Result<Vec<_>> {
        let sizes = args.size.of(model)?.into_iter();
        sizes.map(|size| Ok((size, cluster(args, model, size)?))).collect()
    };
    let clusters: Vec<_> = models.iter().map(clusters).collect::<Result<_>>()?;
    if let Some(file) = &args.script {
        // The file is created now, so that an error does not come after minutes of work.
        let created = File::create(file);
        created.map_err(|error| {
            Failure::usage(format!("{}: {error}; nothing was run", file.display()))
        })?;
    }
    if !args.json {
        outln!("{}", Outcome::heading());
    }
    interrupt::listen()?;
    let (mut exit, mut trails, mut has_reported) = (Exit::Done, String::new(), false);
    for (model, clusters) in models.iter().zip(&clusters) {
        for (size, cluster) in clusters {
            // The first search is reported even after an immediate interrupt.
            if has_reported && interrupt::is_stop_requested() {
                exit = worse(exit, Exit::Undecided);
                break;
            }
            has_reported = true;
            let begin = Instant::now();
            let found = explore(args, model, cluster);
            let seconds = begin.elapsed().as_secs_f64();
            let outcome = Outcome { model, size: *size, found: &found, seconds };
            if args.json {
                let mut object = outcome.as_json();
                object["version"] = json!(VERSION);
                if let Some(trail) = &found.broken {
                    object["broken"]["lab"] = lab_command(args, model, *size, trail).into();
                }
                print_json(&object);
            } else {
                outln!("{outcome}");
            }
            exit = worse(exit, exit_of_findings(&found));
            if let Some(trail) = &found.broken {
                trails.extend(["\n", &describe_trail(args, model, *size, trail)?]);
                break;
            }
        }
    }
    match &args.script {
        // An empty file is left at worst.
        Some(file) if trails.is_empty() => drop(std::fs::remove_file(file)),
        _ if args.json || trails.is_empty() => {}
        _ => outln!("{trails}"),
    }
    Ok(exit)
}

/// A cluster of this size, without the rule that is to be broken.
fn cluster(args: &ExploreArgs, model: &Model, size: Size) -> Result<Exploration> {
    let missing: Vec<&str> = args.without.as_deref().into_iter().collect();
    let rules = Without::named(model.rules, &missing).map_err(|error| {
        let names = model.rules.join(", ");
        Failure::usage(format!("{error}; {} has the rules {names}; nothing was run", model.name))
    })?;
    let cluster = model.cluster(size, rules);
    if size.is_settled && !cluster.has_goal() {
        let what = format!("{} does not settle by itself; nothing was run", model.name);
        return Err(Failure::usage(what));
    }
    Ok(cluster)
}

fn explore(args: &ExploreArgs, model: &Model, exploration: &Exploration) -> Findings {
    let all = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    let time = Duration::from_secs(60 * u64::from(args.minutes));
    let jobs = args.jobs.map_or(all, NonZeroUsize::from);
    let limits = Limits { jobs, states: args.states, time };
    let bar = if args.json { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    let style = ProgressStyle::with_template("{spinner} {msg}: {pos} states, {elapsed}");
    bar.set_style(style.expect("the template is valid"));
    bar.set_message(model.name);
    let found = exploration.explore_while(limits, &mut |states| {
        bar.set_position(states as u64);
        !interrupt::is_stop_requested()
    });
    bar.finish_and_clear();
    found
}

fn exit_of_findings(found: &Findings) -> Exit {
    match &found.broken {
        Some(trail) => exit_of_end(&trail.end),
        None if found.is_complete => Exit::Done,
        None => Exit::Undecided,
    }
}

fn exit_of_end(end: &End) -> Exit {
    match end {
        End::Broken(_) | End::Late(_) => Exit::Violation,
        End::Stuck => Exit::Stalled,
    }
}

/// The more severe exit code: a violation, then a stall, then an undecided result.
fn worse(a: Exit, b: Exit) -> Exit {
    let order = [Exit::Violation, Exit::Stalled, Exit::Undecided];
    order.into_iter().find(|exit| [a, b].contains(exit)).unwrap_or(Exit::Done)
}

/// Describes a failing history and how to replay it.
fn describe_trail(args: &ExploreArgs, model: &Model, size: Size, trail: &Trail) -> Result<String> {
    let script = model.scenario(size, trail);
    let lab = format!("open it in the lab: {}", lab_command(args, model, size, trail));
    let Some(file) = &args.script else {
        return Ok(format!("{script}# {}\n# {lab}", trail.end));
    };
    std::fs::write(file, &script)
        .map_err(|error| Failure::new(Exit::Untold, format!("{}: {error}", file.display())))?;
    let (file, name) = (file.display(), model.name);
    let without =
        args.without.as_ref().map(|rule| format!(" --without {rule}")).unwrap_or_default();
    // A scenario does not show what happens after its last command.
    let replay = match &trail.end {
        End::Broken(_) => format!("{} sim script {file}{without}", program()),
        _ => format!("{} explore {name}{without} --follow {file}", program()),
    };
    let steps = trail.commands.len();
    Ok(format!("{}\n{lab}\nafter {steps} commands; to replay it: {replay}", trail.end))
}

fn lab_command(args: &ExploreArgs, model: &Model, size: Size, trail: &Trail) -> String {
    this_program().lab_command(&model.failure_link(size, args.without.as_deref(), trail))
}
