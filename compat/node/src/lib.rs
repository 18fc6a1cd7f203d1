//! Deprecated: this package is now called `synod-http`.

#![no_std]

pub use synod_http::*;
