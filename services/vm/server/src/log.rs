//! The stored log of a replica: a header with the image and perhaps a snapshot, then records.
//!
//! New backups are brought up from the log, and a replay or a restart needs nothing else. Entries are written before
//! the outputs that depend on them are sent, so the log survives its process. It survives a power loss up to its last
//! sync: when the guest syncs, when the replica's role changes, at a cut and at the end.
//!
//! The log is no `synod_io::journal`: it can be larger than memory, one value can span many frames,
//! and entries are read by number while it is written.
//!
//! A log that is too large or cannot be written *stops*: a record marks its end, and it takes no more entries.
//! The primary's guest waits before that happens for lack of room, unless the user has set a limit.

mod reader;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use rustix::fs::fstatvfs;
use serde::{Deserialize, Serialize};
use synod_io::file::sync_dir;
use synod_vm_core::{Entry, LogStop};

use crate::error::cannot;
use crate::wire::{Decoder, VALUE_BYTES, put};
use crate::{Error, Image, Result};

pub(crate) use reader::Reader;

/// Distance between marks, and so the size of one read. Free space is checked at each mark.
const STRETCH_BYTES: u64 = 256 << 10;
/// Disk space that logs leave free for the arbiter's claims and the guest's folders; at most a tenth of the disk.
const RESERVE_BYTES: u64 = 32 << 20;

/// The size of the entries from which a log without a limit leaves a tenth of its disk free, so that
/// it does not starve the host's other programs.
const LARGE_BYTES: u64 = 1 << 30;

/// The first value of a log.
#[derive(Serialize, Deserialize)]
pub(crate) struct Header<I = Image> {
    /// The random id of the virtual machine. A restart keeps it.
    pub(crate) machine: u64,
    /// The number of the first entry.
    pub(crate) first: u64,
    pub(crate) image: I,
    pub(crate) snapshot: Option<Bytes>,
}

/// A value after the header.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Record<E = Vec<Entry>> {
    Entries(E),
    Role(Role),
    /// The last record of a log whose guest ran on.
    Stop(LogStop),
}

/// A replica's role from this point of its log on. A restart chooses among logs by it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Role {
    pub(crate) replica: u64,
    pub(crate) epoch: u64,
    pub(crate) is_primary: bool,
}

pub(crate) struct Log {
    path: PathBuf,
    file: File,
    header_bytes: u64,
    size_bytes: u64,
    /// Maximum size of the records.
    limit_bytes: Option<u64>,
    reserve_bytes: u64,
    disk_bytes: u64,
    grows_without_limit: bool,
    /// The number of the next entry.
    end: u64,
    /// An index of the file: entry numbers, and the offsets of their batches.
    marks: Vec<(u64, u64)>,
    stop: Option<LogStop>,
    /// Whether the file's directory was synced since the file got its name.
    is_name_synced: bool,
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

/// Removes a stored log, unless a replica has it open.
pub(crate) fn remove_if_unused(path: &Path) {
    if File::open(path).is_ok_and(|file| file.try_lock().is_ok()) {
        remove_log(path);
    }
}

impl Log {
    pub(crate) fn create(path: &Path, header: &Header<&Image>) -> Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(path).map_err(cannot("create", path))?;
        // The lock is for `remove_if_unused`, which removes nothing where locks do not work.
        file.try_lock_shared().ok();
        let disk_bytes = fstatvfs(&file).map_or(0, |disk| disk.f_blocks * disk.f_frsize);
        let mut log = Self {
            path: path.to_owned(),
            file,
            header_bytes: 0,
            size_bytes: 0,
            reserve_bytes: RESERVE_BYTES.min(disk_bytes / 10),
            disk_bytes,
            grows_without_limit: header.image.log_limit_bytes.is_none()
                && !header.image.takes_snapshots,
            limit_bytes: header.image.log_limit_bytes,
            end: header.first,
            marks: Vec::new(),
            stop: None,
            is_name_synced: false,
        };
        log.write(&encoded(header)).map_err(cannot("write", path))?;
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

