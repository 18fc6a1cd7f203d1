//! The kinds of denial.
//!
//! The protocols have no message for a denial: servers send a text with a fixed prefix.
//! This module decodes that prefix, and all other code decides by [`Denial`].

/// The prefix of every error message about failed authentication or a missing permission.
pub const DENIED: &str = "permission denied";

/// A server's denial of access, with its explanation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Denial {
    /// The credentials are wrong, or the user lacks a permission. A retry would be denied too.
    #[error("{0}")]
    Rejected(String),
    /// The node has not loaded its users yet.
    #[error("{0}")]
    ForNow(String),
}

impl Denial {
    /// Decodes the reason that a server gave for a refusal. Returns `None` for other reasons.
    pub fn decode(reason: &str) -> Option<Self> {
        let is_lasting = reason.strip_prefix(DENIED)?.starts_with(':');
        Some(if is_lasting { Self::Rejected(reason.into()) } else { Self::ForNow(reason.into()) })
    }
}
