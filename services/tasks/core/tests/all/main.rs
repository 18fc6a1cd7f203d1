//! Masters, agents, executors and schedulers in virtual time.
//!
//! `world` has the network and the master, `machine` the agents with their disks and executors,
//! `scheduler` the frameworks, `judge` the invariants. `simulation` injects random faults; the
//! other modules are scripted scenarios.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod allocation;
mod judge;
mod lifecycle;
mod machine;
mod partitions;
mod recovery;
mod scheduler;
mod simulation;
mod world;
