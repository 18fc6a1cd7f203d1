//! Notices that the disk of a volume hangs. For synod's own crates.
//!
//! The log's syncs speak only for the log's disk. Every other volume has a [`DiskWatch`], which
//! judges it by the same rule.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use synod_io::sync::lock;
use tracing::warn;

use crate::NodeControl;
use crate::core::verdict::{HUNG_AFTER, counts_as_hung};
use crate::storage::sync::PROBE_INTERVAL;
use crate::volumes::{Volume, Volumes};

/// Times the writes to one folder. Clones share the result.
#[derive(Clone, Debug)]
pub struct DiskWatch(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default, Debug)]
struct State {
    /// The start of each write in progress, oldest first.
    writes: Vec<Instant>,
    /// Whether the disk counted as hung when the last probe ended.
    was_hung: bool,
    /// The end of the last write that has reached the disk.
    completed_at: Option<Instant>,
}

impl DiskWatch {
    /// A watch of `dir` that sees only [timed](Self::timed) writes.
    pub fn new(dir: &Path) -> Self {
        Self(Arc::new(Shared { dir: dir.to_owned(), state: Mutex::default() }))
    }

    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// Runs `write`, which must be short on a working disk.
    pub fn timed<T>(&self, write: impl FnOnce() -> T) -> T {
        let mut state = lock(&self.0.state);
        let running = Write { watch: self, began: Instant::now() };
        state.writes.push(running.began);
        drop(state);
        write()
    }

    /// Records that a write has reached the disk. A timed call may also end without the disk.
    pub fn note_progress(&self) {
        lock(&self.0.state).completed_at = Some(Instant::now());
    }

    /// Whether a write has taken 10 s so far, or the probes have not recovered from such a write. A disk
    /// that has completed another write within 10 s is only busy.
    pub fn is_hung(&self) -> bool {
        let state = lock(&self.0.state);
        let is_old = |time: &Instant| time.elapsed() >= HUNG_AFTER;
        let is_late = state.was_hung || state.writes.first().is_some_and(is_old);
        is_late && state.completed_at.as_ref().is_none_or(is_old)
    }

    /// Syncs the folder every 3 s until the last clone is dropped, so that an idle disk is judged too.
    pub fn start_probes(&self) {
        let shared = Arc::downgrade(&self.0);
        let run = move || {
            loop {
                thread::sleep(PROBE_INTERVAL);
                let Some(shared) = shared.upgrade() else { return };
                Self(shared).probe();
            }
        };
        if let Err(error) = thread::Builder::new().name("disk-probe".into()).spawn(run) {
            warn!(dir = %self.dir().display(), %error, "a hang of this disk may go unnoticed");
        }
    }

    fn probe(&self) {
        self.timed(|| {
            let began = Instant::now();
            // An error is an answer too. The users of the volume report it.
            if let Ok(dir) = File::open(self.dir()) {
                // Without a change, some file systems answer a sync from memory.
                let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
                futimens(&dir, &Timestamps { last_access: now, last_modification: now }).ok();
                dir.sync_all().ok();
            }

            let took = began.elapsed();
            let mut state = lock(&self.0.state);
            state.was_hung = counts_as_hung(state.was_hung, took, took);
        });
    }
}

/// A write in progress. Dropping it ends the write, also after a panic.
struct Write<'a> {
    watch: &'a DiskWatch,
    began: Instant,
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        let writes = &mut lock(&self.watch.0.state).writes;
        if let Ok(index) = writes.binary_search(&self.began) {
            writes.remove(index);
        }
    }
}

impl NodeControl {
    /// Gives each of the node's volumes a watch. Only the first call has an effect.
    pub fn watch_volumes(&self, volumes: &Volumes) {
        // A service may make its folder later.
        let device = |volume: &Volume| {
            volume.path().ancestors().find_map(|dir| Some(fs::metadata(dir).ok()?.dev()))
        };
        // The log comes first.
        let mut volumes = volumes.iter();
        let log_device = volumes.next().and_then(device);

        let watch = |volume: &Volume| {
            let watch = DiskWatch::new(volume.path());
            // The log probes its own disk, and further syncs there would only delay it.
            if device(volume) != log_device {
                watch.start_probes();
            }
            watch
        };
        self.disk_watches.get_or_init(|| volumes.map(watch).collect());
    }

    /// The watches of all volumes other than the log.
    pub fn disk_watches(&self) -> &[DiskWatch] {
        self.disk_watches.get().map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_completes_other_writes_is_not_hung() {
        let watch = DiskWatch::new(Path::new("unused"));
        let long_ago = Instant::now().checked_sub(HUNG_AFTER).unwrap();
        lock(&watch.0.state).writes.push(long_ago);
        watch.timed(|| ());
        assert!(watch.is_hung(), "a call that has not reached the disk proves nothing");

        watch.note_progress();
        assert!(!watch.is_hung());
        lock(&watch.0.state).completed_at = Some(long_ago);
        assert!(watch.is_hung());
    }
}
