//! The messages between clients, the queue and its duties.

use alloc::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;

/// Adds a task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Push {
    /// The client's random id. `None` if the client never repeats a request.
    #[serde(default)]
    pub client: Option<u64>,
    /// The request's sequence number. A repeated request keeps its number.
    #[serde(default)]
    pub number: u64,
    /// The description of the task.
    pub work: Arc<str>,
}

/// Asks for a task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Take {
    /// As in [`Push`].
    #[serde(default)]
    pub client: Option<u64>,
    /// As in [`Push`].
    #[serde(default)]
    pub number: u64,
    /// Time without a report after which the task is offered to another worker.
    pub silence_ms: u64,
}

/// Reports that a task is done.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Done {
    /// As in [`Push`].
    #[serde(default)]
    pub client: Option<u64>,
    /// As in [`Push`].
    #[serde(default)]
    pub number: u64,
    /// The attempt that finished the task.
    pub attempt: u64,
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// A client adds a task.
    Push(Push),
    /// A worker asks for a task.
    Take(Take),
    /// A worker has finished a task.
    Done(Done),
    /// The duties of this epoch begin.
    Begin(Epoch),
    /// The duties of this epoch end this attempt, because its worker is silent.
    Expire(Epoch, u64),
}

/// The result of a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The task is in the queue, under this number.
    Pushed(u64),
    /// The worker got this task.
    Offered(Offer),
    /// No task is waiting; ask again later.
    Empty,
    /// The task is done.
    Done,
    /// The attempt has expired or is unknown. The worker's result does not count.
    Over,
    /// There are too many tasks; nothing changed.
    Full,
    /// The client has already sent a later request; nothing changed.
    Late,
    /// A command of the duties was applied or ignored, or the command was invalid.
    Noted,
}

/// A task that is assigned to a worker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Offer {
    /// The task's number, in order of arrival.
    pub task: u64,
    /// The attempt's number, unique among all offers.
    pub attempt: u64,
    /// The description of the task.
    pub work: Arc<str>,
    /// Time without a report after which the attempt expires.
    pub silence_ms: u64,
}

/// A request that writes nothing to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Query {
    /// Reports that the worker of this attempt is still working.
    Working(u64),
    /// Asks for the number of tasks.
    Size,
}

/// The result of a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The worker keeps the task for `silence_ms`, counted from when it sent the report.
    GoOn,
    /// The worker must stop, because another may have the task.
    Stop,
    /// Only the leader can answer this query.
    AskLeader,
    /// The numbers of waiting and of assigned tasks.
    Size(u64, u64),
}

impl Command {
    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        synod_codec::to_vec(self).into()
    }
}
