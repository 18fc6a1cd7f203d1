//! `synod bench tasks`: runs short tasks on a running cluster and reports their rate and latency.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use synod_cli::exit::{Exit, Result};
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{block_on, interrupt, note};
use synod_io::random;
use synod_kit::bench::load::drive;
use synod_kit::bench::report::as_json;
use synod_kit::bench::{LoadArgs, failure, print_results, require_results, servers, spinner};

use super::load::Launches;

/// The arguments of `synod bench tasks`.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("in_flight", |in_flight| in_flight.default_value("8")))]
pub(crate) struct TasksArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    load: LoadArgs,
}

pub(crate) fn run(args: &TasksArgs) -> Result<Exit> {
    measure(args).map_err(|failure| failure.in_json(args.cluster.json))
}

fn measure(args: &TasksArgs) -> Result<Exit> {
    let plan = args.load.plan(args.load.threads.min(args.load.in_flight))?;
    let target = args.cluster.target()?;
    let servers = servers(&target);
    let launches = Arc::new(Launches {
        prefix: format!("bench-{:08x}-", random::u64() as u32),
        timeout: Duration::from_millis(target.options.timeout_ms),
    });
    interrupt::listen()?;
    let spinner = spinner("measuring");
    let driven = drive(&plan, &launches, &servers, &interrupt::stop_receiver());
    spinner.finish_and_clear();
    let (tally, time) = driven.map_err(failure)?;
    match args.cluster.json {
        true => print_json(&as_json(&["tasks"], &plan, &tally, time)),
        false => {
            print_results("at the cluster manager, from submission to end", &plan, &tally, time);
        }
    }
    if let Err(why) =
        block_on(async { Ok(launches.clean_up(&servers, plan.in_flight.into()).await) })?
    {
        note!("some apps whose names begin with {} may still run: {why}", launches.prefix);
    }
    require_results(&tally)
}
