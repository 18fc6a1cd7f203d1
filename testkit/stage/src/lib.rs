//! A manual driver for scenario tests of any replicated log.
//!
//! A [`Node`] is one engine with its driver. A test decides which messages it receives and when its
//! disk syncs, and inspects its records, messages and events. A [`Cluster`] is several nodes and a
//! network that the test controls. Every step is checked against the protocol's invariants.
//! [`words`] has short constructors for entries, snapshots and membership changes.
//! [`assert_frozen`] checks that encodings do not change. [`ReadScenarios`] has shared scenarios.
//!
//! Protocol-specific helpers, such as those for elections and messages, stay in the protocol's
//! tests as extension traits. If time and randomness should decide the order of events, use
//! `synod-sim` with the clients of [`load`] instead. If a test needs only deliveries, timeouts and
//! faults, write a script.

mod cluster;
mod follower_reads;
mod frozen;
pub mod load;
mod node;
pub mod outcomes;
pub mod words;

pub use cluster::{Cluster, Envelope, Timers};
pub use follower_reads::ReadScenarios;
pub use frozen::{assert_frozen, frozen_members};
pub use node::{Disk, Happened, Node, OldLog};
