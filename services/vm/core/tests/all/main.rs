//! All tests of the virtual machine's logic, as one program.

#![allow(clippy::unwrap_used, reason = "tests")]

mod guest;
mod machine;
mod simulation;
mod stories;
mod world;
