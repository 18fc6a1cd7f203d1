//! The protocol between a worker and a process that executes steps, and their shared files.
//!
//! The worker writes an [`Order`] as one line of JSON to the standard input of `synod job
//! cluster-step`, and reads a line for each [`Update`]. After a success it may send the next step of
//! the same job. The process ends, with all its programs, when its input is closed.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_mapreduce_core::cluster::{Assignment, Fetch, JobId, WorkerId};
use synod_mapreduce_core::{Attempt, Failure, Output};

/// The arguments of the program that executes a step.
pub const ARGUMENTS: [&str; 2] = ["job", "cluster-step"];
/// The exit code of a process whose attempt has exceeded `mapreduce.task.timeout`.
pub const TIMEOUT_EXIT_CODE: i32 = 124;

/// A step, and all that its process needs to know about the worker.
#[derive(Debug, Serialize, Deserialize)]
pub struct Order {
    pub assignment: Assignment,
    pub worker: WorkerId,
    /// The worker's files.
    pub scratch: Scratch,
    /// The addresses of the file system's nodes.
    pub nodes: Vec<String>,
    /// The node on this machine.
    pub near: Option<NodeId>,
    /// The paths of the authority, the worker's certificate and its key. They are not in the
    /// environment, which programs inherit.
    pub tls: Option<[OsString; 3]>,
    /// For each source of a reduce that was fetched, its range in [`Scratch::fetched_segments`].
    pub fetched: Vec<Option<Range<u64>>>,
    /// The limits of the process. They are the same in all its orders.
    pub confinement: Confinement,
    /// The id of the founding to which the nodes must belong.
    pub founding: Option<u64>,
}

/// The limits of a process that executes steps, and of its programs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Confinement {
    /// The reason why programs run as the worker's user, as a clause about the worker. With `None`,
    /// the process is the first of a PID namespace, and isolates them.
    pub why_not_isolated: Option<String>,
    /// Whether the worker runs no program unless it isolates it.
    pub needs_isolation: bool,
    /// The paths that isolated programs must not see.
    pub hidden: Vec<OsString>,
    /// Maximum memory of the process and its programs together.
    pub memory_bytes: u64,
}

impl Confinement {
    pub fn out_of_memory(&self) -> Failure {
        Failure::Task(format!(
            "the task used more than its {} MiB of memory; the worker's `memory_bytes` or \
             --task-memory raises the limit",
            self.memory_bytes >> 20
        ))
    }
}

/// A line from the process.
#[derive(Debug, Serialize, Deserialize)]
pub enum Update {
    /// The progress, in millionths.
    Progress(u32),
    /// The result. It is the last line of a step.
    Ended(Result<Output, Failure>),
}

/// The folder in which a worker keeps the files of jobs.
///
/// ```text
///   7/bundle-0/           the plan and the programs of job 7, for its first run
///     map-3.1.4/          an attempt: its output, the index of a map, and temporary files
///     fetched             the segments that were fetched from other workers
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scratch(OsString);

impl Scratch {
    /// The scratch folder at an absolute path.
    pub fn new(folder: PathBuf) -> Self {
        Self(folder.into())
    }

    pub fn root(&self) -> &Path {
        Path::new(&self.0)
    }

    pub fn job(&self, job: JobId) -> PathBuf {
        self.root().join(job.to_string())
    }

    pub fn attempt(&self, job: JobId, attempt: Attempt) -> PathBuf {
        self.job(job).join(attempt.to_string())
    }

    pub fn log(&self, job: JobId, attempt: Attempt) -> PathBuf {
        self.attempt(job, attempt).join("log")
    }

    /// The index of a map's output: the offsets at which its segments begin and the last one ends,
    /// as little-endian `u64`.
    pub fn index(&self, job: JobId, map: Attempt) -> PathBuf {
        self.attempt(job, map).join("index")
    }

    /// The file of all segments of a job that were fetched.
    pub fn fetched_segments(&self, job: JobId) -> PathBuf {
        self.job(job).join("fetched")
    }

    /// The file and the range of a segment of a map that ran on this worker.
    ///
    /// # Errors
    /// If the worker does not have the segment.
    pub fn own(&self, fetch: Fetch) -> io::Result<(PathBuf, Range<u64>)> {
        let index = File::open(self.index(fetch.job, fetch.map))?;
        let mut offsets = [[0; 8]; 2];
        index.read_exact_at(offsets.as_flattened_mut(), 8 * u64::from(fetch.partition))?;
        let [start, end] = offsets.map(u64::from_le_bytes);
        Ok((self.attempt(fetch.job, fetch.map).join(fetch.map.to_string()), start..end))
    }
}
