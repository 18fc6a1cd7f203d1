//! The errors of this crate.

use std::io;
use std::path::Path;

use synod_vm_core::Divergence;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("this program was built without the WebAssembly engine")]
    NoEngine,
    /// The request is invalid. Nothing was changed.
    #[error("{0}")]
    Usage(String),
    /// A file or a folder cannot be used.
    #[error("{0}")]
    File(String),
    /// An address cannot be listened on. Nothing was changed.
    #[error("{0}")]
    Address(String),
    /// A relay or an arbiter does not answer.
    #[error("{0}")]
    Unreachable(String),
    /// The request cannot be carried out now. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// A replica, or the whole machine, cannot continue.
    #[error("{0}")]
    Halted(String),
    #[error(transparent)]
    Diverged(#[from] Divergence),
}

pub type Result<T> = std::result::Result<T, Error>;

/// For `map_err`: `cannot("read", path)`.
pub(crate) fn cannot(what: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::File(format!("cannot {what} {}: {error}", path.display()))
}
