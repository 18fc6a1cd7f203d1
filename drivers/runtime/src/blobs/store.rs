//! The blob directory and the claims on its files.
//!
//! A blob is removed only when it has no claims. Claims are held by messages queued for the core,
//! the engine's records, the apply thread and transfers. [`Store::sweep`] removes files on a thread
//! that may block. A blob that is being removed cannot be claimed, and the caller must try again
//! later.
//!
//! A partly received blob is kept for a while, so that the peer can resume the transfer.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use synod_engine::SmallMap;
use synod_io::file::{create_dir_durably, rename_durably};
use synod_io::sync::lock;
use tracing::{debug, warn};

use crate::resources::disk::{FloorLoan, Room};

/// Time for which an idle part is kept for resumption.
const PART_RETENTION: Duration = Duration::from_secs(600);

/// Time for which a blob is kept that is newer than all that the log names. A crash leaves such a
/// blob, but so does an old copy of the log, whose current one may come back.
const ORPHAN_RETENTION: Duration = Duration::from_hours(24);

/// Maximum number of idle parts. The oldest are removed first.
const MAX_IDLE_PARTS: usize = 4;

/// The directory of blobs; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Store(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    room: Room,
    /// Every blob of which there is, or may soon be, a file.
    blobs: Mutex<SmallMap<u64, Blob>>,
}

#[derive(Debug)]
struct Blob {
    claims: usize,
    /// The time at which the last claim was released.
    idle_since: Instant,
    whole: bool,
    /// Whether the file is being removed.
    going: bool,
    /// The end of the [`ORPHAN_RETENTION`], unless the blob was claimed since.
    kept_until: Option<Instant>,
}

impl Blob {
    fn new(whole: bool) -> Self {
        Self { claims: 0, idle_since: Instant::now(), whole, going: false, kept_until: None }
    }
}

/// Prevents the removal of a blob while it is held.
#[derive(Debug)]
pub(crate) struct BlobPin {
    store: Store,
    id: u64,
}

