//! Tests of the cluster manager in the simulator. `swarm` has the runs under random faults, and
//! `duties` runs the master alone. The other modules are scripted scenarios.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod allocation;
mod clocks;
mod delayed;
mod duplicates;
mod duties;
mod extremes;
mod files;
mod lab;
mod lifecycle;
mod maintenance;
mod outages;
mod partitions;
mod placement;
mod recovery;
mod rollbacks;
mod snapshots;
mod swarm;
mod unattended;
mod updates;
