//! Deprecated: this package is now called `synod-tasks-server`.

#![no_std]

pub use synod_tasks_server::*;
