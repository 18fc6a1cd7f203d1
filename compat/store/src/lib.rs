//! Deprecated: this package is now called `synod-store-core`.

#![no_std]

pub use synod_store_core::*;
