//! Errors of benchmarks.

use synod_client::WriteError;

/// The reason why a measurement failed.
#[derive(Debug)]
pub enum Error {
    /// No server answers.
    Unreachable(String),
    /// A write that the benchmark depends on failed.
    Write(WriteError),
    /// The measurement is not possible in this setup.
    Usage(String),
    /// The processes that are measured cannot be started or killed.
    Processes(String),
    /// An awaited event did not happen in time.
    NotDone(String),
}

/// The result type of this module.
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
