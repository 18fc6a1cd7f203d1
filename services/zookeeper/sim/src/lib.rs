//! Simulation of ZooKeeper's guarantees: the production server and its expiry on any log, with clients
//! that pipeline requests, move between nodes and vanish.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed |
//! | [`history`] | the calls of the clients, and the model that checks them. `synod torture` uses it too |
//! | `node`, `link` | a node's driver; a client's connection, over a model of TCP |
//! | `clients` | the clients of a seeded run |
//! | [`LAB`] | two clients that compete for a lock |

mod clients;
pub mod history;
mod lab;
mod link;
mod node;
#[cfg(test)]
mod tests;
mod trial;

pub use lab::LAB;
pub use synod_zookeeper_core::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run, run_on};
