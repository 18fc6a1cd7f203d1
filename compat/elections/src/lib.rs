//! Deprecated: this package is now a part of `synod-trials`.

#![no_std]

pub use synod_trials::elections::*;
