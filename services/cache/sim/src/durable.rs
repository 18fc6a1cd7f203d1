//! Simulation of the durable mode: the production server on Raft, with its scripts and snapshots.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed |
//! | [`history`] | the calls of the clients, and the model that checks them. `synod torture` uses it too |
//! | `node` | a node's driver, and its clients |
//! | `links` | the connections between gateways and the leader, over a model of TCP |

pub mod history;
mod links;
mod node;
#[cfg(test)]
mod tests;
mod trial;

pub use synod_cache_durable::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run};
