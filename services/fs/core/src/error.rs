//! The client's errors. Each states whether the request took effect.

use alloc::boxed::Box;
use alloc::string::String;

use synod_fs_namespace::Error as Refusal;
use synod_fs_namespace::inode::InodeError;

/// The reason why a request failed. The request had no effect, except after
/// [`Unknown`](Self::Unknown) and [`Partial`](Self::Partial).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The master refused the request.
    #[error("{0}")]
    Refused(Refusal),
    /// The user lacks a permission, or could not be authenticated.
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
    /// The file no longer ends where `File::extender` found its end.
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
    /// The path has the name [`SNAPSHOTS`](synod_fs_namespace::SNAPSHOTS) in it.
    #[error("the name .snapshot is reserved for snapshots; listings and backups leave it out")]
    ReservedName,
    /// The file was deleted or replaced while it was open, and the written bytes went with it.
    #[error("the file or its directory was deleted or replaced while it was being written")]
    Deleted,
    /// The file has become shorter than it was when it was opened.
    #[error("the file was truncated while it was being read")]
    Truncated,
    /// The master refused an operation on an inode, for a reason that is no [`Refusal`].
    #[error("{0}")]
    Inode(InodeError),
    /// Bytes of the file were overwritten while it was being read. Discard the bytes read so far.
    #[error("the file was overwritten while it was being read; try again, or read a snapshot")]
    Overwritten,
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

    /// The error for an answer of the wrong kind.
    #[doc(hidden)]
    #[must_use]
    pub fn unexpected() -> Self {
        Self::Unknown("the answer does not fit the request".into())
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<InodeError> for Error {
    fn from(error: InodeError) -> Self {
        match error {
            InodeError::Refused(refusal) => Self::Refused(refusal),
            error => Self::Inode(error),
        }
    }
}
