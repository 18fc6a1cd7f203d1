//! Reads a service's data from a backup, or from a stopped node.

use std::path::Path;

use bytes::Bytes;
use serde_json::{Map, Value};
use synod_consensus::{Epoch, Index, RestoreError};
use synod_http::backup::external::{Sink, Step};
use synod_runtime::{Frozen, HostedState};

/// The chunks of one service.
pub type Chunks<'a> = &'a mut dyn Iterator<Item = Bytes>;

/// Summary figures of a state, such as its number of keys.
pub type Facts = Map<String, Value>;

/// Copies the external data in a stopped node's directory, given the service's replicated state.
/// The chunks have the format of the service's `Transfer`.
pub type SaveStopped = for<'a> fn(&'a Path, &'a Frozen, &'a mut dyn Sink) -> Step<'a>;

/// The functions that read back and describe a service's replicated state.
#[derive(Clone, Copy, Debug)]
pub struct StateBackup {
    /// Decodes the state, usually through [`load`].
    pub load: fn(Chunks<'_>, Beginning<'_>) -> Result<Frozen, RestoreError>,
    /// Summarizes the state. Returns `None` for the state of another service.
    pub facts: fn(&Frozen) -> Option<Facts>,
    /// A line that `synod restore` prints. `{synod}` stands for the program.
    pub hint: Option<&'static str>,
}

impl StateBackup {
    pub(crate) const STATELESS: Self = Self {
        load: |_, _| Err(RestoreError("the service has no state of its own".into())),
        facts: |_| None,
        hint: None,
    };

    /// Restores the state as it was saved.
    pub const fn unchanged<S: HostedState + Default>() -> Self {
        Self { load: |chunks, at| load::<S>(chunks, at, |_, _| ()), facts: |_| None, hint: None }
    }
}

/// The log position at which a restored service starts.
#[derive(Clone, Copy, Debug)]
pub struct Beginning<'a> {
    /// The index of the restored state.
    pub index: Index,
    /// The epoch of the restored state.
    pub epoch: Epoch,
    /// The services whose data is written back in a second step.
    pub unrestored: &'a [String],
}

/// Restores a state. `resume` gets a number above all that the old cluster has issued to clients.
/// Fails if the chunks cannot be decoded.
pub fn load<S: HostedState + Default>(
    chunks: Chunks<'_>,
    Beginning { index, epoch, .. }: Beginning<'_>,
    resume: impl FnOnce(&mut S, u64),
) -> Result<Frozen, RestoreError> {
    let mut state = S::default().restore(chunks)?;
    state.installed();
    resume(&mut state, index.0);
    Ok(Frozen::of(&state, index, epoch))
}
