//! The service in the test tools.

mod bench;
mod tenant;
mod torture;

use synod_engines::EngineName;
use synod_harness::sim::{Subject, Trial};
use synod_harness::trial;
use synod_kit::command::Command;
use synod_kit::{Kit, command};
use synod_zookeeper_sim::run_on;

/// The service's entries for the test tools.
pub static KIT: Kit = Kit {
    simulations: &[(45, SIMULATIONS)],
    tortures: &[(110, &torture::TORTURE)],
    benchmarks: &[(45, BENCH)],
    lab: &[(90, &synod_zookeeper_sim::LAB)],
    ..Kit::EMPTY
};

const ON_RAFT: Trial = trial!(
    "zookeeper",
    "ZooKeeper's protocol: the order of calls, watches and sessions",
    synod_zookeeper_sim
);

static SIMULATIONS: &[Subject] = &[
    Subject::Alone(ON_RAFT),
    Subject::Alone(Trial {
        name: "zookeeper-paxos",
        about: "ZooKeeper's protocol on Multi-Paxos",
        without: |plan, rules| run_on(EngineName::Paxos, plan, rules),
        ..ON_RAFT
    }),
    Subject::Alone(Trial {
        name: "zookeeper-zab",
        about: "ZooKeeper's protocol on ZAB",
        without: |plan, rules| run_on(EngineName::Zab, plan, rules),
        ..ON_RAFT
    }),
];

const BENCH: Command = command!(
    "zookeeper",
    "Benchmark ZooKeeper's protocol, of synod or of ZooKeeper, with nodes below /synod-bench-…",
    bench::BenchArgs,
    bench::run
);
