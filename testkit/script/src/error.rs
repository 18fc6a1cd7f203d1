//! Errors of running a script.

use std::path::PathBuf;

use synod_engine::Violation;

/// The failure of a script. The file is only ever written when rewriting.
#[derive(Debug, thiserror::Error)]
pub enum ScriptError {
    /// The file cannot be read or written.
    #[error("{path}: {source}")]
    File { path: PathBuf, source: std::io::Error },
    /// A line is not a command, or the command is invalid at this point.
    #[error("{path}:{line}: {what}")]
    Command {
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        what: String,
    },
    /// An expectation or an invariant does not hold.
    #[error("{path}:{line}: {what}")]
    Broken {
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        what: String,
    },
    /// The output differs from the output in the file.
    #[error(
        "{path}:{line}: another outcome than written there; SYNOD_REWRITE=1 in a test, or --rewrite, writes this one:\n{diff}"
    )]
    Differs {
        path: PathBuf,
        /// The first line that differs, counted from 1.
        line: usize,
        /// The block's lines that are gone (`-`) and new (`+`).
        diff: String,
    },
}

/// The failure of a command, without file and line.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The command is invalid at this point.
    Senseless(String),
    /// An invariant does not hold, or the run does not end.
    Broken(String),
    /// An expectation does not hold.
    Unexpected(String),
}

impl From<synod_lab::Error> for Failure {
    fn from(error: synod_lab::Error) -> Self {
        match error.kind {
            synod_lab::ErrorKind::Expectation => Self::Broken(error.message),
            _ => Self::Senseless(error.message),
        }
    }
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Self {
        Self::Broken(violation.to_string())
    }
}

impl Failure {
    /// Marks the failure of an `expect` command.
    pub(crate) fn of_expectation(self) -> Self {
        match self {
            Self::Broken(what) => Self::Unexpected(what),
            failure => failure,
        }
    }

    /// Appends the earlier output of the block, unless the command is invalid.
    pub(crate) fn after(self, output: &[String]) -> Self {
        match self {
            Self::Broken(what) | Self::Unexpected(what) if !output.is_empty() => {
                Self::Broken(format!("{what}\nbefore that:\n{}", output.join("\n")))
            }
            failure => failure,
        }
    }

    pub(crate) fn at(self, path: PathBuf, line: usize) -> ScriptError {
        match self {
            Self::Senseless(what) => ScriptError::Command { path, line, what },
            Self::Broken(what) | Self::Unexpected(what) => ScriptError::Broken { path, line, what },
        }
    }
}
