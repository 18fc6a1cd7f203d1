//! `synod bench queue`: puts load on the work queue of a running cluster and reports the results.

use std::sync::Arc;

use clap::Args;
use synod_cli::exit::{Exit, Result};
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{block_on, interrupt, note};
use synod_kit::bench::report::as_json;
use synod_kit::bench::service::{empty, measure as drive};
use synod_kit::bench::{LoadArgs, failure, print_results, require_results, servers, spinner};

use crate::kit::workload::Tasks;

/// The arguments of `synod bench queue`.
#[derive(Args, Clone, Debug)]
pub(crate) struct QueueArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    load: LoadArgs,
}

pub(crate) fn run(args: &QueueArgs) -> Result<Exit> {
    measure(args).map_err(|failure| failure.in_json(args.cluster.json))
}

fn measure(args: &QueueArgs) -> Result<Exit> {
    // Each request has a connection to itself.
    let plan = args.load.plan(args.load.threads.min(args.load.in_flight))?;
    let servers = servers(&args.cluster.target()?);
    interrupt::listen()?;
    let tasks = Arc::new(Tasks::steady(synod_io::clock::now_ms()));
    let spinner = spinner("measuring");
    let driven = drive(&plan, &tasks, &servers, &interrupt::stop_receiver());
    spinner.finish_and_clear();
    let (tally, time) = driven.map_err(failure)?;
    if args.cluster.json {
        print_json(&as_json(&["push", "take", "done"], &plan, &tally, time));
    } else {
        print_results("at the queue", &plan, &tally, time);
    }
    if let Err(error) = block_on(async { empty(&*tasks, &servers).await.map_err(failure) }) {
        note!("{}", error.what);
    }
    require_results(&tally)
}
