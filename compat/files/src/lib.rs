//! Deprecated: this package is now called `synod-fs-client`.

#![no_std]

pub use synod_fs_client::*;
