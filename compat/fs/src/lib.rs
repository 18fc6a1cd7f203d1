//! Deprecated: this package is now called `synod-fs-server`.

#![no_std]

pub use synod_fs_server::*;
