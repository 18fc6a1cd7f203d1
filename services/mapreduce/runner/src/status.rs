//! The status of a job, as data and as text.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
pub use synod_io::size::format as size;

/// Starts the name of a counter that reports lines which may have been misread.
pub const WARNING: &str = "warning: ";

/// A job at one moment.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// The job's id, as used by `synod job status` and similar commands.
    pub id: String,
    /// A short description of the job.
    pub what: String,
    /// Whether the job runs, or how it ended.
    pub state: State,
    /// The map tasks.
    pub maps: Phase,
    /// The reduce tasks.
    pub reduces: Phase,
    /// The workers and their attempts.
    pub workers: Vec<Worker>,
    /// On a cluster: the name of the worker for each entry of `workers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub worker_names: Vec<String>,
    /// For each running attempt whose percentage has stood still for 30 s or more, that time. On a
    /// cluster, only a caller that waits for the job gets it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stalled_ms: BTreeMap<String, u64>,
    /// On a cluster: the number of finished maps that ran on a host of their input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_maps: Option<u64>,
    /// The failed attempts, grouped by task.
    pub failures: Vec<Failed>,
    /// The sums of the tasks' counters. Each task counts once.
    pub counters: BTreeMap<String, u64>,
    /// The start time, in seconds since 1970.
    pub began_s: u64,
    /// The running time, excluding periods without a coordinator.
    pub elapsed_ms: u64,
    /// The estimated remaining time, if known.
    pub left_ms: Option<u64>,
    /// The URL of the status page, while the job runs.
    pub page: Option<String>,
    /// The line with the page's token. It is a secret, so only the coordinator's own process has it.
    #[serde(skip)]
    pub link: Option<String>,
    /// The path of the result.
    #[serde(default, with = "crate::stored_path")]
    pub output: Option<PathBuf>,
    /// Bytes of the result.
    pub output_bytes: u64,
}

/// The state of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The job is running.
    #[default]
    Running,
    /// The coordinator is gone. The job can be resumed.
    Interrupted,
    /// The result is complete.
    Done,
    /// The job failed. It can be resumed.
    Failed,
    /// The user cancelled the job.
    Cancelled,
}

/// The progress of a phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Phase {
    /// Number of tasks.
    pub tasks: u64,
    /// Number of finished tasks.
    pub done: u64,
    /// The phase's input size in bytes, as far as it is known.
    pub bytes: u64,
    /// Bytes of input read so far.
    pub bytes_done: u64,
}

impl Phase {
    pub(crate) fn of(tally: synod_mapreduce_core::Tally) -> Self {
        Self {
            tasks: tally.tasks as u64,
            done: tally.done as u64,
            bytes: tally.bytes,
            bytes_done: tally.bytes_done,
        }
    }
}

/// The status of one worker.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Worker {
    /// The worker's number.
    pub number: u64,
    /// The worker's process id.
    pub pid: u32,
    /// The running attempt, if any.
    pub attempt: Option<String>,
    /// The attempt's progress, in percent.
    pub percent: u32,
    /// The attempt's running time.
    pub elapsed_ms: u64,
    /// Whether the task is slow and has a backup attempt.
    pub is_slow: bool,
}

/// A task that failed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Failed {
    /// The name of the attempt.
    pub attempt: String,
    /// The reason, with the last lines that the attempt printed.
    pub why: String,
}

impl Phase {
    /// The phase's progress, in percent.
    #[must_use]
    pub fn percent(&self) -> u64 {
        match (self.tasks, self.done) {
            (tasks, done) if tasks == done => 100,
            _ => (self.bytes_done * 100).checked_div(self.bytes).unwrap_or(0).min(99),
        }
    }
}

impl Status {
    /// A one-line summary of the progress, for a progress bar.
    #[must_use]
    pub fn line(&self) -> String {
        let phase = |name: &str, phase: &Phase| {
            format!("{name} {}/{} ({} %)", phase.done, phase.tasks, phase.percent())
        };
        let mut line = phase("map", &self.maps);
        if self.reduces.tasks > 0 {
            line += &format!(", {}", phase("reduce", &self.reduces));
        }
        match self.left_ms {
            Some(left_ms) => line + &format!(", {} left", duration(left_ms)),
            None => line,
        }
    }
}

/// Formats a duration in milliseconds for display.
pub fn duration(ms: u64) -> String {
    synod_io::duration::format_approximate(Duration::from_millis(ms))
}
