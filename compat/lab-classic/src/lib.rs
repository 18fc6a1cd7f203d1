//! Deprecated: this package is now a part of `synod-lab-protocols`.

#![no_std]

/// All systems but the three replicated logs.
pub const SYSTEMS: &[synod_lab::Spec] = synod_lab_protocols::SYSTEMS.split_at(3).1;
