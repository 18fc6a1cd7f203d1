//! The agent's cache of downloads, in the folder `cache`, which only the agent's user can enter.
//!
//! A download goes into a temporary file. Once it is complete, checked and synced, it gets a second
//! name in the cache: its digest, or the digest of its URL if it has no checksum. Tasks are lent
//! temporary names only, so eviction never disturbs them. A starting agent removes those names.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use synod_runtime::DiskReserve;
use synod_tasks_client::files::Hasher;
use synod_tasks_core::Digest;
use tempfile::{Builder, NamedTempFile, TempPath};

const TEMPORARY: &str = "temporary-";
/// The size that each entry counts as at least, which bounds their number.
const MIN_ENTRY_BYTES: u64 = 64 << 10;

/// The folder of the cache. Every method blocks.
pub(crate) struct Cache {
    folder: PathBuf,
    max_bytes: u64,
    reserve: DiskReserve,
}

/// A download in progress. Dropping it removes its file.
pub(super) struct Partial {
    file: NamedTempFile,
    hasher: Hasher,
}

fn folder(home: &Path) -> PathBuf {
    home.join("cache")
}

/// The time of last use, the size and the path of each entry.
fn entries(folder: &Path) -> Vec<(SystemTime, u64, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| !is_temporary(entry)).filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        Some((metadata.modified().ok()?, metadata.len().max(MIN_ENTRY_BYTES), entry.path()))
    });
    entries.collect()
}

fn is_temporary(entry: &fs::DirEntry) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(TEMPORARY.as_bytes())
}

/// Opens a file that the agent in `home` has lent. The name comes from a socket, and is checked.
pub(super) fn open_lent(home: &Path, name: &str) -> io::Result<File> {
    if !name.starts_with(TEMPORARY) || name.contains('/') {
        return Err(io::Error::other("the agent's response is invalid"));
    }
    File::open(folder(home).join(name))
}

/// The disk space of the cache of the agent in `home`.
pub(crate) fn size(home: &Path) -> u64 {
    entries(&folder(home)).iter().map(|(_, bytes, _)| bytes).sum()
}

impl Cache {
    pub(super) fn open(home: &Path, max_bytes: u64, reserve: DiskReserve) -> Self {
        let cache = Self { folder: folder(home), max_bytes, reserve };
        for entry in
            fs::read_dir(&cache.folder).into_iter().flatten().flatten().filter(is_temporary)
        {
            // A file that stays is removed at the next start.
            fs::remove_file(entry.path()).ok();
        }
        cache.evict(0);
        cache
    }

    /// Lends the entry `name`, if it is there. A damaged entry is removed.
    pub(super) fn lend(&self, name: &str, sha256: Option<Digest>) -> Option<TempPath> {
        let path = self.folder.join(name);
        let link = Builder::new().prefix(TEMPORARY).make_in(&self.folder, |link| {
            fs::hard_link(&path, link)?;
            File::open(link)
        });
        let (mut file, link) = link.ok()?.into_parts();
        if let Some(expected) = sha256
            && digest(&mut file).ok() != Some(expected)
        {
            tracing::warn!(name, "a file in the cache is damaged, and is fetched again");
            fs::remove_file(path).ok();
            return None;
        }
        // The time only orders evictions.
        file.set_modified(SystemTime::now()).ok();
        Some(link)
    }

    pub(super) fn begin(&self) -> io::Result<Partial> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let file = Builder::new().prefix(TEMPORARY).tempfile_in(&self.folder)?;
        Ok(Partial { file, hasher: Hasher::default() })
    }

    pub(super) fn append(&self, partial: &mut Partial, bytes: &[u8]) -> io::Result<()> {
        if self.reserve.check(&self.folder, bytes.len() as u64).is_err() {
            self.evict(bytes.len() as u64);
            self.reserve.check(&self.folder, bytes.len() as u64)?;
        }
        partial.hasher.update(bytes);
        partial.file.write_all(bytes)
    }

    /// Checks a download, keeps it as the entry `name` if there is one and it fits, and lends it.
    pub(super) fn finish(
        &self,
        partial: Partial,
        name: Option<&str>,
        sha256: Option<Digest>,
    ) -> io::Result<TempPath> {
        check(partial.hasher.finish(), sha256)?;
        let (file, link) = partial.file.into_parts();
        if let Some(name) = name
            && file.metadata()?.len() <= self.max_bytes
        {
            file.sync_data()?;
            match fs::hard_link(&link, self.folder.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    tracing::warn!(%error, name, "a download cannot be cached");
                }
                _ => self.evict(0),
            }
        }
        Ok(link)
    }

    /// Removes the least recently used entries until the cache is within its limit and the disk has
    /// room for `needed_bytes`.
    pub(crate) fn evict(&self, needed_bytes: u64) {
        let mut entries = entries(&self.folder);
        entries.sort_unstable();
        let mut total: u64 = entries.iter().map(|(_, bytes, _)| bytes).sum();
        for (_, bytes, path) in entries {
            if total <= self.max_bytes && self.reserve.check(&self.folder, needed_bytes).is_ok() {
                return;
            }
            // Another eviction may have been faster.
            fs::remove_file(path).ok();
            total -= bytes;
        }
    }
}

