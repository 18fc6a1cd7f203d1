//! All simulations of the virtual machine, as one program.

#![allow(clippy::unwrap_used, reason = "tests")]

mod lab;
mod relays;
mod scenarios;
mod swarm;
mod takeover;
