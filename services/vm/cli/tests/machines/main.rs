//! Real processes with real guests. They need the engine: `cargo test -p synod-vm-cli --features engine`.

#![allow(clippy::unwrap_used, reason = "tests")]

mod failover;
mod guests;
mod logs;
mod sandbox;
