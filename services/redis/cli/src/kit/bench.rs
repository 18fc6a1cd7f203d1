//! `synod bench cache`: puts load on the plain ports of a running cache and reports the results.

use std::sync::Arc;

use clap::{Args, value_parser};
use synod_cli::exit::{Exit, Result};
use synod_cli::interrupt;
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_kit::bench::load::drive;
use synod_kit::bench::report::as_json;
use synod_kit::bench::{LoadArgs, failure, print_results, require_results, servers, spinner};

use super::load::Entries;

/// The arguments of `synod bench cache`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CacheArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Number of keys
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// Bytes of each value
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u32).range(..=1 << 20))]
    value_bytes: u32,
    /// Percentage of requests that are gets
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u64).range(..=100))]
    read_percent: u64,
}

pub(crate) fn run(args: &CacheArgs) -> Result<Exit> {
    measure(args).map_err(|failure| failure.in_json(args.cluster.json))
}

fn measure(args: &CacheArgs) -> Result<Exit> {
    let CacheArgs { keys, value_bytes, read_percent, .. } = *args;
    let plan = args.load.plan(args.load.in_flight)?;
    let servers = servers(&args.cluster.target()?);
    let entries = Entries { keys, value: vec![b'x'; value_bytes as usize], read_percent };
    interrupt::listen()?;
    let spinner = spinner("measuring");
    let driven = drive(&plan, &Arc::new(entries), &servers, &interrupt::stop_receiver());
    spinner.finish_and_clear();
    let (tally, time) = driven.map_err(failure)?;
    match args.cluster.json {
        true => print_json(&as_json(&["sets", "gets"], &plan, &tally, time)),
        false => print_results("at the cache's plain ports", &plan, &tally, time),
    }
    require_results(&tally)
}
