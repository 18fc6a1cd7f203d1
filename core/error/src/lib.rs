//! The error type for messages that are only shown to a person.
//!
//! An [`ErrorMessage`] can be printed and given more [`Context`], but not examined. Where a caller
//! decides by the kind of an error, for example whether to retry, the operation has an error enum.
//!
//! A message always prints with all its causes, and converts from and to `String`. `anyhow` does neither.

#![no_std]

extern crate alloc;

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::{self, Display};

/// An error that is only printed or logged.
#[derive(Clone, PartialEq, Eq)]
pub struct ErrorMessage(String);

impl ErrorMessage {
    /// Keeps the text of another error.
    pub fn new(text: impl Display) -> Self {
        Self(text.to_string())
    }

    // Each use of `Context` would otherwise compile the formatting again.
    fn with_cause(context: &dyn Display, cause: &dyn Display) -> Self {
        Self(format!("{context}: {cause}"))
    }
}

impl Display for ErrorMessage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.0, formatter)
    }
}

impl fmt::Debug for ErrorMessage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, formatter)
    }
}

impl core::error::Error for ErrorMessage {}

impl From<String> for ErrorMessage {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for ErrorMessage {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<ErrorMessage> for String {
    fn from(message: ErrorMessage) -> Self {
        message.0
    }
}

/// Adds the failed operation to an error. The message reads `context: cause`.
pub trait Context<T>: Sized {
    /// Adds a context.
    ///
    /// # Errors
    /// If `self` is an error.
    fn context(self, context: impl Display) -> Result<T, ErrorMessage> {
        self.with_context(|| context)
    }

    /// Adds a context that is only computed for an error.
    ///
    /// # Errors
    /// If `self` is an error.
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T, ErrorMessage>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T, ErrorMessage> {
        self.map_err(|cause| ErrorMessage::with_cause(&context(), &cause))
    }
}

/// Makes an [`ErrorMessage`] from the arguments of `format!`.
#[macro_export]
macro_rules! message {
    ($($arguments:tt)+) => {{
        // `Arguments` is not `Send`, so it must be gone before the caller's next `await`.
        let message = $crate::ErrorMessage::new(::core::format_args!($($arguments)+));
        message
    }};
}

/// Returns an [`ErrorMessage`], made from the arguments of `format!`, as the function's error.
#[macro_export]
macro_rules! bail {
    ($($arguments:tt)+) => {
        return ::core::result::Result::Err($crate::message!($($arguments)+))
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> Result<(), ErrorMessage> {
        bail!("{name} is empty")
    }

    #[test]
    fn a_message_prints_with_all_its_causes() {
        let result = read("a.toml").context("the settings").with_context(|| message!("node {}", 2));
        assert_eq!(result.unwrap_err().to_string(), "node 2: the settings: a.toml is empty");
    }
}
