//! The part that `put` and `get` share: the whole tree is checked before anything is copied.

use std::path::PathBuf;

use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_files::Path;

use crate::failure;

/// Small files wait for syncs most of the time, so several are copied at once.
const PARALLEL: usize = 8;

/// The directories and files to copy, each with its local name and its path.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) directories: Vec<(PathBuf, Path)>,
    pub(crate) files: Vec<(PathBuf, Path)>,
    pub(crate) bytes: u64,
}

impl Plan {
    /// Copies each file, until one fails or the user interrupts. Returns a summary for JSON output.
    pub(crate) async fn run(
        &self,
        copy: impl AsyncFn(&(PathBuf, Path), &ProgressBar) -> Result<()>,
    ) -> Result<Value> {
        let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes}, {bytes_per_sec}");
        let progress =
            ProgressBar::new(self.bytes).with_style(style.expect("the template is valid"));
        let (files, mut stop) = (stream::iter(&self.files).map(Ok), Stop::listen()?);
        let copied = tokio::select! {
            copied = files.try_for_each_concurrent(PARALLEL, |file| copy(file, &progress)) => copied,
            () = stop.requested() => Err(Failure::new(Exit::NotDone, "interrupted; complete files are kept")),
        };
        let bytes = progress.position();
        progress.finish_and_clear();
        copied?;
        Ok(
            json!({ "files": self.files.len(), "directories": self.directories.len(), "bytes": bytes }),
        )
    }
}

pub(crate) fn refuse<T>(subject: impl std::fmt::Display, why: &str) -> Result<T> {
    Err(failure(Exit::Usage, subject, format!("{why}; nothing was changed")))
}

pub(crate) const NEEDS_RECURSIVE: &str = "is a directory, which -r copies";
pub(crate) const NEEDS_FORCE: &str = "already exists; use --force to replace it";
pub(crate) const NOT_A_FILE: &str =
    "already exists and is no plain file, so a file cannot replace it";
pub(crate) const NEEDS_DIRECTORY: &str = "is no directory, which several sources need";
pub(crate) const SAME_NAME: &str = "would be the destination of two sources";
