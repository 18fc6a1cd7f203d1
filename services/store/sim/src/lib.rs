//! The tunable store in the simulator: the engine and the replica that serve, over a disk that is a map.
//!
//! | part | what it is |
//! |---|---|
//! | [`run`] | what a seed stands for: clients, faults, nodes that come, go and lose their disks |
//! | [`staleness`] | how often a read misses the last write, for each N, W and R |
//! | [`Client`] | what clients ask, here and under torture |
//! | `machine`, `cluster` | a node around the engine; all of them, driven by hand |
//!
//! The log of rings is one register here, which nodes read late and write to at any time. Logs have simulations of their own.

mod client;
mod cluster;
mod deletions;
mod machine;
pub mod staleness;
#[cfg(test)]
mod tests;
mod trial;

pub use client::{Asked, Client, shown};
pub use synod_store::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, run};
