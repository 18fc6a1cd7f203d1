//! Deprecated: this package is now called `synod-fs-namespace`.

#![no_std]

pub use synod_fs_namespace::*;
