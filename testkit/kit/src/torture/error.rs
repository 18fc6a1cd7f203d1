//! Errors that prevent a torture run from starting or continuing.

/// An error of the test harness. A faulty cluster is reported as a [`Verdict`](crate::torture::Verdict)
/// instead.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Invalid settings, or a problem with the files, addresses or processes of the cluster.
    #[error(transparent)]
    Cluster(#[from] synod_cluster::Error),
    /// No server answers.
    #[error("{0}")]
    Unreachable(String),
    /// The service was unhealthy before any fault was injected.
    #[error("{0}")]
    NotWell(String),
    /// The report could not be written.
    #[error("{0}")]
    Untold(String),
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub fn usage(what: String) -> Self {
        Self::Cluster(synod_cluster::Error::new(synod_cluster::Kind::Usage, what))
    }
}
