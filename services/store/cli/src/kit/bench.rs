//! `synod bench store`: puts load on the tunable store of a running cluster and reports the
//! results.

use std::sync::Arc;

use clap::{Args, value_parser};
use synod_cli::exit::{Exit, Result};
use synod_cli::interrupt;
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_kit::bench::load::drive;
use synod_kit::bench::report::as_json;
use synod_kit::bench::{LoadArgs, failure, print_results, require_results, servers, spinner};

use super::load::Rows;
use crate::args::TuningArgs;

/// The arguments of `synod bench store`.
#[derive(Args, Clone, Debug)]
pub(crate) struct StoreArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    load: LoadArgs,
    #[command(flatten)]
    tuning: TuningArgs,
    /// Clients that share the requests, spread over the nodes [default: one for ten requests]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    connections: Option<u32>,
    /// Number of keys
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// Bytes of each value
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(..=512 << 10))]
    value_bytes: u32,
    /// Percentage of requests that are gets
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u64).range(..=100))]
    read_percent: u64,
}

pub(crate) fn run(args: &StoreArgs) -> Result<Exit> {
    measure(args).map_err(|failure| failure.in_json(args.cluster.json))
}

fn measure(args: &StoreArgs) -> Result<Exit> {
    let StoreArgs { keys, value_bytes, read_percent, .. } = *args;
    let plan = args.load.plan(args.connections.unwrap_or(args.load.in_flight.div_ceil(10)))?;
    let servers = servers(&args.cluster.target()?);
    let (keyspace, tuning) = (args.tuning.keyspace.clone(), args.tuning.tuning());
    let rows = Rows { keyspace, tuning, keys, value_bytes: value_bytes as usize, read_percent };
    interrupt::listen()?;
    let spinner = spinner("measuring");
    let driven = drive(&plan, &Arc::new(rows), &servers, &interrupt::stop_receiver());
    spinner.finish_and_clear();
    let (tally, time) = driven.map_err(failure)?;
    match args.cluster.json {
        true => print_json(&as_json(&["puts", "gets"], &plan, &tally, time)),
        false => print_results("at the tunable store", &plan, &tally, time),
    }
    require_results(&tally)
}
