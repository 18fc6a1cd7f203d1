//! Deprecated: this package is now called `synod-fs-webhdfs`.

#![no_std]

pub use synod_fs_webhdfs::*;
