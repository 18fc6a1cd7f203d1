//! Reads and writes that reach the disk, and not only the kernel's cache.

use std::fs::File;
use std::io;

use rustix::fs::OFlags;

/// The flag of a file whose reads and writes bypass the cache, if the system has one.
#[cfg(target_os = "linux")]
pub const DIRECT: Option<OFlags> = Some(OFlags::DIRECT);
/// The flag of a file whose reads and writes bypass the cache, if the system has one.
#[cfg(not(target_os = "linux"))]
pub const DIRECT: Option<OFlags> = None;

/// Drops the cached pages of `file` below `end`, or all of them, so that the next read comes from
/// the disk. The file must be open for reading. No write is lost.
/// Fails if the file system refuses. The next read may then come from the cache.
pub fn evict(file: &File, end: Option<u64>) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        let length = end.and_then(std::num::NonZero::new);
        Ok(rustix::fs::fadvise(file, 0, length, rustix::fs::Advice::DontNeed)?)
    }
    #[cfg(not(target_os = "linux"))]
    invalidate(file, end)
}

/// macOS has no `fadvise`, but drops the cached pages behind a shared mapping that is invalidated.
#[cfg(any(test, not(target_os = "linux")))]
#[allow(unsafe_code, reason = "there is no safe interface to mmap")]
fn invalidate(file: &File, end: Option<u64>) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    let length = file.metadata()?.len().min(end.unwrap_or(u64::MAX));
    let length = usize::try_from(length).map_err(io::Error::other)?;
    if length == 0 {
        // A mapping cannot be empty.
        return Ok(());
    }

    // SAFETY: The kernel picks an unused address. The mapping is never read, and ends in this block.
    unsafe {
        let anywhere = std::ptr::null_mut();
        let start =
            libc::mmap(anywhere, length, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0);
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        // `MS_SYNC` writes changed pages back before they are dropped.
        let result = match libc::msync(start, length, libc::MS_SYNC | libc::MS_INVALIDATE) {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        };
        libc::munmap(start, length);
        result
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn eviction_accepts_any_range_and_keeps_unsynced_writes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        for drop_pages in [evict, invalidate] {
            for (length, end) in [(0, None), (9_000, None), (9_000, Some(1)), (9, Some(1 << 40))] {
                fs::write(&path, vec![7; length]).unwrap();
                drop_pages(&File::open(&path).unwrap(), end).unwrap();
                assert_eq!(fs::read(&path).unwrap(), vec![7; length]);
            }
        }
        assert!(invalidate(&File::options().write(true).open(&path).unwrap(), None).is_err());
    }
}
