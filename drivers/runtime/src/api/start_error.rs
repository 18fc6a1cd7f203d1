//! The error of a node's start.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use synod_engine::Blob;

use crate::{FaultKind, IdentityError, Lock, PeerVersion};

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The bounds contradict each other; nothing was changed.
    #[error("{0}")]
    Limits(String),
    /// The version of the protocol between nodes is not spoken by this program; nothing was changed.
    #[error(
        "version {0} of the protocol between nodes is outside the supported range, {oldest} to \
         {newest}; nothing was changed",
        oldest = PeerVersion::OLDEST,
        newest = PeerVersion::NEWEST
    )]
    Version(PeerVersion),
    /// A group id is repeated, or there are no groups; nothing was changed.
    #[error("a node needs at least one group, and group ids must be unique; nothing was changed")]
    Groups,
    /// The address for peers cannot be used; nothing was changed.
    #[error(
        "cannot listen on {address}: {error}; nothing was changed; is another process using it?"
    )]
    Listen { address: SocketAddr, error: io::Error },
    #[error(transparent)]
    Log(#[from] synod_wal::OpenError),
    /// The log holds records that this engine cannot replay. They are corrupt or from another
    /// version.
    #[error("the log in {dir} cannot be replayed: {why}; nothing was changed")]
    Replay {
        /// The log directory.
        dir: PathBuf,
        why: String,
    },
    /// A snapshot that the log needs is not what was written. Nothing was changed.
    #[error(
        "{blob} in {dir} is damaged: {why}; nothing was changed; restore the file, or run `synod \
         repair` so that the node rejoins"
    )]
    Damaged {
        /// The directory of snapshots.
        dir: PathBuf,
        /// The snapshot as the log describes it.
        blob: Blob,
        why: String,
    },
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
}

impl StartError {
    /// Classifies the failure. `None` if the settings or the release do not fit the stored data.
    pub fn kind(&self) -> Option<FaultKind> {
        match self {
            Self::Identity(error) => error.kind(),
            Self::Log(error) => error.kind(),
            Self::Damaged { .. } => Some(FaultKind::Damaged),
            Self::Io { error, .. } => Some(FaultKind::of(error)),
            // A record that cannot be replayed has a valid checksum.
            Self::Replay { .. }
            | Self::Limits(_)
            | Self::Version(_)
            | Self::Groups
            | Self::Listen { .. } => None,
        }
    }

    /// The error for an unavailable address. Reports the lock instead if the node in `dir` is
    /// already running.
    pub(crate) fn listen(dir: &Path, address: SocketAddr, error: io::Error) -> Self {
        match Lock::take_existing(dir) {
            Err(locked @ IdentityError::Locked { .. }) => locked.into(),
            Ok(_) | Err(_) => Self::Listen { address, error },
        }
    }
}
