//! Simulation of MapReduce: the production coordinator and workers, running a small model job.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed on one machine: a job under faults, then recovery |
//! | [`cluster`] | the same for several jobs on a cluster |
//! | [`LAB`] | one job under the control of the lab |
//! | `machine` | a simulated node, which runs map and reduce tasks |
//! | `checker` | the check of the job's output and counters |
//!
//! Tasks are modelled: a map distributes numbered records to partitions, and a reduce collects one
//! partition. The runner's files, sorting and processes have their own tests.

mod checker;
pub mod cluster;
mod lab;
mod machine;
mod trial;

pub use lab::LAB;
pub use trial::{MEANINGS, MIXES, POINTS, RULES, TRANSPORTS, run};
