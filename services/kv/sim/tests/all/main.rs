//! Tests of the key-value store and the replicated logs in the simulator.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod conformance;
mod corpus;
mod lab_tests;
mod large_histories;
mod leases;
mod simulation;
