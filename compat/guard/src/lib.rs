//! Deprecated: this package is now called `synod-auth-server`.

#![no_std]

pub use synod_auth_server::*;
