//! The error of a call to a cluster.

use std::fmt;

use synod_net::Outcome;

/// A failed call to a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    kind: ErrorKind,
    reason: String,
}

/// The effect of a failed call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The call had no effect, and never will. A later call may succeed.
    Unavailable,
    /// The call is invalid or not permitted, and had no effect. Repeating it will not help.
    Refused,
    /// The call may have taken effect or may still do so, at most once. Read to find out.
    Unknown,
    /// The call was executed, but has no result: a job failed or was cancelled, or a response is
    /// too large or of another type.
    Failed,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, reason: impl fmt::Display) -> Self {
        Self { kind, reason: reason.to_string() }
    }

    pub(crate) fn of_request(error: synod_net::Error) -> Self {
        let kind = match error.outcome {
            Outcome::NotSent | Outcome::Unavailable => ErrorKind::Unavailable,
            Outcome::Denied | Outcome::Refused => ErrorKind::Refused,
            Outcome::Unknown => ErrorKind::Unknown,
        };
        Self::new(kind, error)
    }

    /// Whether the call took effect, and whether another can succeed.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = match self.kind {
            ErrorKind::Unavailable => "not done",
            ErrorKind::Refused => "refused",
            ErrorKind::Unknown => "outcome unknown",
            ErrorKind::Failed => "failed",
        };
        write!(f, "{effect}: {}", self.reason)
    }
}

impl std::error::Error for Error {}
