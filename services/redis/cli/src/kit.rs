//! The cache in the test tools.

mod bench;
mod driver;
mod durable;
pub mod load;
mod tenant;
mod torture;

use synod_harness::sim::Subject;
use synod_harness::trial;
use synod_kit::Kit;
use synod_kit::command;
use synod_kit::command::Command;
use synod_redis_sim::durable as durable_sim;

pub static KIT: Kit = Kit {
    simulations: &[(40, SIMULATIONS)],
    tortures: &[(100, &driver::TORTURE), (101, &durable::TORTURE)],
    benchmarks: &[(40, CACHE_BENCH)],
    ..Kit::EMPTY
};

static SIMULATIONS: &[Subject] = &[
    Subject::Alone(trial!(
        "cache",
        "The cache: failovers, replication and moves of slots",
        synod_redis_sim
    )),
    Subject::Alone(trial!(
        "redis",
        "The durable mode of the cache: transactions, scripts and blocking pops on the log",
        durable_sim
    )),
];

const CACHE_BENCH: Command = command!(
    "cache",
    "Benchmark the cache through its plain ports; its keys under `synod-bench/` expire after a minute",
    bench::CacheArgs,
    bench::run
);
