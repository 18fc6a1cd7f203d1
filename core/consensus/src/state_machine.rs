//! The interface that a service implements to run on a replicated log.

use alloc::string::String;

use bytes::Bytes;

use crate::Index;

/// A deterministic state machine: the same commands in the same order give the same states and the
/// same responses on every node, whatever the log, the clock or the machine.
pub trait StateMachine: Sized {
    type Response;
    type Query;
    type Answer;
    /// An immutable copy of the state. Creating it must take time independent of the state's size.
    /// The copy is written out while later commands are applied.
    ///
    /// A state that cannot be copied cheaply may return a handle instead. Its snapshot then runs ahead
    /// of its index. It must hold only committed commands, and a restored state must skip those
    /// that it has already.
    type Frozen;

    /// Applies a committed command. An invalid command returns an error and changes nothing,
    /// because every node must reach the same result.
    fn apply(&mut self, index: Index, command: &[u8]) -> Self::Response;

    /// Whether this command takes at most a few microseconds, in any state. The consensus thread
    /// may apply such commands itself, because passing them to another thread would cost more.
    fn is_brief(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Whether this query takes at most a few microseconds.
    fn is_brief_query(&self, query: &Self::Query) -> bool {
        let _ = query;
        false
    }

    /// An estimate of the memory that the state takes, for the node's quota. It is read after each
    /// batch of commands, so keep a counter. A state that returns 0 is outside the quota.
    fn memory_bytes(&self) -> usize {
        0
    }

    /// An estimate of what `command` would add to [`memory_bytes`](Self::memory_bytes). A server
    /// asks before it proposes. Return 0 for the commands that must work beyond the quota:
    /// deletions, renewals, and repetitions of a command that has taken effect.
    fn growth_bytes(&self, command: &[u8]) -> usize {
        let _ = command;
        0
    }

    /// Whether `command` may use the disk reserve, and so is accepted while other writes are refused.
    /// Return `true` for commands that free space or keep clients alive: deletions, compactions,
    /// renewals, sessions and logins. The runtime asks before the log, and only on a low disk.
    fn uses_disk_reserve(command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Called when there is nothing more to apply for now. A state machine that publishes its state
    /// to others does so here. The call must not change the state itself.
    fn settle(&mut self) {}

    fn read(&self, query: &Self::Query) -> Self::Answer;

    /// Returns an immutable copy of the current state.
    fn freeze(&self) -> Self::Frozen;

    /// Serializes a frozen state, in chunks of at most a few hundred KiB.
    fn chunks(frozen: &Self::Frozen) -> impl Iterator<Item = Bytes>;

    /// Builds a state machine from snapshot chunks, configured like this one. Lengths are checked
    /// against a limit before memory is allocated.
    /// Fails with [`RestoreError`] if the chunks are not a valid snapshot.
    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError>;

    /// Called once when a restored state machine takes the place of the old one. A machine that shares
    /// its state with a server hands the new state over here, and not in `restore`: the result of
    /// that is dropped if the snapshot turns out to be damaged.
    fn installed(&mut self) {}

    /// For a state that keeps itself on disk: makes it durable as the state after entry `index`. Called
    /// before each snapshot, which may then be left empty.
    #[doc(hidden)]
    fn sync_disk_state(&self, index: Index) {
        let _ = index;
    }

    /// For a state that keeps itself on disk: a handle of that state, if it already holds all entries up
    /// to `index`. The snapshot of that index is then not read.
    #[doc(hidden)]
    fn resume_disk_state(&self, index: Index) -> Option<Self> {
        let _ = index;
        None
    }

    /// Whether the state keeps itself on disk. The answer never changes.
    #[doc(hidden)]
    fn has_disk_state(&self) -> bool {
        false
    }

    /// The version of [`digest_chunks`](Self::digest_chunks), if the replicas are to be compared.
    /// Only digests of the same version and the same release of synod are compared. Change the
    /// number whenever equal states would give other bytes than before.
    fn digest_version(&self) -> Option<u64> {
        None
    }

    /// Freezes the state for a digest, after entry `index` and before the next. Unlike a snapshot,
    /// the result must hold exactly these entries. `None` leaves this replica out of one comparison.
    fn freeze_for_digest(&self, index: Index) -> Option<Self::Frozen> {
        let _ = index;
        Some(self.freeze())
    }

    /// The bytes that are hashed to compare replicas. Equal states must give equal bytes, on any
    /// node, and whether they were restored or not. The default suits a state whose snapshots have
    /// that property. An item `None` abandons the digest.
    fn digest_chunks(frozen: &Self::Frozen) -> impl Iterator<Item = Option<Bytes>> {
        Self::chunks(frozen).map(Some)
    }

    /// Called when this state was found to differ from that of a majority. It gets no further
    /// command or query, and a restored one is [installed](Self::installed) later. A machine with
    /// watchers ends them here, because they may have seen wrong values.
    fn rejected(&mut self) {}

    /// Called once if a panic has stopped this machine while its node goes on. The state may be half
    /// changed, and gets no further call. A machine that has published permissions withdraws them.
    fn stopped(&mut self) {}
}

/// The empty state machine, for a log that is used only for its elections.
impl StateMachine for () {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = ();

    fn apply(&mut self, _: Index, _: &[u8]) {}
    fn read(&self, (): &()) {}
    fn freeze(&self) {}
    fn chunks((): &()) -> impl Iterator<Item = Bytes> {
        core::iter::empty()
    }
    fn restore(&self, _: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(())
    }
}

/// A snapshot is invalid: it is corrupt, or from another version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a snapshot of this service: {0}")]
pub struct RestoreError(pub String);
