//! `synod sim staleness`: what each N, W and R of the tunable store costs, and how often it reads an old value.

use clap::{Args, value_parser};
use serde_json::json;
use synod_cli::exit::{Exit, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_store_sim::staleness::{AFTER_MS, Staleness, TUNINGS, measure};

#[derive(Args, Debug)]
pub(crate) struct StalenessArgs {
    /// Number of reads behind each figure
    #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u32).range(1..=100_000))]
    reads: u32,
    /// Seed of the random number generator
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(&StalenessArgs { reads, seed, json }: &StalenessArgs) -> Result<Exit> {
    let [_, a, b, c] = AFTER_MS.map(|ms| format!("after {ms} ms"));
    let mut table = table(&["N", "W", "R", "write ms", "read ms", "stale at once", &a, &b, &c]);
    for tuning @ [n, w, r] in TUNINGS {
        let Staleness { stale, write, read } = measure(tuning, reads, seed);
        let times = [write, read].map(|time| time.as_secs_f64() * 1e3);
        if json {
            print_json(&json!({
                "n": n, "w": w, "r": r, "write_ms": times[0], "read_ms": times[1],
                "reads": reads, "after_ms": AFTER_MS, "stale": stale,
            }));
        }
        let shares =
            stale.map(|value| format!("{:.2} %", f64::from(value) * 100.0 / f64::from(reads)));
        table.add_row(
            [
                &tuning.map(|value| value.to_string())[..],
                &times.map(|value| format!("{value:.1}")),
                &shares,
            ]
            .concat(),
        );
    }
    if !json {
        outln!("{table}");
    }
    Ok(Exit::Done)
}
