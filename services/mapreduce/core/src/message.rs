//! What the coordinator and its workers say to each other, and the names of tasks.
//!
//! Nothing is sent *now*: an order to reduce rests on results, which must be durable first.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use crate::Holder;

/// What kind of task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// Takes a split of the input, puts out a partition for each reduce task.
    Map,
    /// Takes one partition of every map's output, puts out a part of the result.
    Reduce,
}

/// One task of the job, from 0 on in each phase.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Task {
    /// Of which phase.
    pub phase: Phase,
    /// Which one.
    pub number: u32,
}

/// One try at a task. No two of a job have the same name, whoever coordinated them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Attempt {
    /// At what.
    pub task: Task,
    /// In which life of the coordinator it was issued, from 1 on.
    pub epoch: u32,
    /// The number of the attempt in that life.
    pub nth: u32,
}

/// How often things happened, by name.
pub type Counters = BTreeMap<String, u64>;

/// What an attempt came to.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Output {
    /// Bytes of each part of its output: of a map, one for each reduce task.
    pub sizes: Vec<u64>,
    /// What it counted.
    pub counters: Counters,
}

/// Why an attempt came to nothing.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Failure {
    /// What the task runs has failed; another try may not.
    Task(String),
    /// No other try would help.
    Fatal(String),
    /// The output of this attempt at a map could not be read. It is made again.
    Missing(Attempt),
}

/// The output of a map, for a reduce task to read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Source {
    /// Which attempt made it.
    pub attempt: Attempt,
    /// On which worker it is, if it does not outlive its worker.
    pub holder: Option<Holder>,
}

/// What a worker is to do.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Work {
    /// The name of the attempt.
    pub attempt: Attempt,
    /// How often the task has failed: from the first time on, it pays to find out at which record.
    pub failures: u32,
    /// Whether the job fails if this attempt does.
    pub is_last: bool,
    /// What a reduce reads, by the number of the map; empty for a map.
    pub sources: Arc<[Source]>,
}

/// What a worker is at.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Doing {
    /// Nothing.
    Free,
    /// At this attempt, so many millionths of which are done.
    Running(Attempt, u32),
    /// This attempt is done.
    Done(Attempt, Output),
    /// This attempt has failed.
    Failed(Attempt, Failure),
}

/// What the coordinator wants of a worker.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Make this attempt, if there is none under way.
    Run(Work),
    /// This attempt is taken, or no longer wanted: be free.
    Drop(Attempt),
    /// The job is over.
    Leave,
}

/// The two messages. Each names the life of the worker, drawn when it starts, so that none is taken for that of
/// another life.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Worker to coordinator: what it is at.
    Report(u64, Doing),
    /// Coordinator to worker.
    Order(u64, Order),
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Ordered { lane: 0 }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Map => "map",
            Self::Reduce => "reduce",
        })
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.phase, self.number)
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.task, self.epoch, self.nth)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Task(what) | Self::Fatal(what) => f.write_str(what),
            Self::Missing(attempt) => write!(f, "the output of {attempt} cannot be read"),
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Report(_, Doing::Free) => f.write_str("free"),
            Self::Report(_, Doing::Running(attempt, done)) => {
                write!(f, "at {attempt}, {} %", done / 10_000)
            }
            Self::Report(_, Doing::Done(attempt, _)) => write!(f, "done with {attempt}"),
            Self::Report(_, Doing::Failed(attempt, failure)) => {
                write!(f, "{attempt} failed: {failure}")
            }
            Self::Order(_, Order::Run(work)) => write!(f, "run {}", work.attempt),
            Self::Order(_, Order::Drop(attempt)) => write!(f, "drop {attempt}"),
            Self::Order(_, Order::Leave) => f.write_str("leave"),
        }
    }
}
