//! Reads etcd's write-ahead log.
//!
//! ```text
//!  length: 56 bits │ padding: 3 bits │ record │ zeros up to a multiple of 8 │ length …
//! ```
//!
//! The log is a series of files called `SEQUENCE-INDEX.wal`. One checksum runs through all their
//! records. The last file is allocated in advance, so its records end at a length of 0.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use synod_error::{ErrorMessage, bail};

use super::records::{Entry, HardState, Metadata, Record, SnapshotMark, decode};
use super::{Error, Position};

/// The kinds of records.
pub(super) const METADATA: i64 = 1;
pub(super) const ENTRY: i64 = 2;
pub(super) const STATE: i64 = 3;
pub(super) const CRC: i64 = 4;
pub(super) const SNAPSHOT: i64 = 5;

/// The size that etcd allocates for a file. The last write to a file may go beyond it.
const SEGMENT_BYTES: u64 = 64_000_000;
/// Maximum size of a record. etcd advises against requests above 10 MiB.
const MAX_RECORD_BYTES: u64 = 256 << 20;
/// The unit in which a crash tears a write.
const SECTOR_BYTES: usize = 512;

/// The part of the log that is still needed.
#[derive(Default)]
pub(super) struct Log {
    pub(super) dir: PathBuf,
    pub(super) metadata: Metadata,
    /// The last index that the member knew to be committed.
    pub(super) commit: u64,
    pub(super) snapshots: Vec<Position>,
    /// The changes of members, and the requests that the database lacks.
    entries: Vec<Entry>,
    /// The index from which the log has no gap.
    first_index: u64,
    last: Position,
    crc: u32,
    /// Whether the last file has data after its last intact record.
    has_debris: bool,
}

impl Log {
    /// Reads all files in `dir`. Drops the requests up to index `applied`.
    pub(super) fn read(dir: &Path, applied: u64) -> Result<Self, Error> {
        let mut files = Vec::new();
        for file in fs::read_dir(dir).map_err(Error::io(dir))? {
            let path = file.map_err(Error::io(dir))?.path();
            files.extend(sequence(&path).map(|sequence| (sequence, path)));
        }
        files.sort();
        if files.is_empty() || files.windows(2).any(|pair| pair[1].0 - pair[0].0 != 1) {
            return Err(Error::damaged(dir, "a file of the log is missing"));
        }

        let mut log = Self { dir: dir.to_owned(), first_index: 1, ..Self::default() };
        for (position, (_, path)) in files.iter().enumerate() {
            log.read_file(path, applied, position + 1 == files.len())?;
        }
        match log.metadata.member {
            0 => Err(Error::damaged(dir, "the log does not name its member")),
            _ => Ok(log),
        }
    }

    fn read_file(&mut self, path: &Path, applied: u64, is_last: bool) -> Result<(), Error> {
        let file = File::open(path).map_err(Error::io(path))?;
        let size_bytes = file.metadata().map_err(Error::io(path))?.len();
        let mut input = BufReader::with_capacity(1 << 20, file);
        let mut offset = 0;
        while offset < size_bytes {
            let damaged = |why: &str| Error::damaged(path, format!("at byte {offset}, {why}"));
            let mut word = [0; 8];
            input.read_exact(&mut word).map_err(|_| damaged("the file is cut short"))?;
            let word = u64::from_le_bytes(word);
            if word == 0 {
                break;
            }
            let record_bytes = word & (u64::MAX >> 8);
            let padding_bytes = if word >> 63 == 1 { (word >> 56) & 7 } else { 0 };
            let end = offset + 8 + record_bytes + padding_bytes;
            if record_bytes > MAX_RECORD_BYTES {
                return Err(damaged("a record has an impossible length"));
            }
            if end > size_bytes {
                // Only a write that extends the file can be torn at the file's end.
                let is_torn = is_last && size_bytes >= SEGMENT_BYTES;
                self.has_debris = true;
                return if is_torn { Ok(()) } else { Err(damaged("the file is cut short")) };
            }

            let mut frame = vec![0; (record_bytes + padding_bytes) as usize];
            input.read_exact(&mut frame).map_err(Error::io(path))?;
            match self.verified(&frame[..record_bytes as usize]) {
                Some(record) => {
                    self.take(&record, applied).map_err(|why| damaged(&why.to_string()))?;
                }
                // The member acknowledges no entry before its write is complete.
                None if is_last && has_unwritten_sector(offset + 8, &frame) => break,
                None => return Err(damaged("a record does not match its checksum")),
            }
            offset = end;
        }
        self.has_debris = !is_blank(&mut input).map_err(Error::io(path))?;
        Ok(())
    }

