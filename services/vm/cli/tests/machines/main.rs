//! Real processes with real guests. They need the engine, so `.ci/long vm` runs them.

#![allow(clippy::unwrap_used, reason = "tests")]

mod address;
mod arbiters;
mod boot;
mod failover;
mod failures;
mod folders;
mod guests;
mod logs;
mod relays;
mod released;
mod resets;
mod restart;
mod sandbox;
mod states;
mod store;
mod units;

use synod_skip::signals;
