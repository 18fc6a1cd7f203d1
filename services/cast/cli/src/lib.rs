//! The commands of multicast: [`chat`] for messages, [`cast`] for files. [`synod_cast_server`] does the work.

pub mod cast;
pub mod chat;
mod declaration;

pub use declaration::COMMANDS;
