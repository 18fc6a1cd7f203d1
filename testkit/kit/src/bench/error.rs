//! Errors of benchmarks.

use synod_client::WriteError;

/// The reason why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No server answers.
    #[error("{0}")]
    Unreachable(String),
    /// A write that the benchmark depends on failed.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The measurement is not possible in this setup.
    #[error("{0}")]
    Usage(String),
    /// The processes that are measured cannot be started or killed.
    #[error("{0}")]
    Processes(String),
    /// An awaited event did not happen in time.
    #[error("{0}")]
    NotDone(String),
}

/// The result type of this module.
pub type Result<T> = std::result::Result<T, Error>;
