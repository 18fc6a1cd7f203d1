//! Deprecated: this package is now called `synod-host`.

#![no_std]

pub use synod_host::*;
