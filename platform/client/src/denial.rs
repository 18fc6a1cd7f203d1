//! The kinds of denial.
//!
//! The released protocol has no message for a denial: servers send a text with a fixed prefix. This
//! module decodes that prefix, and all other code decides by [`Denial`].

use synod_tls::DENIED;

/// A server's denial of access, with its explanation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Denial {
    /// The credentials are wrong, or the user lacks a permission. A retry would be denied too.
    #[error("{0}")]
    Rejected(String),
    /// The node has not loaded its users yet.
    #[error("{0}")]
    ForNow(String),
}

impl Denial {
    /// Decodes the reason in a goodbye or in a bad request. Returns `None` for other reasons.
    pub(crate) fn decode(reason: &str) -> Option<Self> {
        let is_lasting = reason.strip_prefix(DENIED)?.starts_with(':');
        Some(if is_lasting { Self::Rejected(reason.into()) } else { Self::ForNow(reason.into()) })
    }
}
