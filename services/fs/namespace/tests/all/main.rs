//! The master by itself. `synod-fs-sim` tests the whole file system.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod disks;
mod extremes;
mod inodes;
mod leader;
mod maintenance;
mod master;
mod public_access;
