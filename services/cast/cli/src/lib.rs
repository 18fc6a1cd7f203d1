//! The commands of multicast: [`chat`] for messages, [`cast`] for files. [`synod_cast_server`] does the work.

pub mod cast;
pub mod chat;
mod declaration;
#[cfg(feature = "kit")]
pub mod kit;

pub use declaration::COMMANDS;
