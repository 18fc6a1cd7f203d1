//! `synod bench failover`: how long writes are unavailable when the leader of the local cluster is
//! killed.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{block_on, interrupt, outln};
use synod_kit::bench::Error;

use super::{clean_up, failure, servers};
use crate::kit::failover::{Killed, Plan, are_local, measure};
use crate::kit::keys::prefix;

/// The arguments of `synod bench failover`.
#[derive(Args, Clone, Debug)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rounds: u32,
    /// Number of clients, each with one write in flight
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    clients: u32,
    /// Time without faults before each kill, in milliseconds
    #[arg(long, default_value_t = 1_000)]
    calm_ms: u64,
}

pub(crate) fn run(args: &FailoverArgs) -> Result<Exit> {
    let json = args.cluster.json;
    interrupt::listen()?;
    block_on(kill(args)).map_err(|failure| failure.in_json(json))
}

async fn kill(args: &FailoverArgs) -> Result<Exit> {
    let target = args.cluster.target()?;
    if !are_local(&servers(&target)) {
        return Err(Failure::usage(
            "this benchmark kills nodes, so it needs a cluster on this machine",
        ));
    }
    if target.runner.is_some_and(|runner| !runner.restarts) {
        let what = "this cluster does not restart killed nodes; nothing was killed; stop it, and \
            start it with `synod up --restart`";
        return Err(Failure::usage(what));
    }
    let plan = Plan {
        prefix: prefix(),
        rounds: args.rounds,
        clients: args.clients,
        calm: Duration::from_millis(args.calm_ms),
    };
    let (servers, mut times) = (servers(&target), Vec::new());
    let stop = interrupt::stop_receiver();
    let ended = measure(&plan, &servers, &stop, |Killed { node, time }| {
        times.push(time.as_secs_f64() * 1_000.0);
        if !args.cluster.json {
            outln!("round {}: node {node} killed, {} ms", times.len(), time.as_millis());
        }
    });
    let ended = ended.await;
    if let Err(error @ Error::Unreachable(_)) = ended {
        return Err(failure(error));
    }
    if !times.is_empty() {
        show(args, &mut times);
    }
    clean_up(&target, &args.cluster, &plan.prefix).await;
    ended.map_err(failure)?;
    match times.is_empty() {
        true => Err(Failure::new(Exit::NotDone, "stopped before a leader was killed")),
        false => Ok(Exit::Done),
    }
}

fn show(args: &FailoverArgs, times: &mut [f64]) {
    times.sort_by(f64::total_cmp);
    let at = |share: f64| times[((times.len() as f64 * share) as usize).min(times.len() - 1)];
    let (rounds, min, p50, p90, max) = (times.len(), at(0.0), at(0.5), at(0.9), at(1.0));
    if args.cluster.json {
        return print_json(&json!({
            "rounds": rounds, "clients": args.clients,
            "min_ms": min, "p50_ms": p50, "p90_ms": p90, "max_ms": max, "all_ms": times,
        }));
    }
    outln!(
        "\nfrom kill -9 of the leader to the first acknowledged write, {rounds} rounds: least {min:.0} ms, p50 \
         {p50:.0} ms, p90 {p90:.0} ms, most {max:.0} ms"
    );
}
