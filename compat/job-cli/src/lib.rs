//! Deprecated: this package is now called `synod-mapreduce-cli`.

#![no_std]

pub use synod_mapreduce_cli::*;
