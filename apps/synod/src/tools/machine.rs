//! `synod bench machine`: the limits of this machine's disk, loopback and memory, as a baseline for
//! the other benchmarks.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_kit::bench::machine::{Machine, Times, measure};

/// The arguments of `synod bench machine`.
#[derive(Args, Clone, Debug)]
pub(crate) struct MachineArgs {
    /// A directory on the disk to measure; 64 MiB are written there and removed
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &MachineArgs) -> Result<Exit> {
    let Machine { syncs, round_trips, stream, copy } = measure(&args.dir).map_err(|error| {
        let what = format!("{} cannot be measured: {error}", args.dir.display());
        Failure::new(Exit::Data, what).in_json(args.json)
    })?;
    if args.json {
        let sync = |(bytes, times): &(usize, Times)| {
            let mut object = as_json(times);
            object["bytes"] = json!(bytes);
            object
        };
        print_json(&json!({
            "sync": syncs.iter().map(sync).collect::<Vec<_>>(),
            "loopback_round_trip": as_json(&round_trips),
            "loopback_bytes_per_second": stream,
            "copy_bytes_per_second": copy,
        }));
        return Ok(Exit::Done);
    }
    for (bytes, times) in &syncs {
        outln!("write and fdatasync of {:>3} KiB   {}", bytes >> 10, as_text(times));
    }
    outln!("round trip of 1 byte, loopback  {}", as_text(&round_trips));
    outln!("one stream over the loopback    {:.1} GB/s", stream / 1e9);
    outln!("copying in memory, one thread   {:.1} GB/s", copy / 1e9);
    Ok(Exit::Done)
}

fn as_json(times: &Times) -> Value {
    json!({ "p50_us": times.at(0.5), "p99_us": times.at(0.99), "times": times.count() })
}

fn as_text(times: &Times) -> String {
    format!("p50 {:.1} us, p99 {:.1} us", times.at(0.5), times.at(0.99))
}
