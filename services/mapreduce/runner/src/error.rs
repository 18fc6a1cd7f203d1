//! Why a job came to nothing.

use std::fmt;

/// A job that has no result. Its output folder was not made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobError {
    /// What kind of failure.
    pub kind: Kind,
    what: String,
}

/// Kinds of failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// What was asked for cannot be done; nothing was started.
    Usage,
    /// A task failed too often, or in a way that another try would not mend.
    Failed,
    /// Somebody cancelled it.
    Cancelled,
    /// The machine did not let the coordinator do its work.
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

    /// Something that the system refused.
    pub(crate) fn system(doing: impl fmt::Display) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::new(Kind::System, format!("cannot {doing}: {error}"))
    }
}

impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl std::error::Error for JobError {}
