//! The format of a snapshot: a guest's state in the middle of a run.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A whole guest.
#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot<W> {
    pub(crate) world: W,
    pub(crate) frozen: Frozen,
}

/// A guest's state in the WebAssembly engine. Tables are left out: compilers fill them once, at the
/// start.
#[derive(Serialize, Deserialize)]
pub(crate) struct Frozen {
    pub(crate) memory: Bytes,
    pub(crate) globals: Vec<u128>,
    /// The stack, as Asyncify wrote it.
    pub(crate) stack: Bytes,
    /// The arguments of the interrupted call.
    pub(crate) args: Vec<u64>,
}
