//! The plan of a job: its specification, its tasks and its paths.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use serde::{Deserialize, Serialize};
use synod_sandbox::isolation::Isolation;

use crate::input::{InputFile, Mode, Reader, Split};
use crate::{Code, Spec};

/// Everything that is decided before the first task. Every worker reads it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) id: String,
    pub(crate) spec: Spec,
    pub(crate) files: Vec<InputFile>,
    pub(crate) splits: Vec<Split>,
    pub(crate) reduces: u32,
    pub(crate) workers: u32,
    /// Memory for sorting, per worker.
    pub(crate) worker_bytes: u64,
    /// For a total order: the first key of each partition but the first.
    pub(crate) cuts: Vec<Vec<u8>>,
    /// The folder in which the job was started.
    #[serde(with = "crate::stored_path")]
    pub(crate) cwd: PathBuf,
    /// The folder with the files that programs see, if shipped files make it differ from `cwd`.
    #[serde(default, with = "crate::stored_path")]
    pub(crate) work_folder: Option<PathBuf>,
    /// The folder for task outputs until the job is over, beside the output.
    #[serde(with = "crate::stored_path")]
    pub(crate) scratch: PathBuf,
    /// The job's folder, with its plan, records and task logs.
    #[serde(with = "crate::stored_path")]
    pub(crate) folder: PathBuf,
    /// The worker program and its arguments.
    pub(crate) worker: Vec<String>,
    /// The folders of the jobs that the same program ran before. Its workers pass through those
    /// calls first.
    #[serde(with = "crate::stored_path")]
    pub(crate) earlier: Vec<PathBuf>,
    /// The numbers of the files that a cluster reads from copies in its file system.
    #[serde(default)]
    pub(crate) staged: BTreeSet<u32>,
    /// Whether a fatal failure only moves the job to the other workers of a cluster.
    #[serde(skip)]
    pub(crate) is_on_cluster: bool,
    /// Whether `cwd` is an unpacked bundle, which holds only shipped files.
    #[serde(skip)]
    pub(crate) is_unpacked: bool,
    /// Set on a cluster's worker that isolates programs.
    #[serde(skip)]
    pub(crate) isolation: Option<Arc<Isolation>>,
}

impl Plan {
    pub(crate) const FILE: &'static str = "job.json";

    /// The stored size of a split, in bytes.
    pub(crate) fn split_bytes(&self, number: u32) -> u64 {
        self.splits[number as usize].iter().map(|piece| piece.bytes).sum()
    }

    /// Reads the input of a map task, and adds the number of stored bytes to `read`.
    pub(crate) fn reader<'a>(&'a self, number: u32, read: &'a AtomicU64) -> Reader<'a> {
        Reader::new(&self.files, &self.splits[number as usize], Mode::of(&self.spec), read)
    }

    pub(crate) fn output_of(&self, attempt: synod_mapreduce_core::Attempt) -> PathBuf {
        self.scratch.join(attempt.to_string())
    }

    pub(crate) fn log_of(&self, attempt: synod_mapreduce_core::Attempt) -> PathBuf {
        self.folder.join("tasks").join(format!("{attempt}.log"))
    }

    /// Whether the job runs external programs.
    pub(crate) fn has_programs(&self) -> bool {
        matches!(self.spec.code, Code::Programs { .. })
    }

    /// The external program of a phase, if it has one.
    pub(crate) fn program(&self, phase: synod_mapreduce_core::Phase) -> Option<&str> {
        match (&self.spec.code, phase) {
            (Code::Programs { map, .. }, synod_mapreduce_core::Phase::Map) => Some(map),
            (Code::Programs { reduce, .. }, synod_mapreduce_core::Phase::Reduce) => {
                reduce.as_deref()
            }
            _ => None,
        }
    }

    /// Replaces the plan in the folder of the job atomically.
    pub(crate) fn write(&self) -> Result<(), crate::JobError> {
        let path = self.folder.join(Self::FILE);
        let text = serde_json::to_vec(self).expect("a plan is plain data");
        let written = synod_io::file::write_atomically(&path, &text);
        written.map_err(crate::JobError::system(format!("write {}", path.display())))
    }

    /// Reads the plan of the job in this folder.
    pub(crate) fn read(folder: &Path) -> Result<Self, crate::JobError> {
        let path = folder.join(Self::FILE);
        let reading = || format!("read {}", path.display());
        let text = std::fs::read(&path).map_err(crate::JobError::system(reading()))?;
        let plan = serde_json::from_slice(&text).map_err(std::io::Error::from);
        plan.map_err(crate::JobError::system(reading()))
    }
}
