//! The replicated record of one job.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use super::{FailureView, Grant};
use crate::{Attempt, Counters, End, Fact, Phase, Tally, Task, Tasks};

/// Number of failed attempts that are remembered for the status.
const MAX_FAILURES: usize = 30;
/// Total size of a job's logs beyond which those of successful attempts are not kept. Failed
/// attempts may use twice as much.
const MAX_LOG_BYTES: usize = 64 << 10;

/// The number of a job in its cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct JobId(pub u64);

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A job as its submitter describes it. The programs and the plan are in the job's folder.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Submission {
    pub what: String,
    /// The job's places in the file system. The folder also identifies a repeated submission.
    pub paths: Paths,
    /// The output as the submitter named it.
    pub output: Option<String>,
    /// The input of each map task.
    pub splits: Vec<Split>,
    pub reduces: u32,
    /// The job fails when one task has failed this often.
    pub max_attempts: u32,
    /// Whether slow tasks get a backup attempt.
    pub backups: bool,
    /// Maximum number of attempts at a time.
    pub max_running: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Paths {
    /// The directory with the job's bundle and temporary files, which is removed after the job.
    pub folder: String,
    /// The directory of the result. With `None`, the result stays in `folder` until the submitter
    /// has fetched it.
    pub target: Option<String>,
    /// The hashes of the current run's bundle. Others may be able to write to `folder`.
    pub seal: Seal,
}

/// The SHA-256 hashes of a bundle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Seal {
    /// The hash of the plan and the list of files.
    pub header: [u8; 32],
    /// The hash of the whole bundle.
    pub whole: [u8; 32],
}

/// The input of a map task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Split {
    /// The stored size.
    pub bytes: u64,
    /// The machines that have most of the input, each as a node or a [host id](Self::host_id).
    pub hosts: Vec<NodeId>,
}

impl Split {
    /// Maximum length of `hosts`.
    pub const MAX_HOSTS: usize = 8;

    /// The id of the machine at `host:port`, for workers that belong to no node. It is a hash of the
    /// host, with the top bit set to keep it apart from the ids of nodes.
    pub fn host_id(address: &str) -> NodeId {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        NodeId(synod_codec::hash(host.trim_matches(['[', ']']).as_bytes()) | 1 << 63)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Tasks run or wait, or the result is being published.
    Running,
    Done,
    /// The job failed. It can be resumed until it is released.
    Failed,
    Cancelled,
}

/// The end of what an attempt printed on standard error.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AttemptLog {
    pub attempt: String,
    /// The text. It is empty if the job's logs were full.
    pub text: Vec<u8>,
}

/// A change of one job, proposed by the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Change {
    Fact(Fact),
    /// The details of an attempt that has ended.
    Attempt {
        attempt: Attempt,
        is_local: bool,
        failure: Option<String>,
        log: Vec<u8>,
    },
    /// The result was published, or cannot be for this reason.
    Committed(Result<(), String>),
    /// The job's files are no longer needed.
    Released,
    /// The job's folder was removed.
    Cleaned,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) maps: Tally,
    pub(super) reduces: Tally,
    pub(super) local_maps: u64,
    pub(super) counters: Counters,
    pub(super) output_bytes: u64,
}

/// The tasks of a job that may still run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Live {
    pub(super) splits: Arc<[Split]>,
    pub(super) tasks: Tasks,
    /// The maps whose latest result was made on a host of their input.
    local_maps: BTreeSet<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Job {
    /// The submission without its splits.
    pub(super) submission: Submission,
    pub(super) grant: Arc<Grant>,
    /// Number of times that the job was resumed. Changes for an earlier run are ignored.
    pub(super) run: u32,
    pub(super) stage: Stage,
    pub(super) why: Option<String>,
    /// `None` once the job is released. Only `totals` then remain.
    pub(super) live: Option<Live>,
    totals: Totals,
    pub(super) is_clean: bool,
    pub(super) failures: VecDeque<FailureView>,
    pub(super) logs: Vec<AttemptLog>,
    log_bytes: usize,
    pub(super) began_ms: u64,
    pub(super) ended_ms: Option<u64>,
}

impl Job {
    pub(super) fn new(mut submission: Submission, grant: Grant, now_ms: u64) -> Self {
        let splits: Arc<[Split]> = core::mem::take(&mut submission.splits).into();
        let tasks = Tasks::new(splits.len(), submission.reduces);
        Self {
            submission,
            grant: Arc::new(grant),
            run: 0,
            stage: Stage::Running,
            why: None,
            live: Some(Live { splits, tasks, local_maps: BTreeSet::new() }),
            totals: Totals::default(),
            is_clean: false,
            failures: VecDeque::new(),
            logs: Vec::new(),
            log_bytes: 0,
            began_ms: now_ms,
            ended_ms: None,
        }
    }

