//! Deprecated: this package is now called `synod-auth-core`.

#![no_std]

pub use synod_auth_core::*;