    pub(crate) fn stop_reason(&self) -> Option<LogStop> {
        self.stop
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

    /// The disk space that the log leaves free.
    fn current_reserve(&self) -> u64 {
        // A log with a snapshot is cut instead, and an explicit limit is the user's choice.
        let is_large = self.grows_without_limit && self.entry_bytes() > LARGE_BYTES;
        if is_large { self.disk_bytes / 10 } else { self.reserve_bytes }
    }

    /// Whether the next append gets a mark, and checks the free space.
    pub(crate) fn needs_mark(&self) -> bool {
        self.marks.last().is_none_or(|(_, mark)| self.size_bytes - mark >= STRETCH_BYTES)
    }

    /// Whether a live guest must wait for free space, so that the log stays complete.
    pub(crate) fn lacks_room(&self) -> bool {
        // With a limit, the user has chosen a guest that outlives its log.
        self.limit_bytes.is_none()
            && self.stop.is_none()
            && self.free_bytes().is_some_and(|free| free < self.current_reserve())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.size_bytes += bytes.len() as u64;
        Ok(())
    }

    /// An error stops the log. The earlier entries stay readable.
    pub(crate) fn append(&mut self, entries: &[Entry]) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let (at, bytes) = (self.size_bytes, encoded(&Record::Entries(entries)));
        let entry_bytes = self.entry_bytes() + bytes.len() as u64;
        if let Some(limit_bytes) = self.limit_bytes.filter(|limit| entry_bytes > *limit) {
            return Err(self.stop(LogStop::Limit(limit_bytes >> 20), None));
        }

        // Half of the reserve lets a backup on the same disk store all that a waiting primary has.
        let needs_mark = self.needs_mark();
        if needs_mark && self.free_bytes().is_some_and(|free| free < self.current_reserve() / 2) {
            return Err(self.stop(LogStop::DiskFull, None));
        }
        self.append_bytes(&bytes)?;
        self.marks.extend(needs_mark.then_some((self.end, at)));
        self.end += entries.len() as u64;
        Ok(())
    }

    /// An error stops the log.
    pub(crate) fn append_role(&mut self, role: Role) -> Result<()> {
        self.append_bytes(&encoded(&Record::<()>::Role(role)))
    }

    fn append_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        assert!(self.stop.is_none(), "a log has no gaps");
        self.write(bytes).map_err(|error| self.stop(LogStop::WriteFailed, Some(error)))
    }

    /// Replaces a partly written record by the end marker, if the disk has room for that. Returns
    /// the error to report.
    pub(crate) fn stop(&mut self, reason: LogStop, cause: Option<io::Error>) -> Error {
        self.stop = Some(reason);
        let marker = encoded(&Record::<()>::Stop(reason));
        let truncated = self.file.set_len(self.size_bytes);
        truncated.and_then(|()| self.file.write_all_at(&marker, self.size_bytes)).ok();
        cause.map_or_else(|| Error::File(reason.to_string()), cannot("write", &self.path))
    }

    /// Returns a function that makes the log durable as far as it is written, for another thread.
    pub(crate) fn sync_later(&mut self) -> impl FnOnce() -> io::Result<()> + use<> {
        let (file, path) = (self.file.try_clone(), self.path.clone());
        let is_name_synced = std::mem::replace(&mut self.is_name_synced, true);
        move || {
            let file = file?;
            // A device or a pipe cannot be synced.
            if !file.metadata()?.is_file() {
                return Ok(());
            }
            file.sync_data()?;
            if is_name_synced {
                return Ok(());
            }
            fs::canonicalize(path)?.parent().map_or(Ok(()), sync_dir)
        }
    }

    pub(crate) fn sync(&mut self) -> Result<()> {
        self.sync_later()().map_err(cannot("write", &self.path))
    }

