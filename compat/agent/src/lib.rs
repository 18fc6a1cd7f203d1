//! Deprecated: this package is now called `synod-tasks-agent`.

#![no_std]

pub use synod_tasks_agent::*;
