//! Why something could not be measured.

use synod_clerk::WriteError;

/// What was in the way.
#[derive(Debug)]
pub enum Error {
    /// No server answers.
    Unreachable(String),
    /// A write that everything rests on was not done.
    Write(WriteError),
    /// That cannot be measured here.
    Usage(String),
    /// The processes that are measured cannot be started or killed.
    Processes(String),
    /// What was awaited did not happen in time.
    NotDone(String),
}

/// What a measurement came to.
pub type Result<T> = std::result::Result<T, Error>;

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Write(error) => error.fmt(f),
            Self::Unreachable(what)
            | Self::Usage(what)
            | Self::Processes(what)
            | Self::NotDone(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for Error {}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        Self::Write(error)
    }
}
