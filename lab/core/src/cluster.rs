//! A simulation with its types erased, so that commands and sessions are compiled once.

use std::time::Duration;

use serde_json::Value;
use synod_engine::{NodeId, Violation};
use synod_sim::{PendingTask, TextEntry};

use crate::moves::Move;

/// A running system. [`Adapter`](crate::Adapter) implements this trait for every
/// [`System`](crate::System).
pub trait Cluster {
    /// The virtual time.
    fn now(&self) -> Duration;

    /// Moves the time forward, without processing what becomes due.
    fn advance_to(&mut self, time: Duration);

    /// The time at which [`Move::Due`] would happen. It may be in the past.
    fn next_due(&self) -> Option<Duration>;

    /// Performs a move. Returns its sentence, unless the narrative describes it.
    /// The error is a message for the user. Nothing has changed.
    fn perform(&mut self, next: &Move) -> Result<Option<String>, String>;

    /// Turns narration on or off. Replays are faster without it.
    fn narrate(&mut self, is_on: bool);

    /// Takes everything that happened since the last call.
    fn take_outcome(&mut self) -> Outcome;

    /// Checks the invariants of the whole state.
    fn check(&mut self) -> Vec<Violation>;

    /// The goals that are not met now, each with the reason.
    fn unmet_goals(&self) -> Vec<Violation> {
        Vec::new()
    }

    /// The hash of the trace so far.
    fn hash(&self) -> u64;

    fn nodes(&self) -> Vec<NodeId>;

    fn is_up(&self, node: NodeId) -> bool;

    /// A node's name for people.
    fn label(&self, node: NodeId) -> String;

    /// The state of a node that is the same for all systems.
    fn status(&self, node: NodeId) -> NodeStatus;

    /// The state of a node, as its system describes it.
    fn view(&self, node: NodeId) -> Value;

    /// The value of a fact that is not a path in the view.
    fn fact(&self, node: NodeId, name: &str) -> Option<String>;

    fn overview(&self) -> Value;

    fn timers(&self, node: NodeId) -> Vec<Timer>;

    /// The messages in flight, in the order of sending.
    fn flights(&self) -> Vec<Flight>;

    /// The kind and the text of a message in flight.
    fn contents(&self, id: u64) -> (String, String);

    /// The waiting tasks.
    fn tasks(&self) -> Vec<PendingTask>;

    /// The links that carry no messages, by sender and receiver.
    fn blocked(&self) -> Vec<(NodeId, NodeId)>;

    /// For a recording, a copy at its first step. Other clusters are rebuilt instead.
    fn rewound(&self) -> Option<Box<dyn Cluster>> {
        None
    }

    /// Checks that a node exists.
    fn require(&self, node: NodeId) -> Result<(), String> {
        if self.nodes().contains(&node) { Ok(()) } else { Err(format!("there is no {node}")) }
    }

    /// Checks that a node is running.
    fn require_up(&self, node: NodeId) -> Result<(), String> {
        self.require(node)?;
        if self.is_up(node) { Ok(()) } else { Err(format!("{node} is down")) }
    }
}

/// The effects of a move. Without narration, only the violations are filled in.
#[derive(Default)]
pub struct Outcome {
    pub(crate) events: Vec<Event>,
    pub(crate) sentences: Vec<String>,
    /// Whether the sentences describe more than heartbeats.
    pub(crate) is_notable: bool,
    pub(crate) violations: Vec<Violation>,
}

/// An entry of the journal. For a message, also its kind and the time of its sending.
pub(crate) struct Event {
    pub(crate) entry: TextEntry,
    pub(crate) message: Option<(String, Duration)>,
}

/// The state of a node that is the same for all systems.
#[derive(Default)]
pub struct NodeStatus {
    pub(crate) summary: String,
    pub(crate) is_paused: bool,
    /// The number of records that wait for a sync, if the disk is held.
    pub(crate) held_records: Option<u64>,
}

#[derive(Clone)]
pub struct Timer {
    pub(crate) name: String,
    pub(crate) set: Duration,
    pub(crate) due: Duration,
}

#[derive(Clone, Copy)]
pub struct Flight {
    pub(crate) id: u64,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) sent: Duration,
    pub(crate) due: Duration,
    pub(crate) is_delayed: bool,
}
