//! Deprecated: this package is now called `synod-mapreduce-core`.

#![no_std]

pub use synod_mapreduce_core::*;
