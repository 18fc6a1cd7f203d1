//! Encoding of values, and frames with a version, a size limit and a checksum.
//!
//! [`encode`] and [`decode`] use [postcard](https://postcard.jamesmunns.com)'s format. Traffic
//! between processes is split into [`frame`]s. A frame's length is checked against a limit before
//! memory is allocated, and its checksum turns corruption into loss. [`hash`] is the project's only
//! checksum (XXH3, 64 bits). It detects accidental corruption, not tampering.

#![no_std]

extern crate alloc;

mod density;
pub mod frame;
mod hash;
mod value;

pub use density::check_density;
pub use hash::{Hash, hash, hash_chained};
pub use value::{Malformed, decode, encode, to_vec, try_encode};
