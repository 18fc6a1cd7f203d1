//! The stored log of a replica: the image, the snapshot that its guest began with if there was one, then entries.
//!
//! New backups are brought up from the log, and a replay needs nothing else. Entries are written before the outputs
//! that depend on them are sent, so the log survives its process. The file is synced only at a cut and at the end.
//!
//! The log is no `synod_io::journal`: it can be larger than memory, one value can span many frames,
//! and entries are read by number while it is written.
//!
//! A log that cannot be written *stops*: an empty batch marks its end, and it takes no more entries.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use rustix::fs::fstatvfs;
use serde::de::DeserializeOwned;
use synod_net::Framed;
use synod_vm::Entry;

use crate::error::cannot;
use crate::wire::{Decoder, VALUE_BYTES, put};
use crate::{Error, Image, Result};

/// Distance between marks, and so the size of one read. Free space is checked at each mark.
const STRETCH_BYTES: u64 = 256 << 10;
/// Disk space that logs leave free for the arbiter's claims and the guest's folders; at most a tenth of the disk.
const RESERVE_BYTES: u64 = 32 << 20;

pub(crate) struct Log {
    path: PathBuf,
    file: File,
    /// The size of the image and the snapshot.
    header_bytes: u64,
    size_bytes: u64,
    reserve_bytes: u64,
    /// The number of the next entry.
    end: u64,
    /// An index of the file: entry numbers, and the offsets of their batches.
    marks: Vec<(u64, u64)>,
    is_stopped: bool,
}

/// The file that is written during a cut, and then replaces the log at `path`.
pub(crate) fn draft_path(path: &Path) -> PathBuf {
    path.with_added_extension("cut")
}

/// Removes a stored log, and the draft that a replica leaves if it is killed during a cut.
pub fn remove_log(path: &Path) {
    fs::remove_file(path).ok();
    fs::remove_file(draft_path(path)).ok();
}

impl Log {
    /// A log whose first entry will have this number.
    pub(crate) fn create(
        path: &Path,
        image: &Image,
        snapshot: Option<&Bytes>,
        first: u64,
    ) -> Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(path).map_err(cannot("create", path))?;
        let disk_bytes = fstatvfs(&file).map_or(0, |disk| disk.f_blocks * disk.f_frsize);
        let mut log = Self {
            path: path.to_owned(),
            file,
            header_bytes: 0,
            size_bytes: 0,
            reserve_bytes: RESERVE_BYTES.min(disk_bytes / 10),
            end: first,
            marks: Vec::new(),
            is_stopped: false,
        };
        log.write(&(image, snapshot)).map_err(cannot("write", path))?;
        log.header_bytes = log.size_bytes;
        Ok(log)
    }

    /// The number of the next entry.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(crate) fn header_bytes(&self) -> u64 {
        self.header_bytes
    }

    pub(crate) fn entry_bytes(&self) -> u64 {
        self.size_bytes - self.header_bytes
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// `None` if the file system reports no size.
    fn free_bytes(&self) -> Option<u64> {
        let disk = fstatvfs(&self.file).ok().filter(|disk| disk.f_blocks > 0)?;
        Some(disk.f_bavail * disk.f_frsize)
    }

    /// Whether the disk keeps its reserve if a file of this size replaces the log.
    pub(crate) fn can_be_replaced_by(&self, size_bytes: u64) -> bool {
        let free_bytes = self.free_bytes().map(|free| free + self.size_bytes);
        free_bytes.is_none_or(|free| free.saturating_sub(size_bytes) >= self.reserve_bytes)
    }

    fn check_reserve(&self) -> io::Result<()> {
        match self.free_bytes().filter(|free| *free < self.reserve_bytes) {
            Some(free) => {
                Err(io::Error::other(format!("its disk has only {} MiB free", free >> 20)))
            }
            None => Ok(()),
        }
    }

    fn write(&mut self, value: &impl serde::Serialize) -> io::Result<()> {
        let mut bytes = Vec::new();
        put(value, &mut bytes);
        self.file.write_all(&bytes)?;
        self.size_bytes += bytes.len() as u64;
        Ok(())
    }

    /// An error stops the log. The earlier entries stay readable.
    pub(crate) fn append(&mut self, entries: &[Entry]) -> Result<()> {
        assert!(!self.is_stopped, "a log has no gaps");
        if entries.is_empty() {
            return Ok(());
        }
        let at = self.size_bytes;
        let needs_mark = self.marks.last().is_none_or(|(_, mark)| at - mark >= STRETCH_BYTES);
        let has_space = if needs_mark { self.check_reserve() } else { Ok(()) };
        if let Err(error) = has_space.and_then(|()| self.write(&entries)) {
            self.stop();
            return Err(cannot("write", &self.path)(error));
        }
        self.marks.extend(needs_mark.then_some((self.end, at)));
        self.end += entries.len() as u64;
        Ok(())
    }

    /// Replaces a partly written batch by the end marker, if the disk has room for that.
    fn stop(&mut self) {
        self.is_stopped = true;
        let mut marker = Vec::new();
        put(&Vec::<Entry>::new(), &mut marker);
        let truncated = self.file.set_len(self.size_bytes);
        truncated.and_then(|()| self.file.write_all_at(&marker, self.size_bytes)).ok();
    }

    pub(crate) fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(cannot("write", &self.path))
    }

    pub(crate) fn rename(&mut self, path: &Path) -> io::Result<()> {
        fs::rename(&self.path, path)?;
        path.clone_into(&mut self.path);
        Ok(())
    }

    /// The entries from this one to the next mark.
    pub(crate) fn read(&self, first: u64) -> Result<Vec<Entry>> {
        let next = self.marks.partition_point(|(number, _)| *number <= first);
        let Some(&(number, at)) = self.marks[..next].last().filter(|_| first < self.end) else {
            return Err(Error::File(format!("{} lacks entry {first}", self.path.display())));
        };
        let end = self.marks.get(next).map_or(self.size_bytes, |(_, at)| *at);
        let (mut decoder, mut entries) = (Decoder::default(), Vec::new());
        let mut buffer = BytesMut::zeroed((end - at) as usize);
        let failed = cannot("read", &self.path);
        self.file.read_exact_at(&mut buffer, at).map_err(&failed)?;
        let mut next_batch = || decoder.take::<Vec<Entry>>(&mut buffer, VALUE_BYTES);
        while let Some(batch) = next_batch().map_err(io::Error::other).map_err(&failed)? {
            entries.extend(batch);
        }
        Ok(entries.split_off((first - number) as usize))
    }

    /// Sets the disk space that the log leaves free, and returns the previous value.
    pub(crate) fn replace_reserve(&mut self, reserve_bytes: u64) -> u64 {
        std::mem::replace(&mut self.reserve_bytes, reserve_bytes)
    }
}

