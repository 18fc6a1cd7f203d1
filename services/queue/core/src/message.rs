//! The commands of the log, and their responses. The order of variants and fields is part of the log's format.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU32;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;

use crate::Name;

/// Maximum length of the reason for a failure. Servers refuse a longer one.
pub const MAX_REASON_BYTES: usize = 1_000;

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

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Take {
    #[serde(default)]
    pub client: Option<u64>,
    #[serde(default)]
    pub number: u64,
    /// Time without a report after which the task is offered to another worker.
    pub silence_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Done {
    #[serde(default)]
    pub client: Option<u64>,
    #[serde(default)]
    pub number: u64,
    pub attempt: u64,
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

/// An entry of the log. The first five variants are those of releases up to 0.1.2.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// A client adds a task to the default queue. Only earlier releases propose this.
    Push(Push),
    /// A worker asks for a task of the default queue. Only earlier releases propose this.
    Take(Take),
    /// A worker has finished a task of any queue.
    Done(Done),
    /// The duties of this epoch begin.
    Begin(Epoch),
    /// The duties of this epoch end this attempt, because its worker is silent.
    Expire(Epoch, u64),
    /// A request to a named queue.
    Request(Request),
    /// The duties of this epoch end the delays with these numbers.
    EndDelays(Epoch, Vec<u64>),
    /// Starts the replicated clock. The commands below follow it.
    StartClock,
    /// The duties of this epoch advance the clock to this number of seconds.
    Tick(Epoch, u64),
    /// The worker of this attempt has reported, so its silence starts again.
    Renew(u64),
}

/// A request to a named queue.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The queue. A request to the default queue may name an attempt of any queue.
    pub queue: Name,
    /// As in [`Push`]. Each queue has its own clients, so that the user of one queue cannot obtain
    /// the stored responses of another.
    pub client: Option<u64>,
    /// As in [`Push`].
    pub number: u64,
    pub action: Action,
}

/// A change of one queue. In HTTP, the variant is the route and its fields are the body.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Action {
    Push {
        /// The description of the task.
        work: Arc<str>,
        /// Time before the task is offered.
        #[serde(default)]
        delay_ms: u64,
    },
    /// Asks for the oldest waiting task.
    Take {
        /// Time without a report after which the attempt fails.
        silence_ms: u64,
    },
    Done {
        /// The attempt that finished the task.
        attempt: u64,
    },
    /// Gives a task back.
    Fail(Failed),
    /// Makes dead tasks wait again, with no failures.
    Retry {
        /// The only task to retry.
        task: Option<u64>,
    },
    /// Removes tasks.
    Purge {
        /// The only state in which tasks are removed.
        state: Option<State>,
        /// The only task to remove.
        task: Option<u64>,
    },
    /// Sets the number of failures at which a task is dead. It applies from each task's next failure.
    Limit {
        /// `None` removes the limit.
        max_attempts: Option<NonZeroU32>,
    },
}

/// Length up to which the reason for a failure is accepted beyond the memory quota.
pub(crate) const FREE_REASON_BYTES: usize = 32;

impl Action {
    /// Whether the action counts against the memory quota, in some state of the queues.
    pub fn may_grow(&self) -> bool {
        match self {
            Self::Push { .. } | Self::Limit { max_attempts: Some(_) } => true,
            Self::Fail(Failed { reason: Some(reason), .. }) => reason.len() > FREE_REASON_BYTES,
            _ => false,
        }
    }
}

/// The end of an attempt that did not finish its task.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failed {
    pub attempt: u64,
    /// Time before the task is offered again.
    #[serde(default)]
    pub delay_ms: u64,
    /// A text for listings of the task.
    pub reason: Option<Arc<str>>,
    /// Whether the attempt is left out of the task's failures, as when its worker shuts down.
    #[serde(default)]
    pub uncounted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// A worker can take the task.
    Waiting,
    Delayed,
    Taken,
    /// The task has failed too often. It stays until it is retried or purged.
    Dead,
}

impl State {
    pub const ALL: [Self; 4] = [Self::Waiting, Self::Delayed, Self::Taken, Self::Dead];

    /// The name in JSON and in commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Delayed => "delayed",
            Self::Taken => "taken",
            Self::Dead => "dead",
        }
    }
}

/// The result of a command. The first eight variants are those of releases up to 0.1.2.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// The task is in the queue, under this number.
    Pushed(u64),
    /// The worker got this task.
    Offered(Offer),
    /// No task is waiting; ask again later.
    Empty,
    /// The task is done.
    Done,
    /// The attempt has ended or is unknown; nothing changed.
    Over,
    /// There are too many tasks or too many queues; nothing changed.
    Full,
    /// The client has already sent a later request; nothing changed.
    Late,
    /// A command of the duties was applied or ignored, or the command was invalid.
    Noted,
    /// The task was given back, and is now in this state.
    Failed(State),
    /// This number of dead tasks wait again.
    Retried(u64),
    /// This number of tasks were removed.
    Purged(u64),
    /// The limit is set.
    Limited,
}

impl Command {
    pub fn encode(&self) -> Bytes {
        synod_codec::to_vec(self).into()
    }
}
