//! Deprecated: this package is now called `synod-elect-server`.

#![no_std]

pub use synod_elect_server::*;
