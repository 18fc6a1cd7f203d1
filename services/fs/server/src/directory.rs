//! The chunk files of one server, on its local file system.

use std::borrow::Borrow;
use std::fs::{self, File};
use std::io::IoSlice;
use std::ops::{DerefMut, Range};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use bytes::Bytes;
use rustix::fs::{fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, pwritev};
use synod_fs_client::wire::fault;
use synod_fs_core::server::Inventory;
use synod_fs_core::server::replicas::{Directory, Mode};
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Medium, Replica, Stamp};
use synod_io::fault::FaultKind;
use synod_io::page_cache;
use synod_io::sync::lock;

use crate::damage::DamageLog;
use crate::journal::JournalFile;

/// The shortest run that bypasses the page cache: the smallest part of S3. Filling the cache takes
/// more processor time than all the rest of such a write. Shorter writes stay cached for their readers.
const MIN_DIRECT_BYTES: usize = 5 << 20;
/// The alignment that direct I/O needs on common devices.
const PAGE_BYTES: usize = 4_096;
/// The files that are synced at a time, each by a thread with a small stack. The log waits behind all
/// their bytes, so many are worth it only where they save slow flushes.
const PARALLEL_SLOW_SYNCS: usize = 48;
const PARALLEL_FAST_SYNCS: usize = 3;
const SYNC_STACK_BYTES: usize = 64 << 10;

pub(crate) struct ChunkDirectory {
    pub(crate) path: PathBuf,
    /// The open directory. It is locked, since two nodes in it would delete each other's chunks.
    pub(crate) file: File,
    pub(crate) inventory: Mutex<Inventory>,
    pub(crate) damage: DamageLog,
    pub(crate) journal: JournalFile,
    syncs_names_with_files: bool,
}

/// Whether the sync of a new file makes its name durable too, which POSIX does not promise.
/// ext4 commits the transaction that made the file, or without a journal syncs its
/// parent (`fs/ext4/fsync.c` in Linux). In tmpfs, no sync has an effect.
#[cfg(target_os = "linux")]
fn syncs_names_with_files(dir: &File) -> bool {
    rustix::fs::fstatfs(dir).is_ok_and(|system| matches!(system.f_type, 0xef53 | 0x0102_1994))
}

#[cfg(not(target_os = "linux"))]
fn syncs_names_with_files(_: &File) -> bool {
    false
}

/// Syncs files at the same time, so that the disk serves them with a few flushes in all.
fn sync_together(files: &[File]) -> Result<(), Fault> {
    let Some((last, others)) = files.split_last() else { return Ok(()) };
    thread::scope(|scope| {
        let threads = Vec::from_iter(others.iter().map(|file| {
            let builder = thread::Builder::new().stack_size(SYNC_STACK_BYTES);
            (file, builder.spawn_scoped(scope, || file.sync_data()))
        }));
        last.sync_data()?;
        threads.into_iter().try_for_each(|(file, thread)| match thread {
            Ok(thread) => thread.join().expect("a sync does not panic"),
            // The system has no further thread.
            Err(_) => file.sync_data(),
        })
    })
    .map_err(fault)
}

impl ChunkDirectory {
    pub(crate) fn new(path: PathBuf, file: File, inventory: Inventory) -> Self {
        Self {
            journal: JournalFile::new(&path),
            syncs_names_with_files: syncs_names_with_files(&file),
            inventory: Mutex::new(inventory),
            damage: DamageLog::default(),
            path,
            file,
        }
    }

    /// Makes the files of these new chunks durable, with their names. Some may have been deleted.
    pub(crate) fn sync_chunks(&self, handles: &[Handle]) -> Result<(), Fault> {
        // `syncfs` would be one call, but would make the log wait for the writes of all other programs.
        let parallel =
            if self.journal.syncs_fast() { PARALLEL_FAST_SYNCS } else { PARALLEL_SLOW_SYNCS };
        for handles in handles.chunks(parallel) {
            let files =
                handles.iter().map(|handle| self.open(*handle, Mode::Write).map(|file| file.0));
            let files = files.filter(|file| !matches!(file, Err(Fault::Stale)));
            sync_together(&files.collect::<Result<Vec<_>, _>>()?)?;
        }
        self.sync_new_names()
    }

    pub(crate) fn path_of(&self, handle: Handle) -> PathBuf {
        path_in(&self.path, handle)
    }

