//! Starts a node: recovers its directory, builds its parts and spawns its threads.

pub(crate) mod assembly;
pub(crate) mod recovery;
pub(crate) mod service;
pub(crate) mod threads;
