//! Facts about the whole cluster. They are replicated in the log that holds the list of members.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap, SmallSet};

/// The kinds of log commands and messages that every member can read.
///
/// The leader raises the level once all members run a program that supports it. It never falls.
/// Every cluster starts at 0. An earlier level has a name only if replaying a log depends on it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Adds leases, compaction and nested transactions to the key-value store.
    pub const LEASES: Self = Self(2);
    /// Adds an import that follows its source, defragmentation, and bcrypt hashes of passwords.
    pub const MIGRATION: Self = Self(4);
    /// Every member checks the founding id of its peers.
    pub const FOUNDING: Self = Self(7);
    /// Adds the identities, accounts and kept versions of apps, and the cluster's settings for tasks.
    pub const APPS: Self = Self(8);
    /// Adds changes of files that name their session, and copies of objects that keep a narrow mode.
    pub const FENCES: Self = Self(9);
    /// The highest level that this program supports.
    pub const SUPPORTED: Self = Self::FENCES;
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Facts about the whole cluster that all services follow.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterState {
    /// No service may propose a command of a higher level.
    pub level: FeatureLevel,
    /// Nodes that get no new data or tasks, and whose data and tasks move elsewhere.
    pub draining: SmallSet<NodeId>,
    /// Nodes that announced a planned restart, each with the log index of its announcement.
    pub restarting: SmallMap<NodeId, u64>,
    /// Services whose data a restore has not written back yet.
    pub unrestored: SmallSet<String>,
}

/// A change of the [`ClusterState`]. Applying one twice has the same effect as applying it once.
///
/// The order of the variants is part of the log's format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ClusterCommand {
    /// Raises the feature level. Only the leader proposes it.
    RaiseLevel(FeatureLevel),
    Drain(NodeId),
    /// Lets a node take data and tasks again.
    CancelDrain(NodeId),
    /// Announces that a node stops and will be back soon.
    BeginRestart(NodeId),
    /// Ends the restart that was announced at this log index, unless a later one was announced.
    EndRestart(NodeId, u64),
    /// Records that the data of this service has been restored.
    FinishRestore(String),
}

impl ClusterState {
    /// Applies the command at log position `index`.
    pub fn apply(&mut self, index: u64, command: ClusterCommand) {
        match command {
            ClusterCommand::RaiseLevel(level) => self.level = self.level.max(level),
            ClusterCommand::Drain(node) => drop(self.draining.insert(node)),
            ClusterCommand::CancelDrain(node) => drop(self.draining.remove(&node)),
            ClusterCommand::BeginRestart(node) => drop(self.restarting.insert(node, index)),
            ClusterCommand::EndRestart(node, announced) => {
                self.restarting.retain(|other, index| (*other, *index) != (node, announced));
            }
            ClusterCommand::FinishRestore(service) => drop(self.unrestored.remove(&service)),
        }
    }

    /// Whether services should wait for `node` instead of replacing its data and tasks.
    pub fn is_restarting(&self, node: NodeId) -> bool {
        self.restarting.contains_key(&node) && !self.draining.contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    #[test]
    fn the_level_never_falls() {
        let mut state = ClusterState::default();
        state.apply(1, ClusterCommand::RaiseLevel(FeatureLevel::FOUNDING));
        state.apply(2, ClusterCommand::RaiseLevel(FeatureLevel::LEASES));
        assert_eq!(state.level, FeatureLevel::FOUNDING);
    }

    #[test]
    fn a_late_end_of_one_restart_does_not_end_the_next() {
        let mut state = ClusterState::default();
        state.apply(5, ClusterCommand::BeginRestart(NODE));
        state.apply(9, ClusterCommand::BeginRestart(NODE));
        state.apply(10, ClusterCommand::EndRestart(NODE, 5));
        assert!(state.is_restarting(NODE));
        state.apply(11, ClusterCommand::EndRestart(NODE, 9));
        assert!(!state.is_restarting(NODE));
    }

    #[test]
    fn a_draining_node_is_not_waited_for() {
        let mut state = ClusterState::default();
        state.apply(1, ClusterCommand::BeginRestart(NODE));
        state.apply(2, ClusterCommand::Drain(NODE));
        assert!(!state.is_restarting(NODE));
    }
}
