//! The logs `stdout` and `stderr` in a sandbox: writing, rotating, reading and trimming them.
//!
//! Offsets count all bytes that were ever written to a log. The container's first process renames
//! a full `stdout` to `stdout.1`, and stores the offset of the new file in `pids/ID.stdout`. A lock
//! on that file makes the rotation atomic for readers.
//!
//! When disk space is short, the agent also drops the oldest output by punching holes. Writers keep
//! their open files, and offsets stay valid.

mod times;

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rustix::fs::{Mode, OFlags, SeekFrom};
use rustix::io::Errno;
use synod_io::clock;
use synod_sandbox::system;
use synod_tasks_client::link::{Piece, Read, Stamp};
use synod_tasks_core::ContainerId;

use self::times::Times;
use crate::{record, sandbox};

pub(crate) const NAMES: [&str; 2] = ["stdout", "stderr"];
/// The names of all log files, including the rotated ones.
pub(crate) const FILES: [&str; 4] = ["stdout", "stderr", "stdout.1", "stderr.1"];
const PIECE_BYTES: u64 = 256 << 10;
/// Holes end at a multiple of this, so that they consist of whole blocks.
const HOLE_BYTES: u64 = 128 << 10;
/// The least size from which the file of times causes a rotation. It takes one block anyway.
const MIN_TIMES_BYTES: u64 = 4_096;

pub(crate) struct Log {
    current: PathBuf,
    offset_file: PathBuf,
    times: Times,
    /// The time of the last stamp that this process has added.
    stamped_ms: AtomicU64,
}

impl Log {
    pub(crate) fn new(home: &Path, id: ContainerId, name: &str) -> Self {
        let record = record::path(home, id);
        Self {
            current: sandbox::path(home, id).join(name),
            offset_file: record.with_extension(name),
            times: Times::new(&record, name),
            stamped_ms: AtomicU64::new(0),
        }
    }

    /// Replaces the current file with an empty one that belongs to the sandbox's owner.
    pub(crate) fn create(&self) -> io::Result<File> {
        fs::remove_file(&self.current).ok();
        let file = File::options().create_new(true).append(true).mode(0o600).open(&self.current)?;
        let sandbox = sandbox_of(&self.current)?;
        if sandbox.uid() != file.metadata()?.uid() {
            fchown(&file, Some(sandbox.uid()), Some(sandbox.gid()))?;
        }
        Ok(file)
    }

    /// Appends a line from the agent.
    pub(crate) fn note(&self, message: &str) -> io::Result<()> {
        let mut file = open(&self.current, OFlags::WRONLY | OFlags::APPEND)?;
        self.stamp(&file, clock::now_ms()).ok();
        file.write_all(format!("synod: {message}\n").as_bytes())
    }

    /// Appends to `file`, the current file. Rotates first if `file` would exceed half of
    /// `max_bytes`, or its times a quarter.
    pub(crate) fn append(&self, file: &mut File, bytes: &[u8], max_bytes: u64) -> io::Result<()> {
        let length = file.metadata()?.len();
        if length + bytes.len() as u64 > max_bytes / 2
            || self.times.size_bytes() > MIN_TIMES_BYTES.max(max_bytes / 4)
        {
            self.rotate(file, length)?;
        }

        // The stamp comes first, so that a reader finds one for every byte. Output is worth more than
        // its time, so it is written also if the stamp fails.
        self.stamp(file, clock::now_ms()).ok();
        file.write_all(bytes)
    }

    /// Records the time of the next output, unless the last stamp has that time.
    fn stamp(&self, file: &File, at_ms: u64) -> io::Result<()> {
        if self.stamped_ms.swap(at_ms, Relaxed) == at_ms {
            return Ok(());
        }
        let start = File::open(&self.offset_file).map_or(0, |file| stored_offset(&file));
        self.times.add(Stamp { offset: start + file.metadata()?.len(), at_ms })
    }

    fn rotate(&self, file: &mut File, length: u64) -> io::Result<()> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let lock = options.open(&self.offset_file)?;
        lock.lock()?;
        lock.write_all_at(&(stored_offset(&lock) + length).to_le_bytes(), 0)?;
        self.times.rotate();
        self.stamped_ms.store(0, Relaxed);
        // The task may have removed the log, or put a directory in the place of either file.
        fs::rename(&self.current, rotated(&self.current)).ok();
        match self.create() {
            Ok(new) => *file = new,
            Err(_) => file.set_len(0)?,
        }
        Ok(())
    }

    /// Opens the files of the log, oldest first, each with the offset of its first byte.
    fn open_files(&self) -> io::Result<Vec<(u64, File)>> {
        let Ok(lock) = File::open(&self.offset_file) else {
            let current = open(&self.current, OFlags::RDONLY);
            // The first rotation may have begun meanwhile.
            return if File::open(&self.offset_file).is_ok() {
                self.open_files()
            } else {
                Ok(vec![(0, current?)])
            };
        };
        lock.lock_shared()?;
        let start = stored_offset(&lock);
        let previous = open(&rotated(&self.current), OFlags::RDONLY).ok();
        let previous =
            previous.and_then(|file| Some((start.checked_sub(file.metadata().ok()?.len())?, file)));
        let current = match open(&self.current, OFlags::RDONLY) {
            // The writer was killed in the middle of a rotation.
            Err(error) if error.kind() == io::ErrorKind::NotFound && previous.is_some() => None,
            current => Some((start, current?)),
        };
        Ok(previous.into_iter().chain(current).collect())
    }
}

