//! Deprecated: this package is now called `synod-kv-server`.

#![no_std]

pub use synod_kv_server::*;
