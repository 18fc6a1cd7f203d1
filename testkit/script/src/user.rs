//! The local user of a node: a state machine that remembers the commands it has applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use synod_consensus::{Event, Index, RestoreError, StateMachine};
use synod_engine::Violation;
use synod_replica::Replica;

/// The commands that were applied, in order.
#[derive(Clone, Default)]
pub(crate) struct Commands(Vec<Bytes>);

/// The consumer of a log's events.
pub(crate) struct User(Replica<Commands>);

impl Default for User {
    fn default() -> Self {
        Self(Replica::new(Commands::default(), Index::ZERO))
    }
}

impl User {
    /// The last entry that was applied.
    pub(crate) fn applied(&self) -> Index {
        self.0.applied()
    }

    pub(crate) fn commands(&self) -> &Commands {
        self.0.state()
    }

    /// Handles an event. Returns the applied index if it changed.
    pub(crate) fn take(
        &mut self,
        event: &Event,
        snapshots: &BTreeMap<u64, Commands>,
    ) -> Result<Option<Index>, Violation> {
        match event {
            Event::Committed { batch, .. } => self.0.commit(batch, Vec::new(), |(), _| ())?,
            Event::Install(snapshot) => {
                let Some(state) = snapshots.get(&snapshot.blob.id) else { return Ok(None) };
                self.0.install(*snapshot, state.clone())?;
            }
            Event::ReadReady { .. }
            | Event::Refused { .. }
            | Event::Unknown { .. }
            | Event::Transferred { .. }
            | Event::Members(_)
            | Event::Leadership { .. } => return Ok(None),
        }
        Ok(Some(self.applied()))
    }
}

impl Commands {
    /// The commands as text.
    pub(crate) fn spelled(&self) -> Vec<String> {
        self.0.iter().map(|command| String::from_utf8_lossy(command).into_owned()).collect()
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.0.iter().map(|command| command.len() as u64).sum()
    }
}

impl StateMachine for Commands {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = Self;

    fn apply(&mut self, _: Index, command: &[u8]) {
        self.0.push(Bytes::copy_from_slice(command));
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        frozen.0.iter().cloned()
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(Self(chunks.collect()))
    }
}
