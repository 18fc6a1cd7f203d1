//! The minimal file system interface that the log needs.
//!
//! [`Directory`] is the real implementation. Tests substitute one that loses, tears and fails
//! writes.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;
use synod_io::page_cache;

use crate::direct::DirectFile;

/// A flat directory. Errors come from the operating system.
pub trait Disk: Send + Sync {
    fn path(&self) -> &Path;
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file that exists, to read and write.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Creates an empty file, replacing any file of that name.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file, replacing any file of the new name. Not durable before [`sync`](Self::sync).
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Not durable before [`sync`](Self::sync).
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the directory's entries durable.
    fn sync(&self) -> io::Result<()>;
    /// Bytes that may still be allocated.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// An open file. Errors come from the operating system.
pub trait DiskFile: Send {
    fn size_bytes(&self) -> io::Result<u64>;
    /// Fills `buffer` from `offset` on.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all `bytes` from `offset` on.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes `bytes` that will not be read soon at `offset`, bypassing the page cache if possible.
    /// Cheapest if the offset, the length and the buffer's address are multiples of the page size.
    fn fill_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(bytes, offset)
    }
    /// Extends the file to `size_bytes` and allocates all its blocks.
    fn allocate(&self, size_bytes: u64) -> io::Result<()>;
    /// Makes everything written durable.
    fn sync(&self) -> io::Result<()>;
    /// Drops the cached pages before `end`, so that the next read comes from the disk.
    fn evict(&self, end: u64) {
        let _ = end;
    }
    /// A handle of the same file that makes small writes durable at less cost, if there is one. All
    /// writes must be synced before this call, and all later ones must use the new handle.
    fn for_appending(&self) -> Option<Box<dyn DiskFile>> {
        None
    }
}

#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    handle: File,
}

impl Directory {
    /// Opens the directory, creating it if necessary.
    pub fn open(path: &Path) -> io::Result<Self> {
        let path = &std::path::absolute(path)?;
        let new: Vec<&Path> = path.ancestors().take_while(|level| !level.exists()).collect();
        fs::create_dir_all(path)?;

        // A new directory survives a crash only once its parent is synced.
        for parent in new.iter().filter_map(|level| level.parent()) {
            File::open(parent)?.sync_all()?;
        }
        Self::existing(path)
    }

    pub(crate) fn existing(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), handle: File::open(path)? })
    }
}

impl Disk for Directory {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            // A name that is not UTF-8 is no segment's, and is skipped.
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        Ok(Box::new(file))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let path = self.path.join(name);
        let file = options.open(&path)?;

        // Not every file system supports direct I/O.
        let direct = page_cache::DIRECT.and_then(|flag| {
            OpenOptions::new().write(true).custom_flags(flag.bits().cast_signed()).open(path).ok()
        });
        Ok(Box::new(NewFile { file, direct }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let status = fstatvfs(&self.handle)?;

        // `f_bavail` excludes the blocks that are reserved for root.
        Ok(status.f_bavail.saturating_mul(status.f_frsize))
    }
}

/// A file that is about to be filled.
struct NewFile {
    file: File,
    /// The same file, opened for direct I/O. Writing 64 MiB takes 10 ms of CPU time this way, and
    /// 150 ms through the page cache.
    direct: Option<File>,
}

impl DiskFile for NewFile {
    fn size_bytes(&self) -> io::Result<u64> {
        self.file.size_bytes()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        DiskFile::read_at(&self.file, buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        DiskFile::write_at(&self.file, bytes, offset)
    }

    fn fill_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let direct = self.direct.as_ref().map(|file| file.write_all_at(bytes, offset));
        match direct {
            Some(Err(error)) if error.kind() != io::ErrorKind::InvalidInput => Err(error),
            Some(Ok(())) => Ok(()),
            // The write is not aligned for this device, or direct I/O is unsupported.
            Some(Err(_)) | None => DiskFile::write_at(&self.file, bytes, offset),
        }
    }

    fn allocate(&self, size_bytes: u64) -> io::Result<()> {
        self.file.allocate(size_bytes)
    }

    fn sync(&self) -> io::Result<()> {
        DiskFile::sync(&self.file)
    }

    fn for_appending(&self) -> Option<Box<dyn DiskFile>> {
        self.file.for_appending()
    }
}

impl DiskFile for File {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn allocate(&self, size_bytes: u64) -> io::Result<()> {
        match fallocate(self, FallocateFlags::empty(), 0, size_bytes) {
            // The log fills a new segment with zeros, which then allocates the blocks.
            // The two codes differ on macOS.
            Err(code) if [Errno::OPNOTSUPP, Errno::NOTSUP].contains(&code) => {
                self.set_len(size_bytes)
            }
            result => Ok(result?),
        }
    }

    fn sync(&self) -> io::Result<()> {
        // Recovery needs the content and the length, but not the modification time.
        self.sync_data()
    }

    fn evict(&self, end: u64) {
        // This is only advice. Without it, the next read checks the cache.
        page_cache::evict(self, Some(end)).ok();
    }

    fn for_appending(&self) -> Option<Box<dyn DiskFile>> {
        Some(Box::new(DirectFile::reopen(self)?))
    }
}