/// Computes the digest of a file, and rewinds it.
pub(super) fn digest(file: &mut File) -> io::Result<Digest> {
    let mut hasher = Hasher::default();
    io::copy(file, &mut hasher)?;
    file.rewind()?;
    Ok(hasher.finish())
}

/// Fails if the contents with the digest `actual` are not the expected ones.
pub(super) fn check(actual: Digest, expected: Option<Digest>) -> io::Result<()> {
    match expected.filter(|expected| *expected != actual) {
        Some(expected) => {
            Err(io::Error::other(format!("its SHA-256 checksum is {actual}, not {expected}")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::{Duration, UNIX_EPOCH};

    use synod_runtime::FreeSpace;

    use super::*;

    fn open(home: &Path, entries: u64) -> Cache {
        Cache::open(home, entries * MIN_ENTRY_BYTES, DiskReserve::new(FreeSpace::default(), 0))
    }

    fn add(cache: &Cache, name: &str, contents: &[u8]) -> TempPath {
        let mut partial = cache.begin().unwrap();
        cache.append(&mut partial, contents).unwrap();
        cache.finish(partial, Some(name), Some(Hasher::digest(contents))).unwrap()
    }

    fn names(cache: &Cache) -> Vec<String> {
        let entries = fs::read_dir(&cache.folder).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn the_least_recently_used_entry_is_evicted_and_its_borrower_keeps_it() {
        let home = tempfile::tempdir().unwrap();
        let cache = open(home.path(), 2);
        let [_, lent] = [("a", 1), ("b", 2)].map(|(name, seconds)| {
            let link = add(&cache, name, name.as_bytes());
            let time = UNIX_EPOCH + Duration::from_secs(seconds);
            File::open(&link).unwrap().set_modified(time).unwrap();
            link
        });
        cache.lend("a", None).unwrap();
        add(&cache, "c", b"c");
        assert_eq!(fs::read(lent).unwrap(), b"b");
        add(&cache, "too large", &vec![0; 3 * MIN_ENTRY_BYTES as usize]);
        assert_eq!(names(&cache), ["a", "c"]);
    }

    #[test]
    fn unfinished_wrong_and_damaged_files_are_never_lent() {
        let home = tempfile::tempdir().unwrap();
        let (cache, right) = (open(home.path(), 4), Some(Hasher::digest(b"right")));
        let mut wrong = cache.begin().unwrap();
        cache.append(&mut wrong, b"wrong").unwrap();
        assert!(cache.finish(wrong, Some("wrong"), right).is_err());
        fs::write(add(&cache, "damaged", b"right"), "damaged").unwrap();
        assert!(cache.lend("damaged", right).is_none());
        // A crash runs no destructor.
        std::mem::forget(cache.begin().unwrap());
        assert_eq!(names(&cache).len(), 1);
        assert_eq!(names(&open(home.path(), 4)), [""; 0]);
    }

    #[test]
    fn a_full_disk_empties_the_cache_and_then_fails_the_download() {
        let (home, free) = (tempfile::tempdir().unwrap(), Arc::new(AtomicU64::new(2_000)));
        let measured = free.clone();
        let space = FreeSpace::of(move |_| Ok(measured.load(Ordering::Relaxed)));
        let cache = Cache::open(home.path(), u64::MAX, DiskReserve::new(space, 1_000));
        add(&cache, "a", b"a");
        free.store(1_000, Ordering::Relaxed);
        let error = cache.append(&mut cache.begin().unwrap(), b"b").unwrap_err();
        assert_eq!((error.kind(), size(home.path())), (io::ErrorKind::StorageFull, 0));
    }
}
