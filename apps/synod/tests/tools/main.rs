//! Tests of the commands that simulate and explore. They keep the processors busy, so they run
//! apart from the tests of real clusters.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod comparison;
mod elections;
mod explore;
mod lab;
mod map;
mod scenarios;
mod swarm;