    /// Drops the cached pages of a chunk, so that the next read comes from the disk.
    pub(crate) fn evict(&self, handle: Handle) {
        // This is only advice. Without it, the next read checks the cache.
        if let Ok(ChunkFile(file)) = self.open(handle, Mode::Read) {
            page_cache::evict(&file, None).ok();
        }
    }
}

fn path_in(dir: &Path, handle: Handle) -> PathBuf {
    dir.join(format!("{handle}.chunk"))
}

/// The file of a chunk in `dir`, and the ranges of it that hold the chunk's state. For fault injection.
pub fn live_bytes(dir: &Path, chunk: &Chunk) -> (PathBuf, Vec<Range<usize>>) {
    let path = path_in(dir, chunk.handle);
    let replica = File::open(&path).ok().and_then(|file| Replica::open(ChunkFile(file)).ok());
    (path, replica.map(|replica| replica.places(chunk.stamp)).unwrap_or_default())
}

impl Directory for ChunkDirectory {
    type File = ChunkFile;

    fn inventory(&self) -> impl DerefMut<Target = Inventory> {
        lock(&self.inventory)
    }

    fn open(&self, handle: Handle, mode: Mode) -> Result<ChunkFile, Fault> {
        let mut options = File::options();
        options.read(true).write(mode != Mode::Read).create(mode == Mode::Create).mode(0o600);
        let file = options.open(self.path_of(handle));
        file.map(ChunkFile).map_err(|error| match FaultKind::of(&error) {
            FaultKind::Absent => Fault::Stale,
            FaultKind::Damaged => Fault::Damaged,
            FaultKind::Inaccessible => {
                self.damage.add_inaccessible(self.path_of(handle), &error);
                fault(error)
            }
        })
    }

    fn replace(
        &self,
        handle: Handle,
        fill: impl FnOnce(ChunkFile) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let path = self.path_of(handle);
        let fetched = path.with_extension("fetched");
        let file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&fetched);
        match fill(ChunkFile(file.map_err(fault)?)) {
            Ok(()) => fs::rename(&fetched, path).map_err(fault),
            Err(failure) => fs::remove_file(&fetched).map_err(fault).and(Err(failure)),
        }
    }

    fn remove(&self, handle: Handle) {
        if let Err(error) = fs::remove_file(self.path_of(handle)) {
            tracing::warn!(chunk = %handle, %error, "garbage cannot be deleted");
        }
    }

    fn sync(&self) -> Result<(), Fault> {
        self.file.sync_all().map_err(fault)
    }

    fn sync_new_names(&self) -> Result<(), Fault> {
        if self.syncs_names_with_files { Ok(()) } else { self.sync() }
    }

    fn journal(&self, handle: Handle, stamp: Stamp, contents: &Bytes) -> bool {
        self.journal.append(handle, stamp, contents)
    }

    fn settle(&self, handle: Handle) -> Result<(), Fault> {
        self.journal.settle(handle, self)
    }

    fn found_damage(&self, handle: Handle, fault: &Fault) {
        tracing::warn!(chunk = %handle, %fault, "a chunk cannot be served");

        // A replica without its header looks like one that has only missed a write.
        let replica = || Replica::open(self.open(handle, Mode::Read)?);
        if *fault == Fault::Damaged || replica().is_ok_and(|replica| replica.has_broken_header()) {
            self.damage.add(&self.path_of(handle));
        }
    }
}

/// Whether a run of `length` bytes is long and aligned enough to bypass the page cache.
fn suits_direct_io(offset: usize, parts: &[Bytes], length: usize) -> bool {
    let is_aligned = |part: &Bytes| (part.as_ptr().addr() | part.len()).is_multiple_of(PAGE_BYTES);
    length >= MIN_DIRECT_BYTES && offset.is_multiple_of(PAGE_BYTES) && parts.iter().all(is_aligned)
}

pub(crate) struct ChunkFile<F = File>(pub(crate) F);

impl<F: Borrow<File>> ChunkFile<F> {
    fn file(&self) -> &File {
        self.0.borrow()
    }

