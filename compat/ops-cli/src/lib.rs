//! Deprecated: this package is now called `synod-ops`.

#![no_std]

pub use synod_ops::*;
