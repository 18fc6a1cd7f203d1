//! Deprecated: this package is now a part of `synod-trials`.

#![no_std]

pub use synod_trials::models::*;

/// All models.
pub const MODELS: [Model; 9] = synod_trials::models::MODELS;
