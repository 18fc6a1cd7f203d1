//! The description of a program's types, and the replicated table of the commands that each member reads.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap};

use super::encoding::{Mismatch, Schema, Stored};
use super::messages::newer;
use super::{Messages, Service};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Versioned {
    pub(crate) version: u32,
    pub(crate) schema: Schema,
}

impl Versioned {
    fn of<T: DeserializeOwned>(version: u32) -> Self {
        Self { version, schema: Schema::of::<T>() }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.version, self.schema.fingerprint()) == (other.version, other.schema.fingerprint())
    }

    /// Checks that this type of the `state` or the `command` reads all values of `old`. An earlier version is left to
    /// the migration.
    fn reads(&self, old: &Self, what: &str) -> Result<(), String> {
        match old.version {
            version if version == self.version => self.schema.reads(&old.schema).map_err(|error| {
                format!("the {what} has changed ({error}); raise `{what}_version`, and write `migrate_{what}`")
            }),
            version if version < self.version => Ok(()),
            version => Err(format!("the {what}'s {}", newer(version, self.version))),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Description {
    /// Absent for a state on disk, whose format is its own.
    pub(crate) state: Option<Versioned>,
    pub(crate) command: Versioned,
    pub(crate) response: Schema,
    pub(crate) query: Versioned,
    pub(crate) answer: Schema,
}

impl Description {
    pub(crate) fn on_disk<M: Messages>() -> Self {
        Self {
            state: None,
            command: Versioned::of::<M::Command>(M::command_version()),
            response: Schema::of::<M::Response>(),
            query: Versioned::of::<M::Query>(0),
            answer: Schema::of::<M::Answer>(),
        }
    }

    pub(crate) fn in_memory<S: Service>() -> Self {
        Self { state: Some(Versioned::of::<S>(S::state_version())), ..Self::on_disk::<S>() }
    }

    /// Zero for a state on disk.
    pub(crate) fn state_version(&self) -> u32 {
        self.state.as_ref().map_or(0, |state| state.version)
    }

    /// Checks that this program reads the states and the commands of `old`.
    pub(crate) fn reads(&self, old: &Self) -> Result<(), String> {
        match (&self.state, &old.state) {
            (Some(own), Some(old)) => own.reads(old, "state")?,
            (None, None) => {}
            (Some(_), None) => return Err("a `DiskService` needs `start_on_disk`".into()),
            (None, Some(_)) => return Err("a `Service` needs `start`".into()),
        }
        self.command.reads(&old.command, "command")
    }

    /// Checks that the state has the type or another version than that of `old`. Within one version, each
    /// node would begin to use a new field at another index.
    pub(crate) fn keeps_state_type(&self, old: &Self) -> Result<(), String> {
        match (&self.state, &old.state) {
            (Some(own), Some(old)) if own.version == old.version && !own.is_same(old) => {
                Err("the state's type has changed; raise `state_version`".into())
            }
            _ => Ok(()),
        }
    }
}

/// The group's knowledge of its members' programs. Data from before release 0.1.5 has none, until
/// the first leader writes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Programs {
    /// The types of all values without names.
    pub(crate) first: Description,
    /// Each type of commands, with the members that have it. A member that is down keeps its last.
    pub(crate) commands: Vec<(Versioned, Vec<NodeId>)>,
    /// The [build](super::machine::Program::build) of each member that has named one.
    pub(crate) builds: SmallMap<NodeId, u64>,
}

impl Programs {
    pub(crate) fn command_of(&self, member: NodeId) -> Option<&Versioned> {
        let found = self.commands.iter().find(|(_, members)| members.contains(&member));
        found.map(|(command, _)| command)
    }

    pub(crate) fn add(&mut self, member: NodeId, command: &Versioned) {
        match self.commands.iter_mut().find(|(known, _)| known.is_same(command)) {
            Some((_, members)) => members.push(member),
            None => self.commands.push((command.clone(), vec![member])),
        }
    }

    /// Checks by its schema that a member reads a command, which a program with the type `own` has read.
    pub(crate) fn check(
        &self,
        member: NodeId,
        own: &Versioned,
        stored: Stored<'_>,
    ) -> Result<(), Mismatch> {
        let Some(command) = self.command_of(member).filter(|other| !other.is_same(own)) else {
            return Ok(());
        };
        match stored.version() {
            version if version == command.version => stored.check(&command.schema),
            version if version < command.version => Ok(()),
            version => Err(newer(version, command.version)),
        }
    }
}
