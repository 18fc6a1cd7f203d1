//! `synod bench elect`: how long elections take to replace a leader that was killed.

use clap::{Args, ValueEnum};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{block_on, interrupt, outln};
use synod_cluster::ports;
use synod_kit::bench::failure;

use crate::Algorithm;
use crate::kit::succession::{Plan, measure};

/// The arguments of `synod bench elect`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SuccessionArgs {
    /// The election algorithms; all if none is named
    #[arg(value_enum)]
    algorithms: Vec<Algorithm>,
    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=64))]
    nodes: u64,
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rounds: u32,
    /// Timeout after which a silent leader is replaced, in milliseconds
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(200..=3_600_000))]
    timeout_ms: u64,
    /// Print one JSON object per election, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &SuccessionArgs) -> Result<Exit> {
    interrupt::listen()?;
    block_on(measure_all(args)).map_err(|failure| failure.in_json(args.json))
}

async fn measure_all(args: &SuccessionArgs) -> Result<Exit> {
    let all = Algorithm::value_variants();
    let algorithms = if args.algorithms.is_empty() { all } else { &args.algorithms };
    let mut rows = table(&["election", "missed", "", "led", "", "all know", ""]);
    rows.add_row(["", "p50", "most", "p50", "most", "p50", "most"]);
    let program =
        synod_io::process::own_program().map_err(|error| Failure::new(Exit::Fatal, error))?;
    for algorithm in algorithms {
        let algorithm = algorithm.to_possible_value().expect("no value is hidden");
        let name = algorithm.get_name().to_owned();
        let plan = Plan {
            program: program.clone(),
            algorithm: name.clone(),
            ports: ports::free(args.nodes as usize)?,
            rounds: args.rounds,
            timeout_ms: args.timeout_ms,
        };
        let times = measure(&plan, &interrupt::stop_receiver()).await.map_err(failure)?;
        if times[0].is_empty() {
            break;
        }
        let figures = times.map(|times| [times.value_at_quantile(0.5), times.max()]);
        if args.json {
            let [missed, led, known] =
                figures.map(|[p50, most]| json!({ "p50": p50, "most": most }));
            print_json(
                &json!({ "election": name, "missed_ms": missed, "led_ms": led, "known_ms": known }),
            );
        }
        let figures = figures.into_iter().flatten().map(|figure| figure.to_string());
        rows.add_row([name].into_iter().chain(figures));
    }
    if !args.json {
        outln!("{rows}\n");
        outln!(
            "milliseconds from kill -9 of the leader of {} nodes, {}{} times each, with a leader \
             timeout of {} ms",
            args.nodes,
            if interrupt::is_stop_requested() { "up to " } else { "" },
            args.rounds,
            args.timeout_ms
        );
    }
    Ok(Exit::Done)
}
