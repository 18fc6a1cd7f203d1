//! `synod sim mit`: the lab tests of MIT's course, many times, with the table that students know from dstest.

use std::num::NonZeroUsize;
use std::time::Instant;

use clap::{Args, ValueEnum};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, write_bytes};
use synod_cli::program::program;
use synod_cli::{interrupt, outln};
use synod_engines::EngineName;
use synod_error::{ErrorMessage, message};
use synod_harness::report::as_json;
use synod_kit::command::{exit, injected, rows};
use synod_kv_sim::lab_tests::report::{self, Batch, failures};
use synod_kv_sim::lab_tests::{SCENARIOS, Scenario, Setting};
use synod_sim::{Kind, Report, Swarm};

#[derive(Args, Debug)]
pub(crate) struct MitArgs {
    /// The scenarios, by their names in the course; all if none is named
    #[arg(value_name = "NAME", value_parser = scenario)]
    names: Vec<&'static str>,
    /// Run only this lab of the 2021 course: 2 is the replicated log, 3 the key-value service
    #[arg(long, value_parser = clap::value_parser!(u8).range(2..=3))]
    lab: Option<u8>,
    /// The replicated log to test [default: all]
    #[arg(long, value_enum)]
    engine: Option<EngineName>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Number of seeds per scenario
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1 << 32))]
    seeds: u64,
    /// Number of threads [default: all]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Disable this safety rule, to see the violation found; needs --engine
    #[arg(long, value_name = "RULE", requires = "engine")]
    without: Option<String>,
    /// Make one run, and print everything that happens; needs one scenario and --engine
    #[arg(long, requires_all = ["names", "engine"], conflicts_with = "seeds")]
    trace: bool,
    /// Make one run, and describe it in sentences; needs one scenario and --engine
    #[arg(long, requires_all = ["names", "engine"], conflicts_with_all = ["seeds", "trace", "json"])]
    narrate: bool,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

fn scenario(name: &str) -> std::result::Result<&'static str, ErrorMessage> {
    Scenario::named(name).map(|scenario| scenario.name).ok_or_else(|| {
        let names: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        message!("there is no such scenario; there are {}", names.join(", "))
    })
}

pub(crate) fn run(args: &MitArgs) -> Result<Exit> {
    let lab = args.lab.map(|lab| lab.to_string()).unwrap_or_default();
    let is_selected = |scenario: &&Scenario| {
        scenario.part.starts_with(&lab)
            && (args.names.is_empty() || args.names.contains(&scenario.name))
    };
    let scenarios: Vec<&Scenario> = SCENARIOS.iter().filter(is_selected).collect();
    if scenarios.is_empty() {
        return Err(Failure::usage("no scenario of that name is in that lab; nothing was run"));
    }
    let engines = match &args.engine {
        Some(engine) => std::slice::from_ref(engine),
        None => EngineName::value_variants(),
    };
    if args.trace || args.narrate {
        return trace(args, &scenarios, engines[0]);
    }
    // A panic is reported as the verdict of its run.
    std::panic::set_hook(Box::new(|_| {}));
    interrupt::listen()?;
    let begin = Instant::now();
    let batches = engines.iter().map(|engine| batch(args, &scenarios, *engine));
    let batches = batches.collect::<Result<Vec<_>>>()?;
    let seconds = begin.elapsed().as_secs_f64();
    if args.json {
        let engines = report::as_json(&batches);
        let version = env!("CARGO_PKG_VERSION");
        print_json(&json!({ "version": version, "seconds": seconds, "engines": engines }));
    } else {
        print_batches(args, &scenarios, &batches, seconds);
    }
    let worst = batches.iter().map(|batch| batch.summary.worst()).max();
    Ok(exit(worst.unwrap_or(Kind::Ok)))
}

fn setting(args: &MitArgs, engine: EngineName, seed: u64) -> Result<Setting> {
    let injected =
        injected(synod_kv_sim::subject(engine), args.without.as_deref().unwrap_or("nothing"))?;
    Ok(Setting { engine, injected, seed, trace: args.trace })
}

fn trace(args: &MitArgs, scenarios: &[&Scenario], engine: EngineName) -> Result<Exit> {
    let [scenario] = scenarios else {
        let flag = if args.narrate { "--narrate" } else { "--trace" };
        return Err(Failure::usage(format!("{flag} needs exactly one scenario; nothing was run")));
    };
    let setting = setting(args, engine, args.seed)?;
    let (report, trace) =
        if args.narrate { scenario.narrate(setting) } else { scenario.run(setting) };
    write_bytes(trace.unwrap_or_default().as_bytes());
    if args.json {
        print_json(&as_json(&report));
    } else {
        outln!("{report}");
    }
    Ok(exit(report.verdict.kind()))
}

fn batch(args: &MitArgs, scenarios: &[&Scenario], engine: EngineName) -> Result<Batch> {
    let setting = setting(args, engine, args.seed)?;
    let count = scenarios.len() as u64;
    let runs = Swarm::new(0..count * args.seeds);
    let swarm = Swarm { jobs: args.jobs.unwrap_or(runs.jobs), max_failures: usize::MAX, ..runs };
    let summary = swarm.run_while(
        || !interrupt::is_stop_requested(),
        |run| {
            let seed = args.seed.wrapping_add(run / count);
            scenarios[(run % count) as usize].run(Setting { seed, ..setting }).0
        },
    );
    Ok(Batch { engine, summary })
}

fn print_batches(args: &MitArgs, scenarios: &[&Scenario], batches: &[Batch], seconds: f64) {
    outln!("{}\n", rows(&report::rows(scenarios, batches)));
    for (engine, report) in failures(batches) {
        outln!("{}: {} on {engine}, {report}", report.verdict.kind().name(), report.mix);
        outln!(
            "  run it again, with {}: {}",
            env!("CARGO_PKG_VERSION"),
            replay_command(args, engine, report)
        );
    }
    let runs: u64 = batches.iter().map(|batch| batch.summary.runs).sum();
    outln!("{runs} runs in {seconds:.0} s, {} failures", failures(batches).count());
}

/// The command that replays a run with its trace.
fn replay_command(args: &MitArgs, engine: EngineName, report: &Report) -> String {
    let rule = args.without.iter().map(|rule| format!(" --without {rule}"));
    let rule: String = rule.collect();
    let (program, scenario, seed) = (program(), report.mix, report.seed);
    format!("{program} sim mit {scenario} --engine {engine}{rule} --seed {seed} --trace")
}
