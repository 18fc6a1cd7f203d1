//! `synod bench kv`: puts load on a running cluster and reports the results. It uses its own keys
//! and removes them afterwards.

pub(super) mod failover;

use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::program::program;
use synod_cli::target::{ClusterArgs, Target};
use synod_cli::{block_on, interrupt, note};
use synod_kit::bench::load::{Plan, Tally};
use synod_kit::bench::report::as_json;
use synod_kit::bench::{LoadArgs, failure, print_results, require_results, spinner};
use synod_kit::command::named;

use super::Servers;
use super::load::Kv;
use crate::kit::keys::{Distribution, Keys};

/// The arguments of `synod bench kv`.
#[derive(Args, Clone, Debug)]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Connections, each with a session of its own
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) connections: u32,
    /// Bytes of each value
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(0..=1 << 20))]
    pub(crate) value_bytes: u64,
    /// The share of linearizable reads among the requests, from 0 to 1; the rest are puts
    #[arg(long, default_value_t = 0.0)]
    pub(crate) read_share: f64,
    /// Number of keys
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub(crate) keys: u64,
    /// The distribution of keys
    #[arg(long, default_value = "uniform", value_parser = named(&DISTRIBUTIONS))]
    pub(crate) distribution: Distribution,
    /// Keep the benchmark's keys instead of removing them at the end
    #[arg(long)]
    pub(crate) keep: bool,
}

/// The key distributions, with names and help texts.
const DISTRIBUTIONS: [(Distribution, &str, &str); 2] = [
    (Distribution::Uniform, "uniform", "All keys are equally likely"),
    (Distribution::Zipf, "zipf", "A few keys get most requests (Zipf's law, exponent 0.99)"),
];

pub(crate) fn run(args: &BenchArgs) -> Result<Exit> {
    let json = args.cluster.json;
    measure(args).map_err(|failure| failure.in_json(json))
}

fn measure(args: &BenchArgs) -> Result<Exit> {
    if !(0.0..=1.0).contains(&args.read_share) {
        return Err(Failure::usage("--read-share must be between 0 and 1"));
    }
    let plan = args.load.plan(args.connections)?;
    let mut target = args.cluster.target()?;
    target.options.max_in_flight = plan.in_flight as usize;
    interrupt::listen()?;
    let keys = Keys::new(args.keys, args.distribution);
    let measured = drive(args, &plan, &servers(&target), &keys);
    if let Ok((tally, time)) = &measured
        && (tally.done() > 0 || !interrupt::is_stop_requested())
    {
        show(args, &plan, tally, *time);
    }
    if args.keep {
        note!("the keys begin with {}", keys.prefix);
    } else {
        block_on(async {
            clean_up(&target, &args.cluster, &keys.prefix).await;
            Ok(())
        })?;
    }
    require_results(&measured?.0)
}

fn show(args: &BenchArgs, plan: &Plan, tally: &Tally, time: Duration) {
    let BenchArgs { connections, value_bytes, keys, .. } = args;
    if args.cluster.json {
        let mut object = as_json(&["puts", "reads"], plan, tally, time);
        object["value_bytes"] = json!(value_bytes);
        object["read_share"] = json!(args.read_share);
        object["keys"] = json!(keys);
        return print_json(&object);
    }
    let about = format!("over {connections} connections, {value_bytes}-byte values, {keys} keys");
    print_results(&about, plan, tally, time);
}

/// Runs the load until the time is over or the user interrupts. Returns the results and the elapsed
/// time.
fn drive(
    args: &BenchArgs,
    plan: &Plan,
    servers: &Servers,
    keys: &Keys,
) -> Result<(Tally, Duration)> {
    let store = Kv::new(keys.clone(), args.value_bytes, args.read_share, plan.seed);
    let stop = interrupt::stop_receiver();
    if args.read_share > 0.0 {
        let bar = ProgressBar::new(args.keys).with_style(
            ProgressStyle::with_template("filling {bar:40} {human_pos}/{human_len}")
                .expect("the template is well-formed"),
        );
        let count = bar.clone();
        let filling = store.fill(servers, &stop, move || count.inc(1));
        block_on(async { filling.await.map_err(failure) })?;
        bar.finish_and_clear();
    }
    let spinner = spinner("measuring");
    let driven = store.drive(plan, servers, &stop);
    spinner.finish_and_clear();
    driven.map_err(failure)
}

fn servers(target: &Target) -> Servers {
    let nodes = synod_kit::bench::servers(target);
    Servers { nodes, options: target.options.clone() }
}

/// Removes the keys that were written.
async fn clean_up(target: &Target, cluster: &ClusterArgs, prefix: &str) {
    let bar = spinner("removing the keys");
    let removed = async {
        let kv = servers(target).connect().await.map_err(failure)?;
        kv.delete_prefix(prefix.to_owned(), |count| bar.set_position(count)).await?;
        kv.close().await;
        Ok::<_, Failure>(())
    };
    let removed = removed.await;
    bar.finish_and_clear();
    if let Err(failure) = removed {
        let at = cluster.cluster.iter().map(|name| format!(" --cluster {name}"));
        note!(
            "some keys of the benchmark may remain: {}; `{} kv delete {prefix} --prefix{}` \
             removes them",
            failure.what,
            program(),
            at.collect::<String>()
        );
    }
}
