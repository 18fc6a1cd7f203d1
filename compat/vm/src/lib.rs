//! Deprecated: this package is now called `synod-vm-core`.

#![no_std]

pub use synod_vm_core::*;
