//! Remembers the damage in a chunk directory, so that `doctor` reports it after the repair too.
//!
//! The file `damaged` lists the chunks that await their repair, one handle per line. Without it, a server
//! that restarts would report them as intact. A wrong line only costs a repair, which verifies the copy.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_fs_client::wire::fault;
use synod_fs_namespace::chunks::Handle;
use synod_io::fault::FaultKind;
use synod_io::file::write_durably;
use synod_io::sync::lock;
use synod_lifecycle::Problem;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::disk_queue::DiskQueue;

const LIST_FILE: &str = "damaged";
/// Pause between two updates of the list, while there is damage.
const LIST_PAUSE: Duration = Duration::from_millis(250);
/// Time for which damage is reported. A disk that has damaged one file may damage more.
const WARNING_TIME: Duration = Duration::from_hours(24);
/// Maximum number of files that are counted, and listed.
const MAX_FILES: usize = 10_000;

#[derive(Default)]
pub(crate) struct DamageLog {
    found: Mutex<Found>,
    has_grown: Notify,
}

#[derive(Default)]
struct Found {
    /// A set, because the repair of a file finds its damage again.
    files: BTreeSet<PathBuf>,
    last: Option<(PathBuf, Instant)>,
    /// The last file that could not be opened. It is not damaged, and is not replaced.
    inaccessible: Option<PathBuf>,
}

impl DamageLog {
    pub(crate) fn add(&self, path: &Path) {
        tracing::error!("a damaged file of chunks is being replaced: {}", path.display());
        let mut found = lock(&self.found);
        if found.files.len() < MAX_FILES {
            found.files.insert(path.into());
        }
        found.last = Some((path.into(), Instant::now()));
        self.has_grown.notify_one();
    }

    pub(crate) fn add_inaccessible(&self, path: PathBuf, error: &io::Error) {
        let mut found = lock(&self.found);
        if found.inaccessible.is_none() {
            tracing::warn!(%error, "a chunk cannot be opened, and is kept: {}", path.display());
        }
        found.inaccessible = Some(path);
    }

    /// Opens the last inaccessible file again, so that the problem ends with its cause. Blocks.
    pub(crate) fn access_problem(&self, node: u64) -> Option<Problem> {
        let path = lock(&self.found).inaccessible.clone()?;
        let error = File::options().read(true).write(true).open(&path).err()?;
        (FaultKind::of(&error) == FaultKind::Inaccessible).then(|| {
            Problem::error(
                "chunks_inaccessible",
                format!("node {node} cannot open {}: {error}", path.display()),
                "let the node's user read and write all files in that directory; nothing was changed",
            )
        })
    }

    pub(crate) fn problem(&self, node: u64) -> Option<Problem> {
        let found = lock(&self.found);
        let (path, _) = found.last.as_ref().filter(|(_, at)| at.elapsed() < WARNING_TIME)?;
        let (count, path) = (found.files.len(), path.display());
        Some(Problem::warning(
            "chunks_damaged",
            format!("node {node} has found damage in {count} of its chunk files, last in {path}"),
            "repair runs by itself, and `synod fs health` shows what is left; check the disk; this \
             warning ends after a day, or with a restart",
        ))
    }
}

/// The chunks in the list of the directory `dir`. If it cannot be read, the scrub finds them again.
pub(crate) fn read_list(dir: &Path) -> Vec<Handle> {
    let text = fs::read_to_string(dir.join(LIST_FILE)).unwrap_or_default();
    text.lines().filter_map(|line| u64::from_str_radix(line, 16).ok().map(Handle)).collect()
}

fn write_list(dir: &Path, handles: &[Handle]) -> io::Result<()> {
    let path = dir.join(LIST_FILE);
    if handles.is_empty() {
        return if path.exists() { fs::remove_file(path) } else { Ok(()) };
    }
    let text = String::from_iter(handles.iter().map(|handle| format!("{handle}\n")));
    write_durably(&path, text.as_bytes())
}

/// Keeps the list of damaged chunks up to date.
pub(crate) async fn list_damage(dir: PathBuf, disk: DiskQueue) {
    let listed_in = dir.clone();
    let mut listed = disk.run(move |_| Ok(read_list(&listed_in))).await.unwrap_or_default();
    loop {
        let damaged = Vec::from_iter(disk.store().inventory().damaged_files().take(MAX_FILES));
        if damaged.is_empty() && listed.is_empty() {
            disk.store().damage().has_grown.notified().await;
            continue;
        }
        if damaged != listed {
            let dir = dir.clone();
            let write =
                disk.run(move |_| write_list(&dir, &damaged).map(|()| damaged).map_err(fault));
            // A full disk must go on serving, so after a failure the next round tries again.
            listed = write.await.unwrap_or(listed);
        }
        sleep(LIST_PAUSE).await;
    }
}
