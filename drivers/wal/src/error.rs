//! The log's errors, and the state that each leaves it in.

use std::io;
use std::path::PathBuf;

use synod_io::fault::FaultKind;
use thiserror::Error;

/// The operation in an [`OpenError::Io`] that reads the bytes of a segment.
pub(crate) const READ: &str = "read";

#[derive(Debug, Error)]
pub enum OpenError {
    /// The options contradict each other. Nothing was changed.
    #[error("the log's options contradict each other: {0}; nothing was changed")]
    Options(String),
    /// Synced bytes are lost or changed, or files are missing. Nothing was changed. The node has
    /// lost its promises, so it must rejoin under a new incarnation.
    #[error(
        "{file} is damaged at offset {offset}: {why}; nothing was changed; restore the file, or \
         repair the node so that it can rejoin", file = file.display()
    )]
    Damaged { file: PathBuf, offset: u64, why: String },
    /// Written by another version. Nothing was changed.
    #[error(
        "{file} has format {found}; this version reads format {known}; nothing was changed; start \
         the version that wrote it", file = file.display(), known = crate::format::FORMAT
    )]
    Version { file: PathBuf, found: u32 },
    /// An I/O operation failed. No durable record was lost.
    #[error("cannot {doing} {file}: {error}; no durable record was lost", file = file.display())]
    Io {
        doing: &'static str,
        file: PathBuf,
        #[source]
        error: io::Error,
    },
}

impl OpenError {
    /// Classifies the failure. `None` if the options or the release do not fit the log.
    pub fn kind(&self) -> Option<FaultKind> {
        match self {
            Self::Damaged { .. } => Some(FaultKind::Damaged),
            Self::Io { doing, error, .. } => Some(match FaultKind::of(error) {
                // A failed write or listing proves nothing about the stored records.
                FaultKind::Damaged if *doing != READ => FaultKind::Inaccessible,
                kind => kind,
            }),
            Self::Options(_) | Self::Version { .. } => None,
        }
    }
}

#[derive(Debug, Error)]
pub enum SyncError {
    /// The log is full and cannot free space. Records left in the batch were not written; all
    /// others were synced. Sync again when there is space.
    #[error(
        "the log is full ({0}); what is left in the batch was not written; free space and sync again"
    )]
    Full(io::Error),
    /// An I/O operation failed, and the log accepts no more records. It is unknown which records of
    /// the batch are durable. Stop the node; recovery will find out.
    #[error("cannot {doing}: {error}; the log takes no more records until it is opened again")]
    Io {
        doing: &'static str,
        #[source]
        error: io::Error,
    },
    /// Records that were to be copied forward are corrupt. The log accepts no more records.
    #[error("{file} is damaged at offset {offset}: {why}; the log takes no more records", file = file.display())]
    Damaged { file: PathBuf, offset: u64, why: String },
    /// An earlier call failed; the log takes no more records until it is opened again.
    #[error("an earlier sync failed; the log takes no more records until it is opened again")]
    Poisoned,
}
