//! Deprecated: this package is now called `synod-tasks-core`.

#![no_std]

pub use synod_tasks_core::*;