fn rotated(log: &Path) -> PathBuf {
    log.with_extension("1")
}

fn sandbox_of(log: &Path) -> io::Result<fs::Metadata> {
    fs::metadata(log.parent().expect("a log is in a sandbox"))
}

/// The number in an offset file, which is empty before the first rotation.
fn stored_offset(file: &File) -> u64 {
    let mut bytes = [0; 8];
    file.read_exact_at(&mut bytes, 0).map_or(0, |()| u64::from_le_bytes(bytes))
}

/// The task may have put anything in the log's place, including a link to another user's file.
fn open(log: &Path, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(log, flags, Mode::empty())?);
    let (metadata, owner) = (file.metadata()?, sandbox_of(log)?.uid());
    if !metadata.is_file() || metadata.nlink() > 1 && metadata.uid() != owner {
        return Err(io::Error::other("the task has replaced it"));
    }
    Ok(file)
}

/// Reads one piece. A piece that would begin in the dropped part begins after it.
pub(crate) fn read(home: &Path, Read { container, is_stderr, offset }: Read) -> io::Result<Piece> {
    let files = Log::new(home, container, NAMES[usize::from(is_stderr)]).open_files()?;
    let (start, current) = files.last().expect("a log has a file");
    let end = start + current.metadata()?.len();
    let from = u64::try_from(offset).unwrap_or_else(|_| end.saturating_add_signed(offset));
    let mut piece = Piece { next: end, bytes: Vec::new() };
    for (start, file) in &files {
        let Piece { next, bytes } = read_file(file, from.saturating_sub(*start))?;
        let is_adjacent = piece.next + bytes.len() as u64 == start + next;
        let fits = (piece.bytes.len() + bytes.len()) as u64 <= PIECE_BYTES;
        if piece.bytes.is_empty() || is_adjacent && fits {
            piece.bytes.extend(bytes);
            piece.next = start + next;
        }
    }
    Ok(piece)
}

/// Answers [`Down::Times`](synod_tasks_client::link::Down::Times).
pub(crate) fn read_times(home: &Path, read: Read, since_ms: u64) -> io::Result<Piece> {
    let log = Log::new(home, read.container, NAMES[usize::from(read.is_stderr)]);
    // The end is taken first, so that all output before it has its stamp.
    let end = self::read(home, Read { offset: i64::MAX, ..read })?.next;
    let stamps = {
        // No rotation may come between the opening of the two files.
        let lock = File::open(&log.offset_file);
        if let Ok(lock) = &lock {
            lock.lock_shared()?;
        }
        log.times.open()
    };
    if end > 0 && stamps.get(0).is_none() {
        return Err(io::Error::other(
            "it has no times, because an earlier release started its task",
        ));
    }

    let earliest = stamps.get(stamps.partition_point(|stamp| stamp.at_ms < since_ms));
    let from = earliest.map_or(end, |stamp| stamp.offset).max(read.offset.try_into().unwrap_or(0));
    let first = stamps.partition_point(|stamp| stamp.offset <= from).saturating_sub(1);
    let covering = (first..).map_while(|index| stamps.get(index));
    let covering: Vec<_> = covering.take_while(|stamp| stamp.offset < from + PIECE_BYTES).collect();
    Ok(Piece { next: from, bytes: serde_json::to_vec(&covering)? })
}

/// Removes the offsets and the times of a container's logs.
pub(crate) fn remove_records(home: &Path, id: ContainerId) {
    for log in NAMES.map(|name| Log::new(home, id, name)) {
        fs::remove_file(&log.offset_file).ok();
        log.times.remove();
    }
}

fn read_file(file: &File, offset: u64) -> io::Result<Piece> {
    let length = file.metadata()?.len();
    let mut from = offset.min(length);
    loop {
        let mut bytes = vec![0; PIECE_BYTES.min(length - from) as usize];
        let count = file.read_at(&mut bytes, from)?;
        bytes.truncate(count);
        // Checked after the read, because a hole may be punched at any time.
        let data = match rustix::fs::seek(file, SeekFrom::Data(from)) {
            Ok(data) => data.min(length),
            Err(Errno::NXIO) => length,
            Err(_) => from,
        };
        if data <= from {
            return Ok(Piece { next: from + count as u64, bytes });
        }
        from = data;
    }
}

/// The disk space of both logs, in bytes.
pub(crate) fn size(sandbox: &Path) -> u64 {
    let sizes = FILES.iter().filter_map(|name| sandbox.join(name).symlink_metadata().ok());
    sizes.map(|metadata| 512 * metadata.blocks()).sum()
}

