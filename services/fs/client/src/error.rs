//! The client's errors. Each states whether the request took effect.

use crate::Refusal;

/// The reason why a request failed. The request had no effect, except after
/// [`Unknown`](Self::Unknown) and [`Partial`](Self::Partial).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The master refused the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The user lacks a right, or is not let in.
    #[error("{0}")]
    Denied(String),
    /// The cluster did not serve the request in time.
    #[error("the file system is unavailable: {0}")]
    Unavailable(String),
    /// The request was sent, and no answer came in time.
    #[error("{0}; it may or may not take effect")]
    Unknown(String),
    /// This many bytes of a write, or records of an append, took effect before the inner error.
    #[error("{1}; an earlier part was written")]
    Partial(u64, Box<Error>),
    /// No holder has an intact copy of some of the bytes that follow this offset.
    #[error("every copy is damaged or stale, at or after offset {0}")]
    Damaged(u64),
    /// The file no longer ends where [`File::extender`](crate::File::extender) found its end.
    #[error("another client is appending to the file")]
    Conflict,
    /// A record exceeds this limit in bytes.
    #[error("a record of this file has at most {0} bytes")]
    RecordTooLarge(usize),
    /// The offset lies beyond the last of 2³² chunks.
    #[error("the offset is too large: a file has at most 2^32 chunks")]
    OffsetTooLarge,
    /// The file holds bytes that record append did not write.
    #[error("the file is not made of records")]
    NoRecords,
    /// The path has the name [`SNAPSHOTS`](crate::SNAPSHOTS) in it.
    #[error("the name .snapshot is reserved for snapshots; listings and backups leave it out")]
    ReservedName,
    /// The file was deleted or replaced while it was open, and the written bytes went with it.
    #[error("the file or its directory was deleted or replaced while it was being written")]
    Deleted,
}

impl Error {
    /// Adds `done` bytes or records to the part that took effect before this error.
    #[must_use]
    pub fn after(self, done: u64) -> Self {
        match self {
            Self::Partial(more, cause) => Self::Partial(done + more, cause),
            cause if done > 0 => Self::Partial(done, Box::new(cause)),
            cause => cause,
        }
    }

    pub(crate) fn out_of_time(is_in_doubt: bool, why: String) -> Self {
        if is_in_doubt { Self::Unknown(why) } else { Self::Unavailable(why) }
    }

    pub(crate) fn unexpected() -> Self {
        Self::Unknown("the answer does not fit the request".into())
    }
}
