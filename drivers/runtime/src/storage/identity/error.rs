//! The reasons why a data directory cannot be used.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use synod_engine::NodeId;

use super::{FILE, FORMAT};
use crate::FaultKind;

/// The reason why a directory cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process runs on it.
    #[error(
        "{dir} is in use by a running process (pid {pid}); stop it, or choose another directory"
    )]
    Locked {
        dir: PathBuf,
        /// The pid in the lock file; `?` if it is not written yet.
        pid: String,
    },
    #[error("{dir} belongs to cluster {found:016x}, not {expected:016x}; nothing was changed")]
    Cluster { dir: PathBuf, found: u64, expected: u64 },
    #[error("{dir} belongs to node {found}, not {expected}; nothing was changed")]
    Node { dir: PathBuf, found: NodeId, expected: NodeId },
    /// The directory belongs to another engine, whose records are incompatible.
    #[error("{dir} was written by {}, and {} cannot read it; nothing was changed; start the node with the \
             engine that the directory has, or with an empty directory", called(.found), called(.expected))]
    Engine { dir: PathBuf, found: Option<String>, expected: Option<String> },
    /// The directory was written by a version with another layout.
    #[error(
        "{dir} has format {found} and this version reads format {FORMAT}; nothing was changed; run \
         the version that wrote it"
    )]
    Version { dir: PathBuf, found: u32 },
    /// The identity and its copy are damaged.
    #[error(
        "{file} is damaged: {why}; nothing was changed; restore it, or start over in an empty directory"
    )]
    Damaged { file: PathBuf, why: String },
    /// There was a log, and it is gone. Its volume may not be mounted yet.
    #[error(
        "{dir} is empty or gone, though this node had a log; nothing was changed; mount it or put it \
         back; if it is lost for good, run `synod repair --force` so that the node rejoins"
    )]
    LogGone {
        /// The missing log directory.
        dir: PathBuf,
    },
    #[error("{dir} cannot be written: {error}; nothing was changed")]
    NotWritable { dir: PathBuf, error: io::Error },
    #[error("{path}: {error}; nothing was changed")]
    Io { path: PathBuf, error: io::Error },
}

impl IdentityError {
    /// Classifies the failure. `None` if the settings or the release do not fit the directory.
    pub fn kind(&self) -> Option<FaultKind> {
        match self {
            Self::LogGone { .. } => Some(FaultKind::Absent),
            Self::Locked { .. } | Self::NotWritable { .. } => Some(FaultKind::Inaccessible),
            Self::Damaged { .. } => Some(FaultKind::Damaged),
            Self::Io { error, .. } => Some(FaultKind::of(error)),
            Self::Cluster { .. }
            | Self::Node { .. }
            | Self::Engine { .. }
            | Self::Version { .. } => None,
        }
    }

    /// The error for a directory that must have an identity.
    pub(crate) fn missing(dir: &Path) -> Self {
        Self::Io { path: dir.join(FILE), error: Errno::NOENT.into() }
    }

    /// The error for a [`SealedFile`] that cannot be read.
    pub(crate) fn unread(file: PathBuf, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData => Self::Damaged { file, why: error.to_string() },
            _ => Self::Io { path: file, error },
        }
    }
}

/// An engine's name for error messages.
fn called(engine: &Option<String>) -> &str {
    engine.as_deref().unwrap_or("the engine that has no name")
}
