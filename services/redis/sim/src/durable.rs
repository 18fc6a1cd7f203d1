//! Simulation of the durable mode: the production server on each of the three logs, with its scripts and snapshots.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed |
//! | [`history`] | the calls of the clients, and the model that checks them. `synod torture` uses it too |
//! | `node`, `clients` | a node's driver, and its clients |
//! | `messages` | publishers and subscribers, and the check that no message is lost |
//! | `observer` | the checks of a node's messages: pops for dead gateways, and the keys' clock |
//! | `links` | the connections between gateways and the leader, over a model of TCP |

mod clients;
pub mod history;
mod links;
mod messages;
mod node;
mod observer;
#[cfg(test)]
mod tests;
mod trial;

pub use synod_redis_durable::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run};
