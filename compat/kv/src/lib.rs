//! Deprecated: this package is now called `synod-kv-core`.

#![no_std]

pub use synod_kv_core::*;