impl Store {
    /// Opens the store in `dir`, creating it if needed. Claims the complete blobs that are `needed`
    /// and removes older blobs and all parts. Entries with other names stay.
    pub(crate) fn open(
        dir: &Path,
        room: Room,
        needed: impl Fn(u64) -> bool,
    ) -> io::Result<(Self, Vec<BlobPin>)> {
        create_dir_durably(dir)?;
        crate::private::protect(dir);
        let store = Self(Arc::new(Shared { dir: dir.to_owned(), room, blobs: Mutex::default() }));

        // A log that names a blob has seen all earlier ones.
        let written_at =
            |id: u64| store.whole_path(id).metadata().and_then(|file| file.modified()).ok();
        let newest =
            Self::list(dir)?.into_iter().filter(|id| needed(*id)).filter_map(written_at).max();

        let mut claims = Vec::new();
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name();
            match id(&name) {
                Some(id) if needed(id) => {
                    store.lock().insert(id, Blob::new(true));
                    claims.extend(store.whole(id));
                }
                Some(id) if written_at(id) > newest => {
                    let kept_until = Some(Instant::now() + ORPHAN_RETENTION);
                    store.lock().insert(id, Blob { kept_until, ..Blob::new(true) });
                }
                _ if is_blob_or_part(&name) => fs::remove_file(dir.join(&name))?,
                _ => {}
            }
        }
        Ok((store, claims))
    }

    /// The whole blobs in `dir`, of a node that does not run.
    pub(crate) fn list(dir: &Path) -> io::Result<Vec<u64>> {
        match fs::read_dir(dir) {
            Ok(files) => {
                files.map(|file| Ok(id(&file?.file_name()))).filter_map(Result::transpose).collect()
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// A claim on a blob that is whole; `None` if there is none, or no longer.
    pub(crate) fn whole(&self, id: u64) -> Option<BlobPin> {
        let mut blobs = self.lock();
        let blob = blobs.get_mut(&id).filter(|blob| blob.whole && !blob.going)?;
        blob.claims += 1;
        blob.kept_until = None;
        Some(BlobPin { store: self.clone(), id })
    }

    /// Claims a blob for writing or resuming. `None` if the blob is complete, has another writer,
    /// or is being removed.
    pub(crate) fn part(&self, id: u64) -> Option<BlobPin> {
        let mut blobs = self.lock();
        let blob = blobs.entry(id).or_insert_with(|| Blob::new(false));
        if blob.whole || blob.going || blob.claims > 0 {
            return None;
        }
        blob.claims = 1;
        Some(BlobPin { store: self.clone(), id })
    }

    /// Removes unclaimed files: complete blobs at once, and parts if they are too old, too many, or
    /// disk space is low. May block.
    pub(crate) fn sweep(&self, now: Instant, disk_low: bool) {
        // Marking prevents new claims, so the files can be removed without holding the lock.
        let going = self.mark_for_removal(now, disk_low);
        for id in going {
            let removed = self.remove(id);
            let mut blobs = self.lock();
            match removed {
                Ok(()) => {
                    blobs.remove(&id);
                    debug!("blob {id:016x} is removed");
                }
                Err(error) => {
                    // Tried again at the next start, not every second.
                    warn!("blob {id:016x} stays until the next start: {error}");
                }
            }
        }
    }

    /// Marks the blobs to remove and returns their ids.
    fn mark_for_removal(&self, now: Instant, disk_low: bool) -> Vec<u64> {
        let mut blobs = self.lock();
        let idle = |blob: &Blob| blob.claims == 0 && !blob.going;

        // A part only saves a peer from sending its bytes again, so removing one is always safe.
        let parts = blobs.iter().filter(|(_, blob)| idle(blob) && !blob.whole);
        let mut parts: Vec<(Instant, u64)> =
            parts.map(|(id, blob)| (blob.idle_since, *id)).collect();
        parts.sort_unstable();
        let surplus = parts.len().saturating_sub(MAX_IDLE_PARTS);
        let mut going = Vec::new();
        for (rank, (idle_since, id)) in parts.into_iter().enumerate() {
            let is_expired = now.saturating_duration_since(idle_since) >= PART_RETENTION;
            if disk_low || rank < surplus || is_expired {
                going.push(id);
            }
        }

        // No record needs a whole blob that is unclaimed.
        let is_due = |blob: &Blob| disk_low || blob.kept_until.is_none_or(|until| until <= now);
        let whole = blobs.iter().filter(|(_, blob)| idle(blob) && blob.whole && is_due(blob));
        going.extend(whole.map(|(id, _)| *id));

        for id in &going {
            if let Some(blob) = blobs.get_mut(id) {
                blob.going = true;
            }
        }
        going
    }

    fn remove(&self, id: u64) -> io::Result<()> {
        for path in [self.whole_path(id), self.part_path(id)] {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn whole_path(&self, id: u64) -> PathBuf {
        self.0.dir.join(format!("{id:016x}"))
    }

    fn part_path(&self, id: u64) -> PathBuf {
        self.0.dir.join(format!("{id:016x}.part"))
    }

    /// Never held during disk I/O, because the core takes this lock too.
    fn lock(&self) -> MutexGuard<'_, SmallMap<u64, Blob>> {
        lock(&self.0.blobs)
    }
}

/// The blob whose file has this name, if it is whole.
pub(crate) fn id(name: &OsStr) -> Option<u64> {
    u64::from_str_radix(name.to_str().filter(|name| name.len() == 16)?, 16).ok()
}

/// An interrupted recovery leaves the extension `new`.
fn is_blob_or_part(name: &OsStr) -> bool {
    let path = Path::new(name);
    path.file_stem().and_then(id).is_some()
        && path.extension().is_none_or(|extension| extension == "part" || extension == "new")
}

impl BlobPin {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.store.whole_path(self.id)
    }

    /// The path of the blob while it is incomplete.
    pub(crate) fn part_path(&self) -> PathBuf {
        self.store.part_path(self.id)
    }

    /// Checks that the disk has room for `bytes` more.
    ///
    /// # Errors
    /// If not.
    pub(crate) fn has_room(&self, bytes: u64, loan: FloorLoan) -> io::Result<()> {
        self.store.0.room.fits(&self.store.0.dir, bytes, loan)
    }

    /// Renames a fully received and synced part to the blob's final name.
    pub(crate) fn finish(&self) -> io::Result<()> {
        rename_durably(&self.part_path(), &self.path())?;
        if let Some(blob) = self.store.lock().get_mut(&self.id) {
            blob.whole = true;
        }
        Ok(())
    }

    /// Keeps the blob until the store is reopened, even without claims.
    pub(crate) fn keep(self) {
        if let Some(blob) = self.store.lock().get_mut(&self.id) {
            // This extra claim is never released.
            blob.claims += 1;
        }
    }

    /// Removes the file of an unusable part.
    pub(crate) fn discard(&self) -> io::Result<()> {
        match fs::remove_file(self.part_path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

impl Clone for BlobPin {
    fn clone(&self) -> Self {
        if let Some(blob) = self.store.lock().get_mut(&self.id) {
            blob.claims += 1;
        }
        Self { store: self.store.clone(), id: self.id }
    }
}

impl Drop for BlobPin {
    fn drop(&mut self) {
        if let Some(blob) = self.store.lock().get_mut(&self.id) {
            blob.claims -= 1;
            blob.idle_since = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir().unwrap();
        let (store, claims) = Store::open(dir.path(), Room::default(), |_| false).unwrap();
        assert!(claims.is_empty());
        (dir, store)
    }

    fn whole(store: &Store, id: u64) -> BlobPin {
        let claim = store.part(id).unwrap();
        fs::write(claim.part_path(), "bytes").unwrap();
        claim.finish().unwrap();
        claim
    }

    #[test]
    fn a_whole_blob_stays_while_anybody_claims_it() {
        let (_dir, store) = store();
        let claim = whole(&store, 1);
        let (path, other) = (claim.path(), claim.clone());
        drop(claim);
        store.sweep(Instant::now(), false);
        assert!(path.exists());
        drop(other);
        assert!(path.exists(), "a claim is given up without waiting for the disk");
        store.sweep(Instant::now(), false);
        assert!(!path.exists());
        assert!(store.whole(1).is_none());
    }

    #[test]
    fn a_start_keeps_the_blobs_that_an_old_log_cannot_know() {
        let (dir, store) = store();
        for id in 1..=3 {
            let file = fs::File::create(store.whole_path(id)).unwrap();
            file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(id)).unwrap();
        }
        let present = || [1, 2, 3].map(|id| store.whole_path(id).exists());

        let (before_all, _) = Store::open(dir.path(), Room::default(), |_| false).unwrap();
        before_all.sweep(Instant::now(), false);
        assert_eq!(present(), [true; 3]);

        let (later, _claims) = Store::open(dir.path(), Room::default(), |id| id == 2).unwrap();
        assert_eq!(present(), [false, true, true]);
        later.sweep(Instant::now() + ORPHAN_RETENTION, false);
        assert_eq!(present(), [false, true, false]);
    }

    #[test]
    fn a_blob_that_is_named_again_before_the_sweep_stays() {
        let (_dir, store) = store();
        drop(whole(&store, 1));
        let again = store.whole(1).unwrap();
        store.sweep(Instant::now(), false);
        assert!(again.path().exists());
    }

    #[test]
    fn a_blob_that_is_being_removed_cannot_be_claimed_nor_written() {
        let (_dir, store) = store();
        drop(whole(&store, 1));
        assert_eq!(store.mark_for_removal(Instant::now(), false), [1]);
        assert!(store.whole(1).is_none() && store.part(1).is_none());
        assert!(store.mark_for_removal(Instant::now(), false).is_empty(), "it is removed once");
    }

    #[test]
    fn a_part_has_one_writer_and_expires() {
        let (_dir, store) = store();
        let claim = store.part(1).unwrap();
        fs::write(claim.part_path(), "half").unwrap();
        assert!(store.part(1).is_none(), "somebody writes it");
        let path = claim.part_path();
        drop(claim);
        store.sweep(Instant::now(), false);
        assert!(path.exists());
        store.sweep(Instant::now() + PART_RETENTION, false);
        assert!(!path.exists());
    }

    #[test]
    fn few_parts_are_kept_and_none_while_the_disk_is_low() {
        let (dir, store) = store();
        for id in 0..MAX_IDLE_PARTS as u64 + 3 {
            let claim = store.part(id).unwrap();
            fs::write(claim.part_path(), "half").unwrap();
        }
        let count = || fs::read_dir(dir.path()).unwrap().count();
        store.sweep(Instant::now(), false);
        assert_eq!(count(), MAX_IDLE_PARTS);
        assert!(store.part(2).is_some() && !store.part_path(2).exists(), "the oldest went");
        store.sweep(Instant::now(), true);
        assert_eq!(count(), 0);
    }
}
