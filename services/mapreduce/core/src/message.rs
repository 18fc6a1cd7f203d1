//! The messages between coordinator and workers, and the ids of tasks.
//!
//! No message is sent *now*: an order to reduce depends on results, which must be durable first.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use crate::Holder;

/// The kind of a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// Reads a split of the input, and writes a partition for each reduce task.
    Map,
    /// Reads one partition of every map's output, and writes a part of the result.
    Reduce,
}

/// The id of a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Task {
    pub phase: Phase,
    /// The task's number in its phase, from 0.
    pub number: u32,
}

/// The id of one execution of a task. Unique within a job, across coordinator restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Attempt {
    pub task: Task,
    /// The coordinator incarnation that issued the attempt, from 1.
    pub epoch: u32,
    /// The attempt's number within that epoch.
    pub nth: u32,
}

pub type Counters = BTreeMap<String, u64>;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Output {
    /// The size of each part of the output, in bytes. A map has one part per reduce task.
    pub sizes: Vec<u64>,
    pub counters: Counters,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Failure {
    /// The task's code failed. A retry may succeed.
    Task(String),
    Fatal(String),
    /// The output of this map attempt could not be read. The map is run again.
    Missing(Attempt),
}

/// The output of a map, for a reduce task to read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Source {
    pub attempt: Attempt,
    /// The worker that holds the output, if it does not outlive its worker.
    pub holder: Option<Holder>,
}

/// An assignment for a worker.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Work {
    pub attempt: Attempt,
    /// Number of earlier failures of the task. After the first, it pays to search for the failing
    /// record.
    pub failures: u32,
    /// Whether the job fails if this attempt does.
    pub is_last: bool,
    /// The inputs of a reduce, by map number. Empty for a map.
    pub sources: Arc<[Source]>,
}

/// The state of a worker.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Doing {
    Free,
    /// The worker runs this attempt, with its progress in millionths.
    Running(Attempt, u32),
    Done(Attempt, Output),
    Failed(Attempt, Failure),
}

/// A command from the coordinator to a worker.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Run this attempt, unless one is running.
    Run(Work),
    /// This attempt is recorded or no longer needed. Become idle.
    Drop(Attempt),
    /// The job is over.
    Leave,
}

/// A message between coordinator and worker. Each carries the worker's incarnation, chosen at
/// random at its start, so that messages from before a restart are recognized.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Worker to coordinator: the worker's state.
    Report(u64, Doing),
    /// Coordinator to worker.
    Order(u64, Order),
}

impl Doing {
    /// The attempt that the worker runs or has finished.
    pub(crate) fn attempt(&self) -> Option<Attempt> {
        match self {
            Self::Free => None,
            Self::Running(attempt, _) | Self::Done(attempt, _) | Self::Failed(attempt, _) => {
                Some(*attempt)
            }
        }
    }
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
