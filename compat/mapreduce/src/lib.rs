//! Deprecated: this package is now called `synod-mapreduce-runner`.

#![no_std]

pub use synod_mapreduce_runner::*;
