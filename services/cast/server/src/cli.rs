//! The commands of multicast: [`chat`] for messages, [`cast`] for files.

pub mod cast;
pub mod chat;
mod declaration;
#[cfg(feature = "kit")]
pub mod kit;

pub use declaration::COMMANDS;