    fn verified(&mut self, bytes: &[u8]) -> Option<Record> {
        let record: Record = decode(bytes, "a record").ok()?;
        let expected = match (record.kind, self.crc) {
            // Each file starts with the checksum so far. Earlier files may have been purged.
            (CRC, 0) => record.crc,
            (CRC, crc) => crc,
            (_, crc) => crc32c::crc32c_append(crc, &record.data),
        };
        self.crc = expected;
        (record.crc == expected).then_some(record)
    }

    fn take(&mut self, record: &Record, applied: u64) -> Result<(), ErrorMessage> {
        match record.kind {
            METADATA => {
                let metadata: Metadata = decode(&record.data, "the member's id")?;
                if self.metadata.member != 0 && self.metadata != metadata {
                    bail!("the files of the log are from different members");
                }
                self.metadata = metadata;
            }
            STATE => self.commit = decode::<HardState>(&record.data, "a state")?.commit,
            SNAPSHOT => {
                let SnapshotMark { index, term } = decode(&record.data, "a snapshot")?;
                self.snapshots.push(Position { term, index });
            }
            ENTRY => {
                let entry: Entry = decode(&record.data, "an entry")?;
                // A snapshot from the leader leaves a gap.
                if entry.index.saturating_sub(self.last.index) > 1 || entry.index < self.first_index
                {
                    self.first_index = entry.index;
                }
                // A new leader's entry replaces those from its index on.
                while self.entries.pop_if(|kept| kept.index >= entry.index).is_some() {}
                self.last = Position { term: entry.term, index: entry.index };
                if entry.index > applied || entry.changes_members() {
                    self.entries.push(entry);
                }
            }
            CRC => {}
            kind => bail!("a record has the unknown kind {kind}"),
        }
        Ok(())
    }

    /// The entries that were kept after `index`. Fails if the log lacks some.
    pub(super) fn entries_after(
        &self,
        index: u64,
        snapshot: Position,
    ) -> Result<impl Iterator<Item = &Entry>, Error> {
        // A snapshot from the leader makes the entries of a deposed leader obsolete.
        let is_obsolete = self.last < snapshot;
        let end = self.last.max(snapshot).index;
        if index < end && (is_obsolete || self.first_index > index + 1) {
            let why = format!("the log lacks the entries after {index}");
            return Err(Error::damaged(&self.dir, why));
        }
        Ok(self.entries.iter().filter(move |entry| entry.index > index && !is_obsolete))
    }

    /// The member's position, given its newest snapshot and the last entry in its database.
    pub(super) fn end(&self, snapshot: Position, applied: Position) -> Result<Position, Error> {
        let end = self.last.max(snapshot);
        // etcd may apply an entry that others have stored before its own write ends. If the log
        // goes on after a hole, however, entries were lost.
        if end.index < self.commit || end.index < applied.index && self.has_debris {
            let why = format!("the log breaks off after entry {}", end.index);
            return Err(Error::damaged(&self.dir, why));
        }
        Ok(match applied.index > end.index {
            true => Position { term: applied.term.max(end.term), index: applied.index },
            false => end,
        })
    }
}

/// The sequence number in the name of a file of the log.
fn sequence(path: &Path) -> Option<u64> {
    let (sequence, _) = path.file_name()?.to_str()?.strip_suffix(".wal")?.split_once('-')?;
    u64::from_str_radix(sequence, 16).ok()
}

/// Whether the part of `frame` within some sector has only zeros. `frame` starts at `offset`.
fn has_unwritten_sector(offset: u64, frame: &[u8]) -> bool {
    let first_bytes = SECTOR_BYTES - offset as usize % SECTOR_BYTES;
    let (first, rest) = frame.split_at(first_bytes.min(frame.len()));
    let mut parts = [first].into_iter().chain(rest.chunks(SECTOR_BYTES));
    parts.any(|part| part.iter().all(|byte| *byte == 0))
}

/// Whether the rest of `input` has only zeros.
fn is_blank(input: &mut impl BufRead) -> std::io::Result<bool> {
    let zeros = vec![0; 1 << 20];
    loop {
        let bytes = input.fill_buf()?;
        let count = bytes.len().min(zeros.len());
        if count == 0 || bytes[..count] != zeros[..count] {
            return Ok(count == 0);
        }
        input.consume(count);
    }
}
