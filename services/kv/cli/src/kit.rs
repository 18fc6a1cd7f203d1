//! The key-value store in the test tools.

mod bench;
mod driver;
pub mod failover;
pub mod keys;
pub mod load;
mod mit;
mod servers;
mod tenant;
mod torture;

use synod_kit::Kit;
use synod_kit::command;
use synod_kit::command::Command;

pub use servers::Servers;

pub static KIT: Kit = Kit {
    simulations: &[(10, synod_kv_sim::SUBJECTS)],
    sim_commands: &[(10, MIT)],
    tortures: &[(10, &driver::TORTURE), (90, &driver::ETCD_TORTURE)],
    benchmarks: &[(10, KV_BENCH), (900, FAILOVER_BENCH)],
    ..Kit::EMPTY
};

const MIT: Command = command!(
    "mit",
    "Run the lab tests of MIT's distributed systems course on every replicated log",
    mit::MitArgs,
    mit::run
);

const KV_BENCH: Command =
    command!("kv", "Benchmark the key-value store", bench::BenchArgs, bench::run);

const FAILOVER_BENCH: Command = command!(
    "failover",
    "Kill the leader of the local cluster, and measure how long writes are unavailable",
    bench::failover::FailoverArgs,
    bench::failover::run
);
