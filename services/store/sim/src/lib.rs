//! Simulation of the tunable store: the production engine and replica, over an in-memory disk.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed: clients, faults, and nodes that join, leave and lose their disks |
//! | [`staleness`] | how often a read misses the last write, for each N, W and R |
//! | [`LAB`] | the system `quorums` of the lab |
//! | [`Client`] | the client workload, also used by torture tests |
//! | `machine`, `cluster` | a simulated node; a cluster for scripted tests |
//!
//! The log of rings is modelled as one register, which nodes read with a delay and write at any
//! time. Logs have their own simulations.

mod client;
mod cluster;
mod deletions;
mod expiry;
mod lab;
mod machine;
mod slow_member;
pub mod staleness;
#[cfg(test)]
mod tests;
mod trial;

pub use client::{Asked, Client, shown};
pub use lab::LAB;
pub use synod_store_core::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run};
