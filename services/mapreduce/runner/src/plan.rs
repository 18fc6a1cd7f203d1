//! A job as its workers read it: what is to be done, cut into tasks, and where everything is.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use serde::{Deserialize, Serialize};

use crate::input::{InputFile, Mode, Reader, Split};
use crate::{Code, Spec};

/// All that is decided before the first task. Every worker reads it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) id: String,
    pub(crate) spec: Spec,
    pub(crate) files: Vec<InputFile>,
    pub(crate) splits: Vec<Split>,
    pub(crate) reduces: u32,
    pub(crate) workers: u32,
    /// Memory for sorting, of each worker.
    pub(crate) worker_bytes: u64,
    /// For a total order: the first key of each partition but the first.
    pub(crate) cuts: Vec<Vec<u8>>,
    /// The folder in which the job was started.
    #[serde(with = "crate::stored_path")]
    pub(crate) cwd: PathBuf,
    /// The folder in which programs run, if shipped files make it differ from `cwd`.
    #[serde(default, with = "crate::stored_path")]
    pub(crate) work_folder: Option<PathBuf>,
    /// What tasks put out, beside the output, until the job is over.
    #[serde(with = "crate::stored_path")]
    pub(crate) scratch: PathBuf,
    /// The job's folder: its plan, its records, what its tasks printed.
    #[serde(with = "crate::stored_path")]
    pub(crate) folder: PathBuf,
    /// The program that works, and its arguments.
    pub(crate) worker: Vec<String>,
    /// The folders of jobs that the same program ran before, which its workers come to first.
    #[serde(with = "crate::stored_path")]
    pub(crate) earlier: Vec<PathBuf>,
}

impl Plan {
    /// Where the job says what it is.
    pub(crate) const FILE: &'static str = "job.json";

    /// Bytes that a split has, as they are stored.
    pub(crate) fn split_bytes(&self, number: u32) -> u64 {
        self.splits[number as usize].iter().map(|piece| piece.bytes).sum()
    }

    /// Reads the input of a map task, and adds the number of stored bytes to `read`.
    pub(crate) fn reader<'a>(&'a self, number: u32, read: &'a AtomicU64) -> Reader<'a> {
        Reader::new(&self.files, &self.splits[number as usize], Mode::of(&self.spec), read)
    }

    /// Where an attempt puts its output.
    pub(crate) fn output_of(&self, attempt: synod_jobs::Attempt) -> PathBuf {
        self.scratch.join(attempt.to_string())
    }

    /// Where is kept what an attempt printed.
    pub(crate) fn log_of(&self, attempt: synod_jobs::Attempt) -> PathBuf {
        self.folder.join("tasks").join(format!("{attempt}.log"))
    }

    /// Whether lines are passed on as programs print them.
    pub(crate) fn has_programs(&self) -> bool {
        matches!(self.spec.code, Code::Programs { .. })
    }

    /// The program of a phase, if it is one.
    pub(crate) fn program(&self, phase: synod_jobs::Phase) -> Option<&str> {
        match (&self.spec.code, phase) {
            (Code::Programs { map, .. }, synod_jobs::Phase::Map) => Some(map),
            (Code::Programs { reduce, .. }, synod_jobs::Phase::Reduce) => reduce.as_deref(),
            _ => None,
        }
    }

    /// Replaces the plan in the folder of the job atomically.
    pub(crate) fn write(&self) -> Result<(), crate::JobError> {
        let (draft, path) = (self.folder.join("job.new"), self.folder.join(Self::FILE));
        let text = serde_json::to_vec(self).expect("a plan is plain data");
        let written = std::fs::write(&draft, text).and_then(|()| std::fs::rename(&draft, &path));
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
