//! The part that `put` and `get` share: the whole tree is checked before anything is copied.

use std::path::PathBuf;

use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_fs_client::Path;
use synod_fs_client::inode::Kind;
use synod_io::mode;

use crate::failure;
use crate::times::Times;

/// Small files wait for syncs most of the time, so several are copied at once.
pub(crate) const PARALLEL: usize = 8;

/// A file, directory or symbolic link to copy.
pub(crate) struct Item {
    pub(crate) local: PathBuf,
    pub(crate) path: Path,
    pub(crate) kind: Kind,
    /// The length of a file.
    pub(crate) bytes: u64,
    /// The mode of the source.
    pub(crate) mode: u32,
    /// The times, if the copy is part of a tree and so keeps them.
    pub(crate) times: Option<Times>,
}

impl Item {
    /// The mode of the copy, given that of the file or directory which has its name now.
    pub(crate) fn mode_of_copy(&self, existing: Option<u32>) -> u32 {
        match existing {
            None => mode::of_new(self.mode),
            Some(existing) if self.times.is_some() => mode::of_merged(self.mode, existing),
            // As with `cp`, a single file keeps its mode.
            Some(existing) => existing & 0o777,
        }
    }
}

/// The files and directories that a command copies. Directories precede their subdirectories.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) directories: Vec<Item>,
    pub(crate) files: Vec<Item>,
    pub(crate) symlinks: Vec<Item>,
}

/// The totals of a plan that has run.
#[derive(Serialize)]
pub(crate) struct Copied {
    files: usize,
    directories: usize,
    symlinks: usize,
    bytes: u64,
}

impl Plan {
    /// Copies each file, until one fails or the user interrupts.
    pub(crate) async fn run(
        &self,
        copy: impl AsyncFn(&Item, &ProgressBar) -> Result<()>,
    ) -> Result<Copied> {
        let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes}, {bytes_per_sec}");
        let total = self.files.iter().fold(0, |sum, file| file.bytes.saturating_add(sum));
        let progress = ProgressBar::new(total).with_style(style.expect("the template is valid"));
        let (files, mut stop) = (stream::iter(&self.files).map(Ok), Stop::listen()?);
        let copied = tokio::select! {
            copied = files.try_for_each_concurrent(PARALLEL, |file| copy(file, &progress)) => copied,
            () = stop.requested() => Err(Failure::new(Exit::NotDone, "interrupted; complete files are kept")),
        };
        let bytes = progress.position();
        progress.finish_and_clear();
        copied?;
        let [files, directories, symlinks] =
            [&self.files, &self.directories, &self.symlinks].map(Vec::len);
        Ok(Copied { files, directories, symlinks, bytes })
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
