//! The work queue in the test tools. The simulation, torture and the benchmark share one `workload`.

mod bench;
mod driver;
mod tenant;
mod workload;

use synod_check::foreign::Foreign;
use synod_engines::{MultiPaxos, Raft, Without, Zab};
use synod_harness::sim::{Subject, on_log};
use synod_harness::workload::objects::Objects;
use synod_kit::Kit;
use synod_kit::command;
use synod_kit::command::Command;

use workload::model::Task;
use workload::{MODEL_NAME, Tasks};

pub static KIT: Kit = Kit {
    simulations: &[(20, SIMULATIONS)],
    tortures: &[(20, &driver::TORTURE)],
    benchmarks: &[(20, QUEUE_BENCH)],
    models: &[MODEL],
    ..Kit::EMPTY
};

static SIMULATIONS: &[Subject] = &[
    Subject::Alone(on_log::<Raft<Without>, Tasks>("queue", "The work queue on Raft")),
    Subject::Alone(on_log::<MultiPaxos<Without>, Tasks>(
        "queue-paxos",
        "The work queue on Multi-Paxos",
    )),
    Subject::Alone(on_log::<Zab<Without>, Tasks>("queue-zab", "The work queue on ZAB")),
];

const QUEUE_BENCH: Command =
    command!("queue", "Benchmark the work queue", bench::QueueArgs, bench::run);

const MODEL: Foreign = Foreign::new::<Objects<Task>>(
    MODEL_NAME,
    "tasks of work queues, which are offered, done, failed, dead, retried and purged",
);
