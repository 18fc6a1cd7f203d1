//! Simulation of the cache: the production election, map, planner and replication under faults.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed: faults, and hosts that join, restart, drain and die |
//! | [`durable`] | the simulation of the durable mode |
//! | `cluster` | the simulated nodes, and the conditions that tests wait for |
//! | `machine`, `host` | a node; a host with its election and its copies |
//! | `copy`, `stream`, `transfer` | one copy of a shard, its replication, and moves of slots |
//! | `clients`, `checker` | clients that write and take locks; the election's invariants |
//!
//! Three parts are models. The replicated log is one extra node that keeps the map on its disk and
//! runs the planner; logs have their own simulations. The keyspace is a dozen numbers with expiry.
//! The server's tasks and sockets around the replication state are `copy`, `stream` and `transfer`.

mod checker;
mod clients;
mod cluster;
mod copy;
pub mod durable;
mod host;
mod keys;
mod machine;
mod message;
mod rules;
mod stream;
#[cfg(test)]
mod tests;
mod transfer;
mod trial;

pub use rules::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run};
