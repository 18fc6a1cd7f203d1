//! The messages between the leader and the workers.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap, SmallSet};

use super::{Grant, JobId, Paths, Split};
use crate::{Attempt, Failure, Holder, Output, Source, Work};

/// The id of a worker process, chosen at random at its start. Its files are lost with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct WorkerId(pub u64);

impl WorkerId {
    pub(crate) fn holder(self) -> Holder {
        Holder { node: NodeId(self.0), life: 0 }
    }

    /// The worker that holds a map's output.
    pub fn of(source: &Source) -> Option<Self> {
        source.holder.map(Self::from)
    }
}

impl From<Holder> for WorkerId {
    fn from(holder: Holder) -> Self {
        Self(holder.node.0)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WorkerInfo {
    pub id: WorkerId,
    /// A name that stays the same over restarts. A worker replaces an earlier one of its name,
    /// so the server admits it only once that one has stopped.
    pub name: String,
    /// The `host:port` at which the worker serves map output.
    pub address: String,
    /// The node whose chunks are on the worker's machine.
    pub node: Option<NodeId>,
    /// Maximum number of attempts at a time.
    pub slots: u32,
}

impl WorkerInfo {
    /// The id under which splits name this worker's machine.
    pub(super) fn location(&self) -> NodeId {
        self.node.unwrap_or_else(|| Split::host_id(&self.address))
    }
}

/// Identifies one execution of a step in a job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum StepId {
    Attempt(Attempt),
    /// A try to publish the result or to remove the job's folder.
    Finish(u64),
}

pub type WorkId = (JobId, StepId);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Activity {
    /// The work runs, with its progress in millionths.
    Running(u32),
    /// The work has ended, with this result and the end of its log.
    Ended(Result<Output, Failure>, Vec<u8>),
}

/// Worker to leader: the worker's whole state. Sent at each change and each heartbeat.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    pub info: WorkerInfo,
    /// All work that the worker was given and has not dropped.
    pub work: BTreeMap<WorkId, Activity>,
    /// Whether the worker's disk has no room for more output.
    pub is_full: bool,
}

/// Leader to worker: all that the worker should do. Sent at each change and for each report.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Orders {
    /// The jobs whose files the worker keeps. It removes those of any other.
    pub jobs: SmallSet<JobId>,
    /// The work that the worker keeps. It stops or forgets any other.
    pub work: BTreeSet<WorkId>,
    /// The details of the work that the worker has not reported yet.
    pub start: Vec<Assignment>,
    /// Map outputs that are new since the last orders. Their loss costs only time.
    pub prefetch: Vec<Prefetch>,
    /// The addresses of the workers that hold the sources in `start` and `prefetch`.
    pub addresses: SmallMap<WorkerId, String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Assignment {
    pub id: WorkId,
    pub paths: Paths,
    pub grant: Arc<Grant>,
    /// Number of times that the job was resumed. Each run has its own bundle.
    pub run: u32,
    pub step: Step,
}

/// A step of a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Run an attempt.
    Task(Work),
    /// Publish the result.
    Commit {
        /// The attempts whose outputs are the result, by task number, each with its size.
        results: Vec<(Attempt, u64)>,
        /// The total size of the maps' output.
        mapped_bytes: u64,
    },
    /// Remove the job's folder.
    Clean,
}

/// Map outputs that a worker should fetch before the reduces begin.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Prefetch {
    pub job: JobId,
    /// The partitions whose home is this worker.
    pub partitions: Vec<u32>,
    /// The finished maps.
    pub sources: Vec<Source>,
}

/// Worker to worker: a request for one partition of a map's output.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Fetch {
    /// The job of the map.
    pub job: JobId,
    /// The number of the reduce task.
    pub partition: u32,
    /// The attempt that made the output.
    pub map: Attempt,
}
