//! Deprecated: this package is now called `synod-cast-server`.

#![no_std]

pub use synod_cast_server::*;
