//! Why something could not be done.

use std::fmt;

/// In words that say whether anything changed, and what to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// Whose fault it is.
    pub kind: Kind,
    /// The words.
    pub what: String,
}

/// What has to change before it is tried again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// What was asked for, or what a file says.
    Usage,
    /// A directory or the file system beneath it.
    Data,
    /// An address that is in use or cannot be used.
    Address,
    /// The system, which refuses what every program needs.
    System,
}

/// What came of it.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// With these words.
    pub fn new(kind: Kind, what: impl fmt::Display) -> Self {
        Self { kind, what: what.to_string() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl std::error::Error for Error {}
