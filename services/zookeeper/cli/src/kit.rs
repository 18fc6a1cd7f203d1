//! The service in the test tools.

mod bench;
mod tenant;
mod torture;

use synod_harness::sim::Subject;
use synod_harness::trial;
use synod_kit::command::Command;
use synod_kit::{Kit, command};

/// The service's entries for the test tools.
pub static KIT: Kit = Kit {
    simulations: &[(45, SIMULATIONS)],
    tortures: &[(110, &torture::TORTURE)],
    benchmarks: &[(45, BENCH)],
    lab: &[(90, &synod_zookeeper_sim::LAB)],
    ..Kit::EMPTY
};

static SIMULATIONS: &[Subject] = &[Subject::Alone(trial!(
    "zookeeper",
    "ZooKeeper's protocol: the order of calls, watches and sessions",
    synod_zookeeper_sim
))];

const BENCH: Command = command!(
    "zookeeper",
    "Benchmark ZooKeeper's protocol, of synod or of ZooKeeper, with nodes below /synod-bench-…",
    bench::BenchArgs,
    bench::run
);
