//! The state that the nodes of a group share through their replicated log: each node's health and
//! priority, and the requests of operators.
//!
//! Mutual exclusion never depends on this state. It may be out of date, because a node with a low
//! disk cannot write to the log. A group that uses none of these features writes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Index, Outcome, RestoreError, StateMachine};
use synod_runtime::{Handle, Oneshot};
use tokio::sync::watch;
use tokio::time::timeout;

/// A node's fitness to lead, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Health {
    /// The node's check fails, or its network link is down.
    Sick,
    /// The node's command failed recently, or has not been shown to work since it failed. The node
    /// leads only if no healthy node can.
    Recovering,
    #[default]
    Healthy,
}

/// A node's description of itself. The default stands for a node that has not reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) health: Health,
    pub(crate) priority: Option<u8>,
    pub(crate) never_preempts: bool,
}

/// A request that the leader of `epoch` hand over to the node `to`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Handover {
    /// A random number that distinguishes repeated requests.
    pub(crate) id: u64,
    pub(crate) epoch: u64,
    pub(crate) to: u64,
}

/// The directory and address that replace those of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) incarnation: u64,
    pub(crate) address: String,
}

/// A command in the log, as JSON. Commands of later versions are skipped.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Update {
    Report(u64, Report),
    Handover(Handover),
    Replace(u64, Replacement),
}

/// The result of all updates.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct GroupState {
    pub(crate) reports: BTreeMap<u64, Report>,
    /// The latest request for a handover.
    pub(crate) handover: Option<Handover>,
    /// The latest replacement of each node.
    pub(crate) replacements: BTreeMap<u64, Replacement>,
}

impl GroupState {
    pub(crate) fn report(&self, node: u64) -> Report {
        self.reports.get(&node).copied().unwrap_or_default()
    }
}

/// The state machine, which publishes its state to the node.
pub(crate) struct Machine {
    state: GroupState,
    published: watch::Sender<GroupState>,
}

impl Machine {
    pub(crate) fn new(published: watch::Sender<GroupState>) -> Self {
        Self { state: GroupState::default(), published }
    }
}

impl StateMachine for Machine {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = GroupState;

    fn apply(&mut self, _: Index, command: &[u8]) {
        match serde_json::from_slice(command) {
            Ok(Update::Report(node, report)) => {
                self.state.reports.insert(node, report);
            }
            Ok(Update::Handover(handover)) => self.state.handover = Some(handover),
            Ok(Update::Replace(node, replacement)) => {
                self.state.reports.remove(&node);
                self.state.replacements.insert(node, replacement);
            }
            Err(_) => {}
        }
        // The applied index may be published before `settle`, and must not be ahead of the state.
        self.settle();
    }

    fn settle(&mut self) {
        if *self.published.borrow() != self.state {
            self.published.send_replace(self.state.clone());
        }
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) -> GroupState {
        self.state.clone()
    }

    fn chunks(frozen: &GroupState) -> impl Iterator<Item = Bytes> {
        std::iter::once(serde_json::to_vec(frozen).expect("it is plain data").into())
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let bytes: Vec<u8> = chunks.flatten().collect();
        // Versions without a shared state write empty snapshots.
        let state = if bytes.is_empty() {
            GroupState::default()
        } else {
            serde_json::from_slice(&bytes).map_err(|error| RestoreError(error.to_string()))?
        };
        Ok(Self { state, published: self.published.clone() })
    }
}

#[derive(Clone)]
pub(crate) struct Group {
    pub(crate) handle: Handle<Machine, Oneshot<Machine>>,
    pub(crate) state: watch::Receiver<GroupState>,
}

impl Group {
    /// Writes an update through the leader, and waits at most for `limit`.
    pub(crate) async fn write(&self, update: &Update, limit: Duration) -> Outcome<()> {
        let command = serde_json::to_vec(update).expect("it is plain data");
        timeout(limit, self.handle.write(command)).await.unwrap_or(Outcome::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_survives_a_snapshot_and_unknown_commands() {
        let (sender, state) = watch::channel(GroupState::default());
        let mut machine = Machine::new(sender);
        let command = br#"{"Report":[2,{"health":"sick","priority":7,"never_preempts":true}]}"#;
        machine.apply(Index(1), command);
        machine.apply(Index(2), br#"{"FromALaterVersion":1}"#);
        let report = Report { health: Health::Sick, priority: Some(7), never_preempts: true };
        assert_eq!(state.borrow().report(2), report);

        let restored = machine.restore(Machine::chunks(&machine.freeze())).unwrap();
        assert_eq!(restored.state, machine.state);
        assert_eq!(machine.restore(std::iter::empty()).unwrap().state, GroupState::default());
    }
}
