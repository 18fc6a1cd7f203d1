//! The master by itself, and the whole file system in the simulator.
//!
//! Ten thousand runs: `cargo test -p synod-namespace -- --ignored`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod clients;
mod disk;
mod judge;
mod leader;
mod master;
mod operator;
mod servers;
mod simulation;
mod steward;
mod world;
