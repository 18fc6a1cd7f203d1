//! The errors of a mesh.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// The reason why a call failed. A failed call changes nothing.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting, a key or a value is not allowed.
    #[error("{0}; nothing was changed")]
    Invalid(String),
    /// There is no room for another fact.
    #[error("{0}; nothing was changed")]
    Full(String),
    /// The socket could not be opened.
    #[error("cannot listen on {0}: {1}; choose another address")]
    Listen(SocketAddr, Arc<io::Error>),
    /// A member that started earlier has the same name, so this one stopped.
    #[error("the member at {0} has this name already; choose another name")]
    NameTaken(SocketAddr),
    /// This member has left the group.
    #[error("this member has left the group")]
    Left,
}
