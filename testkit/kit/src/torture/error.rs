//! Errors that prevent a torture run from starting or continuing.

use std::fmt;

/// An error of the test harness. A faulty cluster is reported as a [`Verdict`](crate::torture::Verdict)
/// instead.
#[derive(Debug)]
pub enum Error {
    /// Invalid settings, or a problem with the files, addresses or processes of the cluster.
    Cluster(synod_cluster::Error),
    /// No server answers.
    Unreachable(String),
    /// The service was unhealthy before any fault was injected.
    NotWell(String),
    /// The report could not be written.
    Untold(String),
}

/// The result type of this module.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// The refusal of invalid settings.
    #[must_use]
    pub fn usage(what: String) -> Self {
        Self::Cluster(synod_cluster::Error::new(synod_cluster::Kind::Usage, what))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(error) => error.fmt(f),
            Self::Unreachable(what) | Self::NotWell(what) | Self::Untold(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for Error {}

impl From<synod_cluster::Error> for Error {
    fn from(error: synod_cluster::Error) -> Self {
        Self::Cluster(error)
    }
}