    /// The job's tasks, while it runs.
    pub(super) fn running(&self) -> Option<&Live> {
        self.live.as_ref().filter(|_| self.stage == Stage::Running)
    }

    /// Whether all tasks are done and the result is being published.
    pub(super) fn is_committing(&self) -> bool {
        self.running().is_some_and(|live| live.tasks.end() == Some(&End::Done))
    }

    /// The phase whose outputs are the result.
    pub(super) fn last_phase(&self) -> Phase {
        if self.submission.reduces == 0 { Phase::Map } else { Phase::Reduce }
    }

    pub(super) fn apply(&mut self, change: Change, now_ms: u64) {
        let is_running = self.stage == Stage::Running;
        match change {
            Change::Fact(fact) if is_running => {
                if let Fact::Ended(end @ End::Failed(..)) = &fact {
                    self.end(Stage::Failed, Some(end.to_string()), now_ms);
                }
                if let Some(live) = &mut self.live {
                    // The leader has applied the fact to an equal state, so it fits.
                    live.tasks.apply(fact).ok();
                }
            }
            Change::Attempt { attempt, is_local, failure, log } if is_running => {
                self.note(attempt, is_local, failure, log);
            }
            Change::Committed(Ok(())) if is_running => {
                self.end(Stage::Done, None, now_ms);
                if self.submission.paths.target.is_some() {
                    self.release();
                }
            }
            Change::Committed(Err(why)) if is_running => self.end(Stage::Failed, Some(why), now_ms),
            Change::Released if !is_running => self.release(),
            Change::Cleaned => self.is_clean = true,
            Change::Fact(_) | Change::Attempt { .. } | Change::Committed(_) | Change::Released => {}
        }
    }

    fn note(&mut self, attempt: Attempt, is_local: bool, failure: Option<String>, log: Vec<u8>) {
        let max_bytes = if failure.is_some() { 2 * MAX_LOG_BYTES } else { MAX_LOG_BYTES };
        let is_marked_full = self.logs.iter().any(|log| log.text.is_empty());
        let fits = self.log_bytes < max_bytes;
        if !log.is_empty() && (fits || !is_marked_full) {
            let text = if fits { log } else { Vec::new() };
            let log = AttemptLog { attempt: attempt.to_string(), text };
            self.log_bytes += log.attempt.len() + log.text.len();
            self.logs.push(log);
        }
        if let Some(why) = failure {
            self.failures.push_back(FailureView { attempt: attempt.to_string(), why });
            if self.failures.len() > MAX_FAILURES {
                self.failures.pop_front();
            }
        } else if let (Some(live), Phase::Map) = (&mut self.live, attempt.task.phase) {
            match is_local {
                true => live.local_maps.insert(attempt.task.number),
                false => live.local_maps.remove(&attempt.task.number),
            };
        }
    }

    pub(super) fn end(&mut self, stage: Stage, why: Option<String>, now_ms: u64) {
        (self.stage, self.why) = (stage, why);
        self.ended_ms.get_or_insert(now_ms);
    }

    /// Continues a failed job. Returns false if it was released.
    pub(super) fn resume(&mut self, grant: Grant, seal: Seal) -> bool {
        let Some(live) = &mut self.live else { return false };
        live.tasks.reopen();
        (self.stage, self.why, self.ended_ms) = (Stage::Running, None, None);
        (self.run, self.grant) = (self.run + 1, Arc::new(grant));
        self.submission.paths.seal = seal;
        self.failures.clear();
        true
    }

    /// Forgets the tasks, and so allows the job's files to be removed.
    pub(super) fn release(&mut self) {
        self.totals = self.totals();
        self.live = None;
    }

    pub(super) fn totals(&self) -> Totals {
        let Some(Live { splits, tasks, local_maps }) = &self.live else {
            return self.totals.clone();
        };
        let size = |task: Task| match task.phase {
            Phase::Map => splits[task.number as usize].bytes,
            Phase::Reduce => tasks.partition_bytes(task.number),
        };
        let has_result =
            |number: &&u32| tasks.result(Task { phase: Phase::Map, number: **number }).is_some();
        let results = tasks.results(self.last_phase()).filter(|_| self.stage == Stage::Done);
        Totals {
            maps: Tally::of(tasks, Phase::Map, size),
            reduces: Tally::of(tasks, Phase::Reduce, size),
            local_maps: local_maps.iter().filter(has_result).count() as u64,
            counters: tasks.counters(),
            output_bytes: results.flat_map(|(_, output)| &output.sizes).sum(),
        }
    }
}
