//! The read-only pictures of jobs and workers, for commands and the console.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use super::job::{Job, Totals};
use super::{JobId, Paths, Stage};
use crate::{Counters, Tally};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobView {
    pub id: JobId,
    pub what: String,
    /// The submitter, if the cluster has users.
    pub user: Option<String>,
    pub stage: Stage,
    pub why: Option<String>,
    /// Number of times that the job was resumed.
    pub run: u32,
    pub maps: Tally,
    pub reduces: Tally,
    /// Number of finished maps that ran on a host of their input.
    pub local_maps: u64,
    pub running: Vec<AttemptView>,
    /// The latest failed attempts.
    pub failures: Vec<FailureView>,
    /// The sums of the tasks' counters.
    pub counters: Counters,
    /// The time of the submission, in milliseconds since 1970.
    pub began_ms: u64,
    /// The time from the submission to the end, or until now.
    pub elapsed_ms: u64,
    /// The output as the submitter named it.
    pub output: Option<String>,
    pub output_bytes: u64,
    pub paths: Paths,
    /// Whether the job's folder is no longer needed.
    pub is_released: bool,
    pub is_clean: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AttemptView {
    pub attempt: String,
    pub worker: String,
    pub percent: u32,
    pub elapsed_ms: u64,
    /// Whether the task has a backup attempt.
    pub is_slow: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailureView {
    pub attempt: String,
    /// The worker and the reason.
    pub why: String,
}

/// A live worker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerView {
    pub name: String,
    /// The address at which it serves map output.
    pub address: String,
    /// The node on the worker's machine.
    pub node: Option<NodeId>,
    /// Maximum number of attempts at a time.
    pub slots: u32,
    pub running: u32,
    /// Whether the worker's disk has no room for more output.
    pub is_full: bool,
    pub is_draining: bool,
    /// Whether programs run as users of their own. Otherwise they run as the worker's user.
    #[serde(default)]
    pub is_isolating: bool,
}

impl JobView {
    /// The committed state of a job, without running attempts.
    pub(super) fn of(id: JobId, job: &Job, now_ms: u64) -> Self {
        let Totals { maps, reduces, local_maps, counters, output_bytes } = job.totals();
        Self {
            id,
            what: job.submission.what.clone(),
            user: job.grant.user.clone(),
            stage: job.stage,
            why: job.why.clone(),
            run: job.run,
            maps,
            reduces,
            local_maps,
            running: Vec::new(),
            failures: job.failures.iter().cloned().collect(),
            counters,
            began_ms: job.began_ms,
            elapsed_ms: job.ended_ms.unwrap_or(now_ms).saturating_sub(job.began_ms),
            output: job.submission.output.clone(),
            output_bytes,
            paths: job.submission.paths.clone(),
            is_released: job.live.is_none(),
            is_clean: job.is_clean,
        }
    }
}
