//! Deprecated: this package is now called `synod-paxos-server`.

#![no_std]

pub use synod_paxos_server::*;
