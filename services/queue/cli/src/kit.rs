//! The work queue in the test tools.
//!
//! [`workload`] uses one queue, as `synod_queue` has it, and is the benchmark's load. `named` uses all
//! that the hosted queues can do, and is the load of the simulation and of torture.

mod bench;
mod driver;
mod named;
mod sim;
mod tenant;
pub mod workload;

use synod_check::foreign::Foreign;
use synod_engines::{MultiPaxos, Raft, Without, Zab};
use synod_harness::sim::{Subject, on_log};
use synod_harness::workload::objects::Objects;
use synod_kit::Kit;
use synod_kit::command;
use synod_kit::command::Command;

use named::NamedTasks;
use workload::Task;

/// The service's entries for the test tools.
pub static KIT: Kit = Kit {
    simulations: &[(20, SIMULATIONS)],
    tortures: &[(20, &driver::TORTURE)],
    benchmarks: &[(20, QUEUE_BENCH)],
    models: &[MODEL, NAMED_MODEL],
    ..Kit::EMPTY
};

static SIMULATIONS: &[Subject] = &[
    Subject::Alone(on_log::<Raft<Without>, NamedTasks>("queue", "The work queue on Raft")),
    Subject::Alone(on_log::<MultiPaxos<Without>, NamedTasks>(
        "queue-paxos",
        "The work queue on Multi-Paxos",
    )),
    Subject::Alone(on_log::<Zab<Without>, NamedTasks>("queue-zab", "The work queue on ZAB")),
];

const QUEUE_BENCH: Command =
    command!("queue", "Benchmark the work queue", bench::QueueArgs, bench::run);

const MODEL: Foreign = Foreign::new::<Objects<Task>>(
    "tasks",
    "tasks of a work queue: pushed, offered, held, done, over, gone",
);

const NAMED_MODEL: Foreign = Foreign::new::<Objects<named::model::Task>>(
    named::MODEL_NAME,
    "tasks of named queues, which can also fail, be dead, retried and purged",
);
