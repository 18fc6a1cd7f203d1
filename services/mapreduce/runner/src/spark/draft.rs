//! The output of a job in synod's file system, while executors upload its parts.

use std::io;
use std::path::{Path, PathBuf};

use synod_mapreduce_core::{Phase, Tasks};

use crate::join::{self, JoinedFile};
use crate::plan::Plan;
use crate::{JobError, local, store};

/// A hidden folder beside the output, with a file for each attempt. It is removed when dropped.
pub(super) struct Draft {
    folder: PathBuf,
    output: PathBuf,
}

impl Draft {
    /// `None` if the output is not in synod's file system.
    pub(super) fn create(plan: &Plan) -> Result<Option<Self>, JobError> {
        let output = plan.spec.output.clone().filter(|path| store::split_remote(path).is_some());
        let Some(output) = output else { return Ok(None) };
        let folder = store::sibling(&output, &format!(".job-{:016x}", synod_io::random::u64()));
        store::make_folders(&folder)
            .map_err(JobError::system(format!("create {}", folder.display())))?;
        Ok(Some(Self { folder, output }))
    }

    /// The folder into which attempts upload.
    pub(super) fn uploads(&self) -> &Path {
        &self.folder
    }

    /// Makes the output appear atomically, with one attempt of each task. Returns its size in bytes.
    pub(super) fn publish(self, plan: &Plan, tasks: &Tasks) -> Result<u64, JobError> {
        let mapped = tasks.results(Phase::Map).flat_map(|(_, output)| &output.sizes).sum();
        local::check_not_empty(plan, mapped)?;
        let moving = format!("move the result to {}", self.output.display());
        self.gather(plan, tasks).map_err(JobError::system(moving))
    }

    fn gather(&self, plan: &Plan, tasks: &Tasks) -> io::Result<u64> {
        let whole = self.folder.join(local::RESULT_FOLDER);
        store::make_folders(&whole)?;
        let phase = if plan.reduces == 0 { Phase::Map } else { Phase::Reduce };
        let outputs = tasks.results(phase).map(|(source, output)| JoinedFile {
            path: self.folder.join(source.attempt.to_string()),
            bytes: output.sizes.iter().sum(),
        });
        let mut total_bytes = 0;
        for (part, name) in join::files(plan, &outputs.collect::<Vec<_>>())? {
            total_bytes += part.bytes;
            store::rename(&part.path, &whole.join(name), false)?;
        }
        if let Some(marker) = plan.spec.success_marker() {
            store::write(&whole.join(marker), &mut io::empty(), false)?;
        }
        store::rename(&whole, &self.output, false).map(|()| total_bytes)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // A folder that stays behind is hidden, and does not affect the result.
        store::remove(&self.folder, true, true).ok();
    }
}
