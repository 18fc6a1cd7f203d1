//! The error of a command.

use synod_error::ErrorMessage;

/// A command that was refused, or an expectation that does not hold.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ErrorKind {
    /// The command is invalid, or impossible in this state.
    Command,
    /// The run did not behave as the command expects.
    Expectation,
    /// No system is open.
    Closed,
}

impl Error {
    pub fn unexpected(message: String) -> Self {
        Self { kind: ErrorKind::Expectation, message }
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self { kind: ErrorKind::Command, message }
    }
}

impl From<ErrorMessage> for Error {
    fn from(message: ErrorMessage) -> Self {
        String::from(message).into()
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}