/// A sequential reader of a stored log. A truncated last batch is ignored.
pub(crate) struct Reader {
    path: PathBuf,
    file: Framed<File>,
    decoder: Decoder,
}

impl Reader {
    pub(crate) fn open(path: &Path) -> Result<(Self, Image, Option<Bytes>)> {
        let file = Framed::new(File::open(path).map_err(cannot("read", path))?);
        let mut reader = Self { path: path.to_owned(), file, decoder: Decoder::default() };
        let why = match reader.value() {
            Ok(Some((image, snapshot))) => return Ok((reader, image, snapshot)),
            Ok(None) => "the file is too short".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Error::File(format!("{} is not a log of a virtual machine: {why}", path.display())))
    }

    /// The next batch. An empty one marks the end of a log that has stopped.
    pub(crate) fn batch(&mut self) -> Result<Option<Vec<Entry>>> {
        self.value().map_err(cannot("read", &self.path))
    }

    fn value<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        match self.file.receive_blocking(|buffer| self.decoder.take(buffer, VALUE_BYTES)) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
            result => result.map(Some),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::ops::Range;

    use synod_vm::{Setup, Time};

    use super::*;

    pub(crate) fn image() -> Image {
        Image {
            module: "m".into(),
            setup: Setup::default(),
            memory_bytes: 1,
            takes_snapshots: false,
        }
    }

    pub(crate) fn entries(numbers: Range<u64>, size_bytes: usize) -> Vec<Entry> {
        let entry = |number| Entry {
            checks: vec![0; size_bytes].into(),
            time: Time { wall_ns: number, monotonic_ns: 0 },
            inputs: Vec::new(),
            random: Bytes::new(),
        };
        numbers.map(entry).collect()
    }

    /// The entries in a file, and whether the end marker follows them.
    pub(crate) fn read_all(path: &Path) -> (Vec<Entry>, bool) {
        let (mut reader, ..) = Reader::open(path).unwrap();
        let batches: Vec<_> = std::iter::from_fn(|| reader.batch().unwrap()).collect();
        (batches.concat(), batches.last().is_some_and(Vec::is_empty))
    }

    #[test]
    fn entries_come_back_from_anywhere_and_a_torn_end_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = Log::create(&path, &image(), None, 100).unwrap();
        let entries = entries(100..400, 4_000);
        entries.chunks(3).for_each(|batch| log.append(batch).unwrap());
        assert!(read_all(&path).0 == entries, "nothing waits in a buffer");
        for first in [100, 101, 165, 166, 167, 399] {
            let read = log.read(first).unwrap();
            assert!(
                (1..100).contains(&read.len())
                    && entries[first as usize - 100..].starts_with(&read)
            );
        }
        assert!(log.read(99).is_err() && log.read(400).is_err());
        log.file.set_len(log.size_bytes - 1).unwrap();
        assert!(read_all(&path).0 == entries[..297]);
    }
}
