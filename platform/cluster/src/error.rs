//! The error type of this crate.

use std::fmt;

/// An error whose message says whether anything changed, and what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{what}")]
pub struct Error {
    /// The cause.
    pub kind: Kind,
    /// The message.
    pub what: String,
}

/// The thing that must change before a retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The arguments or a configuration file.
    Usage,
    /// A directory or the file system beneath it.
    Data,
    /// An address that is in use or cannot be used.
    Address,
    /// The system refused a basic resource.
    System,
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub fn new(kind: Kind, what: impl fmt::Display) -> Self {
        Self { kind, what: what.to_string() }
    }
}
