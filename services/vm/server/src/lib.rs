//! The processes of a fault-tolerant virtual machine: sockets, files and a WebAssembly engine around [`synod_vm_core`].
//!
//! | module | contents |
//! |---|---|
//! | [`relay`] | the process that clients are connected to; it can be replaced while the guest runs |
//! | [`replica`] | a process that runs the guest, as primary or as backup |
//! | [`replay`] | runs a guest again from a stored log |
//! | [`restart`] | starts a guest again from the best stored log |
//! | [`up`] | keeps a guest running on a fixed set of hosts: creates, joins or restarts it as needed |
//! | [`control`] | finds a machine's relay and replicas, and sends them commands |
//! | [`address`] | serves a guest's own address on the primary |
//! | `mesh` | the links between all of these processes, and the admission of new ones |
//! | [`Home`], [`Image`], [`Arbiter`] | a machine's directory, its guest, and the test-and-set that selects the live replica |
//!
//! Only `engine.rs` names wasmtime, and only with the feature `engine`. Without it, every operation that needs a guest fails with
//! [`Error::NoEngine`].

pub mod address;
mod arbiter;
#[cfg(feature = "engine")]
mod asyncify;
#[cfg(feature = "engine")]
mod cache;
pub mod control;
#[cfg(feature = "engine")]
mod engine;
#[cfg(not(feature = "engine"))]
mod engineless;
mod error;
pub mod folders;
mod guest;
mod home;
mod image;
mod log;
mod mesh;
mod outlet;
pub mod relay;
pub mod replay;
pub mod replica;
pub mod restart;
mod rewind;
mod snapshot;
mod ticket;
mod timer;
pub mod up;
mod wire;

#[cfg(not(feature = "engine"))]
use {engineless as asyncify, engineless as engine};

pub use arbiter::Arbiter;
pub use error::{Error, Result};
pub use home::Home;
pub use image::Image;
pub use log::remove_log;
pub use ticket::Ticket;

/// Whether this build can run guests.
pub const HAS_ENGINE: bool = cfg!(feature = "engine");
