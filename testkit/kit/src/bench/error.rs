//! Errors of benchmarks.

use synod_client::WriteError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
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

pub type Result<T> = std::result::Result<T, Error>;
