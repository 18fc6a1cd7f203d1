//! Reads compressed files and archives, for the files that are shipped with jobs and tasks.
//!
//! [`Format`] recognizes a compression and decodes it. [`Destination`] writes files and the entries
//! of archives into one folder, and never outside it.

mod compression;
mod destination;
#[cfg(test)]
mod tests;
mod unpack;

pub use compression::Format;
pub use destination::Destination;
