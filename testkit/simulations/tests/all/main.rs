//! Tests of the replicated logs in the simulator.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod conformance;
mod corpus;
mod lab_tests;
mod leases;
mod simulation;
