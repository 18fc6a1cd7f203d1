//! The error of a job.

use std::fmt;

/// A job that has no result. Its output folder was not made.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{what}")]
pub struct JobError {
    /// The kind of failure.
    pub kind: Kind,
    what: String,
}

/// Kinds of failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The request is invalid. Nothing was started.
    Usage,
    /// A task failed too often, or in a way that a retry cannot fix.
    Failed,
    /// The user cancelled the job.
    Cancelled,
    /// The coordinator hit an operating system error.
    System,
}

impl JobError {
    pub(crate) fn new(kind: Kind, what: impl Into<String>) -> Self {
        Self { kind, what: what.into() }
    }

    pub(crate) fn usage(what: impl Into<String>) -> Self {
        Self::new(Kind::Usage, format!("{}; nothing was changed", what.into()))
    }

    /// An input that cannot be read, found before the job starts.
    pub(crate) fn unreadable(path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::usage(format!("cannot read {}: {error}", path.display()))
    }

    /// Converts an operating system error, for `map_err`.
    pub(crate) fn system(doing: impl fmt::Display) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::new(Kind::System, format!("cannot {doing}: {error}"))
    }
}
