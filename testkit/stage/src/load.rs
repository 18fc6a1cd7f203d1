//! The simulator workload shared by the tests of all replicated logs.
//!
//! A [`Register`] is the simplest service whose reads can be checked. [`Load`] runs its clients.
//! Each reads and writes continuously at the node that it believes to be the leader, and reads must
//! reflect all earlier responses. An optional operator requests random membership changes, valid or
//! not. [`Calm`] is a cluster with no faults except those that a test injects. [`batch`] has
//! helpers for random runs. The key-value store, with clients that check all its guarantees, runs
//! on every log in `apps/synod`.

pub mod batch;
mod calm;
mod clients;
mod register;

pub use calm::{Calm, Cluster, NODES, leader};
pub use clients::Load;
pub use register::Register;
