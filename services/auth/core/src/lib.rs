//! The state machine of users, roles and tokens.
//!
//! It is defined in [`synod_rights`], below the platform, because every port of a node checks
//! requests against a clone of it.

#![no_std]

pub use synod_rights::*;