    /// Writes past the page cache. Returns `false` if the bytes must be written the usual way.
    fn write_direct(&self, offset: usize, parts: &[Bytes], length: usize) -> Result<bool, Errno> {
        // Not every file system supports direct I/O.
        let Some(direct) = page_cache::DIRECT else { return Ok(false) };
        let flags = fcntl_getfl(self.file())?;
        if fcntl_setfl(self.file(), flags | direct).is_err() {
            return Ok(false);
        }
        let slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let written = pwritev(self.file(), &slices, offset as u64);
        fcntl_setfl(self.file(), flags)?;

        match written {
            // After a short write, the usual way finds the error or completes the write.
            Ok(count) => Ok(count == length),
            // The device may need a larger alignment.
            Err(Errno::INVAL | Errno::INTR) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl<F: Borrow<File>> Medium for ChunkFile<F> {
    fn read(&self, offset: usize, zeros: &mut [u8]) -> Result<(), Fault> {
        let mut done = 0;
        while done < zeros.len() {
            match self.file().read_at(&mut zeros[done..], (offset + done) as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                // A sector that cannot be read has the same cure as one that reads wrong.
                Err(error) if FaultKind::of(&error) == FaultKind::Damaged => {
                    return Err(Fault::Damaged);
                }
                Err(error) => return Err(fault(error)),
            }
        }
        Ok(())
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Fault> {
        self.file().write_all_at(bytes, offset as u64).map_err(fault)
    }

    fn write_run(&mut self, mut offset: usize, parts: &[Bytes]) -> Result<(), Fault> {
        let length = parts.iter().map(Bytes::len).sum();
        if suits_direct_io(offset, parts, length)
            && self.write_direct(offset, parts, length).map_err(|error| fault(error.into()))?
        {
            return Ok(());
        }
        for part in parts {
            self.write(offset, part)?;
            offset += part.len();
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.file().sync_data().map_err(fault)
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::Random;
    use synod_fs_namespace::chunks::{BLOCK_BYTES, MAX_PIECE_BYTES, Mutation, Stamp, Version};

    use super::*;
    use crate::buffer::BufferPool;

    /// A full piece of random bytes, in aligned memory.
    fn piece(rng: &mut Random) -> Bytes {
        let pool = BufferPool::new(MAX_PIECE_BYTES as usize);
        let mut buffer = pool.take(MAX_PIECE_BYTES).unwrap();
        for word in buffer.bytes_mut().chunks_mut(8) {
            word.copy_from_slice(&rng.bits().to_le_bytes());
        }
        pool.share(buffer)
    }

    #[test]
    fn the_pieces_of_the_smallest_part_bypass_the_page_cache() {
        let pool = BufferPool::new(5 << 20);
        let parts = [2 << 20, 2 << 20, 1 << 20].map(|bytes| pool.share(pool.take(bytes).unwrap()));
        assert!(suits_direct_io(0, &parts, 5 << 20));
        assert!(!suits_direct_io(0, &parts[..2], 4 << 20));
    }

    #[test]
    fn direct_and_cached_writes_to_one_chunk_leave_both_of_its_states_intact() {
        let (file, mut rng) = (tempfile::tempfile().unwrap(), Random::new(1));
        let open = || Replica::open(ChunkFile(file.try_clone().unwrap())).unwrap();
        let edits = [
            // The reads after this write leave pages in the cache that the third write replaces.
            (0, piece(&mut rng)),
            (0, piece(&mut rng)),
            (0, piece(&mut rng)),
            // An append, an unaligned piece, and a piece whose blocks lie in both places.
            (MAX_PIECE_BYTES, Bytes::from_static(b"short")),
            (MAX_PIECE_BYTES + 5, piece(&mut rng)),
            (3 * BLOCK_BYTES, piece(&mut rng)),
        ];

        let (mut base, mut before) = (Chunk::default(), Vec::new());
        for (serial, (offset, bytes)) in (1..).zip(edits) {
            let (start, mut after) = (offset as usize, before.clone());
            after.resize(before.len().max(start + bytes.len()), 0);
            after[start..][..bytes.len()].copy_from_slice(&bytes);

            let (handle, stamp) = (base.handle, Stamp { version: Version(1), serial, nonce: 0 });
            let mutation = Mutation { handle, base, stamp, edits: Vec::new(), verify: false };
            open().prepare(&mutation, &[(offset, bytes)]).unwrap();
            for (stamp, expected) in [(mutation.base.stamp, &before), (stamp, &after)] {
                let read = open().read(stamp, 0..expected.len() as u32).unwrap();
                assert!(read == *expected, "a state differs after write {serial}");
            }
            (base, before) = (Chunk { stamp, ..mutation.base }, after);
        }
    }
}