    /// Syncs the log, and moves it to `path`. The next sync makes the new name durable.
    pub(crate) fn rename(&mut self, path: &Path) -> Result<()> {
        let renamed = self.file.sync_data().and_then(|()| fs::rename(&self.path, path));
        renamed.map_err(cannot("replace", path))?;
        path.clone_into(&mut self.path);
        self.is_name_synced = false;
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
        let mut next_record = || decoder.take::<Record>(&mut buffer, VALUE_BYTES);
        while let Some(record) = next_record().map_err(io::Error::other).map_err(&failed)? {
            if let Record::Entries(batch) = record {
                entries.extend(batch);
            }
        }
        Ok(entries.split_off((first - number) as usize))
    }

    /// Sets the disk space that the log leaves free, and returns the previous value.
    pub(crate) fn replace_reserve(&mut self, reserve_bytes: u64) -> u64 {
        std::mem::replace(&mut self.reserve_bytes, reserve_bytes)
    }
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    put(value, &mut bytes);
    bytes
}

#[cfg(test)]
pub(crate) mod tests {
    use std::ops::Range;

    use synod_vm_core::{Setup, Time};

    use super::*;

    /// Creates the log of machine 7.
    pub(crate) fn create(path: &Path, first: u64, log_limit_bytes: Option<u64>) -> Log {
        let image = Image {
            module: "m".into(),
            setup: Setup::default(),
            memory_bytes: 1,
            takes_snapshots: false,
            log_limit_bytes,
        };
        Log::create(path, &Header { machine: 7, first, image: &image, snapshot: None }).unwrap()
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
        let (mut reader, _) = Reader::open(path).unwrap();
        let batches: Vec<_> = std::iter::from_fn(|| reader.batch().unwrap()).collect();
        (batches.concat(), reader.stop.is_some())
    }

    #[test]
    fn a_log_without_a_limit_goes_beyond_a_gibibyte_and_then_leaves_a_tenth_of_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = create(&dir.path().join("log"), 0, None);
        log.size_bytes += LARGE_BYTES;
        log.disk_bytes = 0;
        log.append(&entries(0..1, 600_000)).unwrap();
        assert!(!log.lacks_room());
        log.disk_bytes = u64::MAX;
        assert!(log.lacks_room());
        log.append(&entries(1..2, 100)).unwrap_err();
        assert_eq!(log.stop_reason(), Some(LogStop::DiskFull));
    }

    #[test]
    fn a_log_stops_at_its_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = create(&path, 0, Some(1 << 20));
        log.append(&entries(0..1, 600_000)).unwrap();
        let error = log.append(&entries(1..2, 600_000)).unwrap_err();
        assert!(error.to_string().contains("limit of 1 MiB"), "{error}");
        assert!(read_all(&path) == (entries(0..1, 600_000), true));
    }

    #[test]
    fn garbage_at_the_end_is_a_torn_write_and_garbage_before_a_record_is_damage() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = create(&path, 0, None);
        log.append(&entries(0..1, 100)).unwrap();
        let second_at = log.size_bytes;
        (1..3).for_each(|number| log.append(&entries(number..number + 1, 100)).unwrap());
        let intact = fs::read(&path).unwrap();
        for filler in [0, 0xff] {
            fs::write(&path, [&intact[..], &[filler; 5_000]].concat()).unwrap();
            assert!(read_all(&path) == (entries(0..3, 100), false));
        }
        // In the length of a frame, and in its payload.
        for offset in [1, 50] {
            let mut damaged = intact.clone();
            damaged[second_at as usize + offset] ^= 0x10;
            fs::write(&path, damaged).unwrap();
            let (mut reader, _) = Reader::open(&path).unwrap();
            reader.batch().unwrap();
            let error = reader.batch().unwrap_err().to_string();
            assert!(error.contains(&format!("is damaged at byte {second_at}")), "{error}");
        }
    }

    #[test]
    fn entries_come_back_from_anywhere_and_a_torn_end_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = create(&path, 100, None);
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
