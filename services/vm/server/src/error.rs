//! The errors of this crate.

use std::io;
use std::path::Path;

use synod_vm_core::Divergence;

/// An error in running or controlling a virtual machine.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This build has no WebAssembly engine.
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
    /// A replay diverged from its log.
    #[error(transparent)]
    Diverged(#[from] Divergence),
}

/// A result with this crate's error.
pub type Result<T> = std::result::Result<T, Error>;

/// For `map_err`: `cannot("read", path)`.
pub(crate) fn cannot(what: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::File(format!("cannot {what} {}: {error}", path.display()))
}