/// Drops all but about the last `kept_bytes` of each log.
pub(crate) fn trim(sandbox: &Path, kept_bytes: u64) {
    for current in NAMES.map(|name| sandbox.join(name)) {
        let mut kept_bytes = kept_bytes;
        for path in [current.clone(), rotated(&current)] {
            match trim_file(&path, kept_bytes) {
                Ok(length) => kept_bytes = kept_bytes.saturating_sub(length),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::debug!(%error, ?path, "a log cannot be trimmed"),
            }
        }
    }
}

/// Returns the length of the file before it was trimmed.
fn trim_file(path: &Path, kept_bytes: u64) -> io::Result<u64> {
    let file = open(path, OFlags::WRONLY)?;
    let metadata = file.metadata()?;
    let dropped = metadata.len().saturating_sub(kept_bytes) / HOLE_BYTES * HOLE_BYTES;
    if dropped > 0 && metadata.nlink() == 1 {
        system::punch(&file, dropped).or_else(|error| match error.kind() {
            io::ErrorKind::Unsupported => file.set_len(0),
            _ => Err(error),
        })?;
    }
    Ok(metadata.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ContainerId = ContainerId(1);

    fn new_log(home: &Path) -> (Log, File) {
        fs::create_dir_all(sandbox::path(home, ID)).unwrap();
        fs::create_dir_all(home.join("pids")).unwrap();
        let log = Log::new(home, ID, "stdout");
        let file = log.create().unwrap();
        (log, file)
    }

    fn piece(home: &Path, offset: i64) -> (String, u64) {
        let piece = read(home, Read { container: ID, is_stderr: false, offset }).unwrap();
        (String::from_utf8(piece.bytes).unwrap(), piece.next)
    }

    #[test]
    fn offsets_continue_across_rotations() {
        let home = tempfile::tempdir().unwrap();
        let (log, mut file) = new_log(home.path());
        for bytes in ["ab", "cd", "efg", "hi", "j"] {
            log.append(&mut file, bytes.as_bytes(), 8).unwrap();
        }
        for (offset, text, next) in [
            (0, "efghij", 10),
            (5, "fghij", 10),
            (7, "hij", 10),
            (10, "", 10),
            (99, "", 10),
            (-4, "ghij", 10),
            (-99, "efghij", 10),
        ] {
            assert_eq!(piece(home.path(), offset), (text.into(), next), "{offset}");
        }
        fs::remove_file(&log.current).unwrap();
        assert_eq!(piece(home.path(), 0), ("efg".into(), 7), "an interrupted rotation");
    }

    #[test]
    fn output_is_found_by_its_time_across_a_rotation() {
        let home = tempfile::tempdir().unwrap();
        let (log, mut file) = new_log(home.path());
        for at_ms in [10, 20, 30, 40] {
            if at_ms == 30 {
                log.rotate(&mut file, 4).unwrap();
            }
            log.stamp(&file, at_ms).unwrap();
            file.write_all(b"a\n").unwrap();
        }
        for (offset, since_ms, next, times_ms) in [
            (0, 0, 0, &[10, 20, 30, 40][..]),
            (3, 0, 3, &[20, 30, 40]),
            (0, 21, 4, &[30, 40]),
            (7, 21, 7, &[40]),
            (0, 41, 8, &[40]),
        ] {
            let read = Read { container: ID, is_stderr: false, offset };
            let piece = read_times(home.path(), read, since_ms).unwrap();
            let stamps: Vec<Stamp> = serde_json::from_slice(&piece.bytes).unwrap();
            assert_eq!(piece.next, next);
            assert_eq!(Vec::from_iter(stamps.iter().map(|stamp| stamp.at_ms)), times_ms);
        }
    }

    #[test]
    fn a_concurrent_reader_gets_each_byte_at_its_own_offset() {
        let home = tempfile::tempdir().unwrap();
        let (log, mut file) = new_log(home.path());
        let text: String = (0..2_000).map(|line| format!("{line:09}\n")).collect();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                text.as_bytes()
                    .chunks(10)
                    .for_each(|line| log.append(&mut file, line, 60).unwrap());
            });
            let mut offset = 0;
            while offset < text.len() {
                let (bytes, next) = piece(home.path(), offset as i64);
                offset = next as usize;
                assert_eq!(bytes, text[offset - bytes.len()..offset]);
            }
        });
    }

    #[test]
    fn a_link_in_the_place_of_a_log_is_not_followed() {
        let home = tempfile::tempdir().unwrap();
        let ((log, mut file), other) = (new_log(home.path()), home.path().join("other"));
        fs::write(&other, "private").unwrap();
        fs::remove_file(&log.current).unwrap();
        std::os::unix::fs::symlink(&other, &log.current).unwrap();
        assert!(log.open_files().is_err() && log.note("note").is_err());
        ["abcd", "ef"].iter().for_each(|text| log.append(&mut file, text.as_bytes(), 8).unwrap());
        assert_eq!(piece(home.path(), 0), ("ef".into(), 6));
        assert_eq!(fs::read_to_string(other).unwrap(), "private");
    }
}
