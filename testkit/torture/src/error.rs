//! Why a torture could not begin, or go on.

use std::fmt;

/// What is in the way. That a cluster is not sound is no error but a [`Verdict`](crate::Verdict).
#[derive(Debug)]
pub enum Error {
    /// The files, addresses or processes of the cluster.
    Cluster(synod_cluster::Error),
    /// No server answers.
    Unreachable(String),
    /// The cluster did not serve before anything was broken.
    NotWell(String),
    /// The report could not be written.
    Untold(String),
}

/// What a step of a torture came to.
pub type Result<T> = std::result::Result<T, Error>;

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
