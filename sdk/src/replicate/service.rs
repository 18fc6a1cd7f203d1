//! The trait for a state in memory, and its untyped form, for which the rest is compiled once.

use std::any::Any;
use std::io;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::{self, Mismatch, Stored};
use super::messages::{Encoded, Types, no_migration, read_query, read_version};

/// A deterministic state machine in memory, which starts as its `Default`.
///
/// A snapshot clones the state and then serializes the clone. Commands wait during the clone, so a
/// large state should use persistent collections, such as those of the crate `imbl`. Commands also
/// wait during a query. A [`DiskService`](super::DiskService) has neither limit.
///
/// The state must equal its own snapshot, so not [every type](super#types-that-can-be-stored) can be stored.
/// Derive `PartialEq`, by which the node checks that.
/// The types [may change](super#changing-types) between releases of your program.
pub trait Service:
    Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + 'static
{
    /// A request to change the state.
    type Command: Serialize + DeserializeOwned;
    /// The result of a command. Use a `Result` if commands can be invalid.
    type Response: Serialize + DeserializeOwned;
    /// A request to read the state.
    type Query: Serialize + DeserializeOwned;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned;

    /// Applies a command. Every node must reach the same state and response, so use no clock,
    /// random number or order of a `HashMap`. A panic stops every node.
    fn apply(&mut self, command: Self::Command) -> Self::Response;

    /// Answers a query. If it panics, the query is refused.
    fn read(&self, query: Self::Query) -> Self::Answer;

    /// The version of this type. Raise it for any change of the type, for another `Default`, or for another
    /// effect of a command.
    ///
    /// A new version takes effect at one index of the log, when no running voter has the earlier one. Until then,
    /// an upgraded node is on [standby](super::Status::is_standby). Stop the last earlier node with
    /// [`shutdown`](super::Node::shutdown), because the migration starts from its snapshot.
    #[must_use]
    fn state_version() -> u32 {
        0
    }

    /// Converts a state of an earlier version, which has all commands of that version. The result of one call
    /// becomes the state of all replicas. Further calls only check the data at a start.
    ///
    /// By default, it reads the old fields and variants [by their names](super#changing-types).
    ///
    /// # Errors
    /// If the state cannot be converted. The node then does not start.
    fn migrate_state(old: Stored<'_>) -> io::Result<Self> {
        let advice = no_migration("migrate_state", old);

        // Without names, a changed type would be misread.
        if !old.has_names() {
            return Err(advice);
        }
        old.decode().map_err(|error| io::Error::other(format!("{error}; {advice}")))
    }

    /// The version of `Command`. Raise it for a change that needs [`migrate_command`](Self::migrate_command).
    #[must_use]
    fn command_version() -> u32 {
        0
    }

    /// Converts a command of an earlier version, from the log or from a client. The result must have the
    /// effect that the command had in that version.
    ///
    /// # Errors
    /// By default, always.
    fn migrate_command(old: Stored<'_>) -> io::Result<Self::Command> {
        Err(no_migration("migrate_command", old))
    }
}

/// A [`Service`] whose requests and results are encoded. A result is absent if it is too large.
pub(crate) trait AnyService: Any + Send {
    fn apply_encoded(
        &mut self,
        types: Types<'_>,
        command: &Encoded,
    ) -> Result<Option<Bytes>, Mismatch>;
    fn read_encoded(&self, types: Types<'_>, query: &[u8]) -> Result<Option<Bytes>, Mismatch>;
    fn boxed_clone(&self) -> Box<dyn AnyService>;
    /// Some types can be encoded but not decoded. Their snapshot would replace the log, and no node
    /// could restart.
    fn save(&self) -> Result<Bytes, Mismatch>;
    fn digest(&self) -> Option<u64>;
    fn equals(&self, other: &dyn AnyService) -> bool;
    fn load(&self, types: Types<'_>, saved: &Encoded) -> Result<Box<dyn AnyService>, Mismatch>;
}

impl<S: Service> AnyService for S {
    fn apply_encoded(
        &mut self,
        types: Types<'_>,
        command: &Encoded,
    ) -> Result<Option<Bytes>, Mismatch> {
        let response = self.apply(types.command::<S>(command)?);
        Ok(types.response(&response, command))
    }

    fn read_encoded(&self, types: Types<'_>, query: &[u8]) -> Result<Option<Bytes>, Mismatch> {
        Ok(types.answer(&self.read(read_query(query)?)))
    }

    fn boxed_clone(&self) -> Box<dyn AnyService> {
        Box::new(self.clone())
    }

    fn save(&self) -> Result<Bytes, Mismatch> {
        encoding::encode_state(self, S::state_version())
    }

    fn digest(&self) -> Option<u64> {
        super::digest::hash(self)
    }

    fn equals(&self, other: &dyn AnyService) -> bool {
        (other as &dyn Any).downcast_ref() == Some(self)
    }

    fn load(&self, types: Types<'_>, saved: &Encoded) -> Result<Box<dyn AnyService>, Mismatch> {
        let (Some(own), Some(first)) = (&types.own.state, &types.first.state) else {
            return Err(Mismatch::new("the group keeps its state on disk"));
        };
        Ok(Box::new(read_version(own, first, saved, S::migrate_state)?))
    }
}
