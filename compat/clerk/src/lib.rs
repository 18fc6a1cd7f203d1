//! Deprecated: this package is now called `synod-kv-client`.

#![no_std]

pub use synod_kv_client::*;
