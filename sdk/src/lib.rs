//! The library of synod, a toolkit of distributed systems. Programs need no other crate of synod.
//!
//! | to | use | feature |
//! |---|---|---|
//! | call the services of a cluster | [`client`] | `kv`, `store`, `fs`, `jobs`, `cache` |
//! | connect with TLS, as a user | [`Tls`] | `tls` |
//! | replicate your own state machine | [`replicate`] | `replicate` |
//! | elect a leader, discover processes, or send ordered messages | [`coordinate`] | `elect`, `gossip`, `multicast` |
//! | drive Raft, Multi-Paxos or ZAB yourself, or write a protocol | [`protocol`] | `protocol` |
//! | test a state machine or a protocol under simulated faults | [`sim`] | `sim` |
//! | start a cluster in a test | [`local`] | `local` |
//!
//! No feature is on by default, and `full` enables all. Async functions need a Tokio runtime.

pub mod client;
#[cfg(feature = "cluster")]
mod cluster;
pub mod coordinate;
#[cfg(any(feature = "cache", feature = "jobs", feature = "kv", feature = "replicate"))]
mod error;
#[cfg(feature = "local")]
pub mod local;
#[cfg(any(feature = "elect", feature = "replicate"))]
mod peers;
#[cfg(feature = "protocol")]
pub mod protocol;
#[cfg(feature = "replicate")]
pub mod replicate;
#[cfg(feature = "sim")]
pub mod sim;

pub use bytes::Bytes;
#[cfg(feature = "cluster")]
pub use cluster::{Cluster, Tls};
#[cfg(any(feature = "cache", feature = "jobs", feature = "kv", feature = "replicate"))]
pub use error::{Error, ErrorKind};
pub use synod_engine::NodeId;
