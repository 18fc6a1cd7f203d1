//! `synod sim canaries`: injects bugs by disabling one safety rule at a time, and reports how soon
//! random runs find each.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use comfy_table::ContentArrangement;
use indicatif::{ProgressBar, ProgressStyle};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{interrupt, outln};
use synod_harness::report::{bug_as_json, bug_as_row, write};
use synod_harness::sim::{Found, InjectedBug, Subject};
use synod_sim::Swarm;

use super::kits::SUBJECTS;
use super::sim::write_failure;
use super::subject::SubjectParser;

#[derive(Args, Debug)]
pub(crate) struct InjectedBugsArgs {
    /// Only the rules of this protocol, and of the store on it if it is a log [default: all]
    #[arg(value_parser = SubjectParser)]
    protocol: Option<Subject>,
    /// Only this rule
    #[arg(long)]
    rule: Option<String>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Number of seeds to try for each rule
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..1 << 40))]
    seeds: u64,
    /// Number of threads [default: all]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Time limit for shrinking each failing run; 0 disables shrinking
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    shrink_seconds: u64,
    /// Write the decisions of the smaller runs to this directory, as PROTOCOL-RULE.decisions
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Print one JSON object per rule, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &InjectedBugsArgs) -> Result<Exit> {
    let bugs = bugs(args)?;
    let end = args.seed.checked_add(args.seeds).filter(|end| *end < u64::MAX - (1 << 20));
    let end =
        end.ok_or_else(|| Failure::usage("the range of seeds is too large; nothing was run"))?;
    let swarm = Swarm::new(args.seed..end);
    let swarm = Swarm { jobs: args.jobs.unwrap_or(swarm.jobs), ..swarm };
    let bar = if args.json { ProgressBar::hidden() } else { ProgressBar::new(bugs.len() as u64) };
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} rules, {elapsed}, {msg}");
    bar.set_style(style.expect("the template is valid"));
    // A panic is reported as the verdict of its run.
    std::panic::set_hook(Box::new(|_| {}));
    let mut results =
        table(&["protocol", "rule", "meaning", "seed", "broken", "draws", "events", "s"]);
    results.set_content_arrangement(ContentArrangement::Dynamic);
    interrupt::listen()?;
    let should_continue = || !interrupt::is_stop_requested();
    let (mut tried, mut missed) = (0, 0);
    for bug in &bugs {
        bar.set_message(format!("{} {}", bug.of, bug.rule()));
        let begin = Instant::now();
        let found = bug.find(&swarm, Duration::from_secs(args.shrink_seconds), &should_continue);
        let seconds = begin.elapsed().as_secs_f64();
        if found.is_none() && interrupt::is_stop_requested() {
            break;
        }
        tried += 1;
        missed += usize::from(found.is_none());
        keep(args, bug, found.as_ref())?;
        if args.json {
            print_json(&bug_as_json(bug, found.as_ref(), seconds));
        } else {
            results.add_row(bug_as_row(bug, found.as_ref(), seconds));
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    if !args.json {
        outln!("{results}\n\n{} of {tried} injected bugs were found", tried - missed);
    }
    Ok(if missed == 0 { Exit::Done } else { Exit::Missed })
}

/// The injected bugs that the arguments select.
fn bugs(args: &InjectedBugsArgs) -> Result<Vec<InjectedBug>> {
    let all = match args.protocol {
        Some(subject) => InjectedBug::all(&[subject]),
        None => InjectedBug::all(&SUBJECTS),
    };
    let Some(rule) = &args.rule else { return Ok(all) };
    let asked: Vec<_> = all.iter().filter(|bug| bug.rule() == rule).copied().collect();
    if asked.is_empty() {
        let names: Vec<_> = all.iter().map(InjectedBug::rule).collect();
        let names = names.join(", ");
        let what = format!("there is no rule {rule:?}; the rules are {names}; nothing was run");
        return Err(Failure::usage(what));
    }
    Ok(asked)
}

fn keep(args: &InjectedBugsArgs, bug: &InjectedBug, found: Option<&Found>) -> Result<()> {
    let small = found.and_then(|found| found.small.as_ref());
    let decisions = small.and_then(|small| small.run.decisions.as_ref());
    let (Some(dir), Some(decisions)) = (&args.keep, decisions) else { return Ok(()) };
    let file = format!("{}-{}.decisions", bug.of, bug.rule());
    let file = dir.join(file);
    write(&file, decisions).map_err(|error| write_failure(&file, &error))
}
