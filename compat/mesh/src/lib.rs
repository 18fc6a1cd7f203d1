//! Deprecated: this package is now called `synod-gossip-server`.

#![no_std]

pub use synod_gossip_server::*;
