//! Deprecated: this package is now called `synod-fs-chunks`.

#![no_std]

pub use synod_fs_chunks::*;
