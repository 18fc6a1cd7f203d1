//! Simulation of MapReduce: the production coordinator and workers, running a small model job.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed: a job under faults, then recovery |
//! | `machine` | a simulated node, which runs map and reduce tasks |
//! | `checker` | the check of the job's output and counters |
//!
//! Tasks are modelled: a map distributes numbered records to partitions, and a reduce collects one
//! partition. The runner's files, sorting and processes have their own tests.

mod checker;
mod machine;
mod trial;

pub use trial::{MEANINGS, MIXES, POINTS, RULES, TRANSPORTS, run};
