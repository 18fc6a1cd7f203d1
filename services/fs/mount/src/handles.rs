//! The handles of open files.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use fuser::{Errno, FileHandle};
use synod_fs_client::InodeId;
use synod_fs_client::inode::MAX_OPEN_FILES;
use synod_io::sync::lock;

use crate::errno::Result;

/// An open file: a rising number, and in the lowest bit whether it may be written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Handle(pub(crate) FileHandle);

impl Handle {
    pub(crate) fn number(self) -> u64 {
        self.0.0 >> 1
    }

    pub(crate) fn is_writable(self) -> bool {
        self.0.0 & 1 == 1
    }
}

/// Issues handles, and counts those of each file.
///
/// - Numbers only rise, so a number divides the handles into those before and after an event.
/// - A file is listed exactly while it has a handle. The master keeps listed files after their deletion.
#[derive(Default)]
pub(crate) struct Handles {
    last_number: AtomicU64,
    counts: Mutex<HashMap<InodeId, u32>>,
}

impl Handles {
    pub(crate) fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Relaxed) + 1
    }

    /// A handle that keeps no file open.
    pub(crate) fn issue(&self, is_writable: bool) -> Handle {
        Handle(FileHandle(self.next_number() << 1 | u64::from(is_writable)))
    }

    /// Fails if the session cannot list a further file.
    pub(crate) fn check_room(&self) -> Result<()> {
        // The margin is for files that are being opened.
        if lock(&self.counts).len() < MAX_OPEN_FILES - 1_000 { Ok(()) } else { Err(Errno::ENFILE) }
    }

    pub(crate) fn open(&self, file: InodeId, is_writable: bool) -> Handle {
        *lock(&self.counts).entry(file).or_default() += 1;
        self.issue(is_writable)
    }

    /// Returns whether that was the file's last handle.
    pub(crate) fn close(&self, file: InodeId) -> bool {
        let mut counts = lock(&self.counts);
        let Entry::Occupied(mut entry) = counts.entry(file) else { return true };
        *entry.get_mut() -= 1;
        *entry.get() == 0 && entry.remove() == 0
    }

    pub(crate) fn is_open(&self, file: InodeId) -> bool {
        lock(&self.counts).contains_key(&file)
    }

    pub(crate) fn open_files(&self) -> BTreeSet<InodeId> {
        lock(&self.counts).keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_listed_until_its_last_handle_is_closed() {
        let (handles, file) = (Handles::default(), InodeId(7));
        let [writer, reader] = [true, false].map(|is_writable| handles.open(file, is_writable));
        assert!(writer.is_writable() && !reader.is_writable() && writer.number() < reader.number());
        assert!(!handles.close(file) && handles.is_open(file));
        assert!(handles.close(file) && handles.open_files().is_empty());
    }
}
