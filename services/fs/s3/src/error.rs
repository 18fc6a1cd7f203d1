//! The file system's errors in S3's terms.

use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};
use synod_fs_client::inode::InodeError;
use synod_fs_client::{Error, Refusal};

/// An error whose code the library lacks.
pub(crate) fn custom(
    code: &'static str,
    status: StatusCode,
    message: impl std::fmt::Display,
) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.to_string());
    error.set_status_code(status);
    error
}

pub(crate) fn no_key() -> S3Error {
    s3_error!(NoSuchKey, "The specified key does not exist.")
}

pub(crate) fn precondition_failed() -> S3Error {
    s3_error!(PreconditionFailed, "At least one of the pre-conditions you specified did not hold")
}

pub(crate) fn translate(error: Error) -> S3Error {
    match error {
        // A part of a draft is no part of an object.
        Error::Partial(_, cause) => translate(*cause),
        Error::Refused(Refusal::NotFound) => no_key(),
        Error::Refused(Refusal::NotEmpty) => s3_error!(
            BucketNotEmpty,
            "the bucket has objects, or other files, such as symbolic links or those of an unfinished \
             job or upload; `synod fs ls` shows them"
        ),
        Error::Refused(Refusal::ReadOnly) => s3_error!(AccessDenied, "the object {error}"),
        Error::Refused(Refusal::BadPath | Refusal::NotADirectory) => {
            s3_error!(InvalidArgument, "{error}")
        }
        // Clients repeat a request after 500 and 503, which would not help here.
        Error::Refused(Refusal::Full | Refusal::TooManyFiles)
        | Error::Inode(InodeError::TooManyUploads) => {
            custom("InsufficientStorage", StatusCode::INSUFFICIENT_STORAGE, error)
        }
        Error::Inode(InodeError::OverQuota) => {
            custom("QuotaExceeded", StatusCode::FORBIDDEN, error)
        }
        Error::Inode(InodeError::NoBucket) => {
            s3_error!(NoSuchBucket, "The specified bucket does not exist")
        }
        Error::Inode(InodeError::NoUpload) => s3_error!(NoSuchUpload, "{error}"),
        Error::Inode(InodeError::ConditionFailed) => precondition_failed(),
        Error::Inode(InodeError::TooLarge) => s3_error!(
            MetadataTooLarge,
            "the settings and metadata of a bucket or object have at most 64 KiB"
        ),
        Error::Unavailable(_) => s3_error!(ServiceUnavailable, "{error}"),
        error => s3_error!(InternalError, "{error}"),
    }
}

/// The reason why an object has not got its key.
pub(crate) enum CommitError {
    /// The master has no room for the contents. Nothing was changed, and a draft can take them.
    NoRoom,
    /// The contents that the command names have changed or are gone. Nothing was changed.
    Stale,
    /// Any other failure, as the client gets it.
    Other(S3Error),
}

impl From<Error> for CommitError {
    fn from(error: Error) -> Self {
        match error {
            Error::Inode(InodeError::NoRoom) => Self::NoRoom,
            Error::Inode(InodeError::Stale) => Self::Stale,
            error => Self::Other(translate(error)),
        }
    }
}

impl From<S3Error> for CommitError {
    fn from(error: S3Error) -> Self {
        Self::Other(error)
    }
}

impl From<CommitError> for S3Error {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::NoRoom => translate(InodeError::NoRoom.into()),
            CommitError::Stale => translate(InodeError::Stale.into()),
            CommitError::Other(error) => error,
        }
    }
}

pub(crate) fn unexpected() -> S3Error {
    translate(Error::unexpected())
}
