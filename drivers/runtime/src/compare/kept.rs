//! The folder `blobs/kept`, with the states that differed when they were replaced.
//!
//! Such a state may have been the right one, so only an operator removes its file. The file is also
//! the alarm, which therefore survives restarts. It is a snapshot, named `GROUP-INDEX-EPOCH-CHECKSUM`.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{fs, io, thread};

use synod_consensus::{Epoch, Index, Snapshot};
use synod_engine::{Blob, GroupId};
use synod_io::fault::FaultKind;
use synod_io::file::{create_dir_durably, rename_durably};
use synod_io::sync::lock;
use synod_wal::pace::Pacer;

use crate::Frozen;
use crate::blobs::{Store, file};
use crate::resources::disk::FloorLoan;

/// Maximum number of files of one group. Beyond it, a state that differs is not replaced. Otherwise a
/// node that differs again and again would fill its disk.
const MAX_FILES: usize = 4;
/// Time for which a status waits for the disk.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The kept states of one group. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    folder: PathBuf,
    group: GroupId,
    store: Store,
    /// Set while a thread looks for the files.
    is_checking: Arc<AtomicBool>,
    files: Arc<Mutex<Vec<PathBuf>>>,
    /// The reason why the present state could not be kept.
    failure: Arc<Mutex<Option<String>>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KeepError {
    #[error("{} has {MAX_FILES} earlier states of this service; remove or move them", .0.display())]
    TooMany(PathBuf),
    #[error("the state cannot be saved: {0}")]
    Io(#[from] io::Error),
}

impl Kept {
    /// Finds the files of `group` in the node's directory.
    pub(super) fn open(dir: &Path, group: GroupId, store: Store) -> io::Result<Self> {
        // The paths appear in advice, which is followed in another shell.
        let folder = std::path::absolute(dir.join("blobs/kept"))?;
        let mut files = match fs::read_dir(&folder) {
            Err(error) if FaultKind::of(&error) == FaultKind::Absent => Vec::new(),
            entries => entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
        };
        files.retain(|path| kept_snapshot(path).is_some_and(|(owner, _)| owner == group));
        files.sort();
        Ok(Self {
            folder,
            group,
            store,
            files: Arc::new(Mutex::new(files)),
            failure: Arc::default(),
            is_checking: Arc::default(),
        })
    }

    /// The files that still exist. Without a known file, the disk is not touched.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        // The disk may hang, so the lock is not held meanwhile.
        let mut gone = lock(&self.files).clone();
        gone.retain(|path| !path.try_exists().unwrap_or(true));

        let mut files = lock(&self.files);
        files.retain(|path| !gone.contains(path));
        files.clone()
    }

    /// Like [`files`](Self::files), but returns the last known files if the disk hangs. A status must
    /// still answer then, in order to report the hang.
    pub(super) fn files_for_status(&self) -> Vec<PathBuf> {
        let has_files = !lock(&self.files).is_empty();
        if has_files && !self.is_checking.swap(true, Ordering::SeqCst) {
            let (done, ended) = mpsc::channel::<()>();
            let kept = self.clone();
            let check = move || {
                kept.files();
                kept.is_checking.store(false, Ordering::SeqCst);
                drop(done);
            };
            if thread::Builder::new().name("kept-check".into()).spawn(check).is_err() {
                self.is_checking.store(false, Ordering::SeqCst);
            }
            ended.recv_timeout(CHECK_TIMEOUT).ok();
        }
        lock(&self.files).clone()
    }

    /// Whether a file has a state that is no older than the entry `index`.
    pub(super) fn reaches(&self, index: Index) -> bool {
        let files = self.files();
        files.iter().filter_map(|path| kept_snapshot(path)).any(|(_, kept)| kept.index >= index)
    }

    pub(super) fn failure(&self) -> Option<String> {
        lock(&self.failure).clone()
    }

    pub(super) fn set_failure(&self, error: Option<&KeepError>) {
        *lock(&self.failure) = error.map(KeepError::to_string);
    }

    /// Writes `frozen` durably, and returns its file.
    pub(super) fn add(
        &self,
        frozen: &Frozen,
        stopped: &AtomicBool,
        pacer: Pacer,
    ) -> Result<PathBuf, KeepError> {
        if self.files().len() >= MAX_FILES {
            return Err(KeepError::TooMany(self.folder.clone()));
        }
        create_dir_durably(&self.folder)?;
        let (blob, claim) =
            file::write_paced(&self.store, frozen, stopped, pacer, FloorLoan::NONE)?;

        // Equal states get one name, so a node that restarts in a loop adds no files.
        let Frozen { index, epoch, .. } = frozen;
        let name = format!("{}-{}-{}-{:016x}", self.group.0, index.0, epoch.0, blob.checksum);
        let path = self.folder.join(name);
        rename_durably(&claim.path(), &path)?;

        let mut files = lock(&self.files);
        if !files.contains(&path) {
            files.push(path.clone());
        }
        Ok(path)
    }
}

/// The group and the snapshot in a file from `blobs/kept`. `None` if there is no such file at `path`.
pub fn kept_snapshot(path: &Path) -> Option<(GroupId, Snapshot)> {
    let parts = Vec::from_iter(path.file_name()?.to_str()?.split('-'));
    let [group, index, epoch, checksum] = parts[..] else { return None };
    let checksum = u64::from_str_radix(checksum, 16).ok()?;
    let snapshot = Snapshot {
        index: Index(index.parse().ok()?),
        epoch: Epoch(epoch.parse().ok()?),
        blob: Blob { id: checksum, size_bytes: path.metadata().ok()?.len(), checksum },
    };
    Some((GroupId(group.parse().ok()?), snapshot))
}
