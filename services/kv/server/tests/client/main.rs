//! Tests of the client against scripted servers: [`outcomes`] of single calls, the [`lifecycle`] of
//! clients and sessions, [`watches`] and [`leases`]. [`fake`] defines the servers' faults.
//! [`wire`] and [`release_0_1_6`] test the messages.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod fake;
mod finding;
mod leases;
mod lifecycle;
mod outcomes;
mod release_0_1_6;
mod watches;
mod wire;
