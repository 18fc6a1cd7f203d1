//! The tunable store in a node.
//!
//! ```text
//!  clients ──HTTP──▶ http ──▶ Server ──▶ the engine, a group of the node ◀──▶ peers
//!                               ▲             │ batches
//!  the log of rings ◀──▶ relay ─┘             ▼
//!                                          worker ──▶ Replica ──▶ tables, on disk
//! ```
//!
//! A node hosts two groups for it: a replicated log of [`Ring`](synod_store_core::Ring)s, and the engine,
//! which has the same members.

mod backup;
mod callers;
mod damage;
mod http;
mod keyspaces;
mod lifecycle;
mod metrics;
mod monitor;
mod query;
mod relay;
mod scrub;
mod server;
mod service;
mod space;
mod survivors;
mod tables;
mod worker;

pub use service::DECLARATION;
pub use tables::live_files;
