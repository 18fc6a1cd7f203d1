//! Tests of the virtual machine's logic, as one program. Its simulations are in `synod-vm-sim`.

#![allow(clippy::unwrap_used, reason = "tests")]

mod clocks;
mod disk;
mod heartbeats;
mod relays;
mod tcp;
mod world;
