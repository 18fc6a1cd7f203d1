//! Reads records on the caller's thread while the log is being written.
//!
//! The ledger lists the segments that hold a group's records. Within a segment, batches are scanned
//! in order, from the end of the group's last read if possible. No lock is held while files are
//! read. If a segment is reused meanwhile, the sequence number in each batch reveals it, and the
//! data read before that is still valid.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use synod_codec::hash;
use synod_engine::{GroupId, SmallMap};

use crate::disk::{Disk, DiskFile};
use crate::format::{BATCH_HEADER_BYTES, BatchHeader, SEGMENT_HEADER_BYTES, first_record};
use crate::ledger::Ledger;
use crate::segment::name;

/// Bytes read from a file at a time, unless a batch is longer.
const WINDOW_BYTES: usize = 256 << 10;

/// Reads records of a log that is open.
pub struct Reader {
    disk: Arc<dyn Disk>,
    log: u64,
    ledger: Arc<Mutex<Ledger>>,
    /// Recent read positions for each group, newest last.
    cursors: SmallMap<GroupId, Vec<Cursor>>,
}

/// Maximum number of cursors per group. This many lagging followers can read without evicting each
/// other's cursors.
const MAX_CURSORS: usize = 4;

/// The location at which a read of a group ended.
#[derive(Clone, Copy)]
struct Cursor {
    segment: u64,
    offset: u64,
    /// The position of the record before.
    position: u64,
}

impl Reader {
    pub(crate) fn new(disk: Arc<dyn Disk>, log: u64, ledger: Arc<Mutex<Ledger>>) -> Self {
        Self { disk, log, ledger, cursors: SmallMap::new() }
    }

    /// Reads the payloads of the durable records of `group` from position `first` to `last`.
    /// Returns `None` if a checkpoint has replaced some of them.
    ///
    /// # Errors
    /// Any I/O error. Corruption is reported as `InvalidData`.
    pub fn read(
        &mut self,
        group: GroupId,
        first: u64,
        last: u64,
    ) -> io::Result<Option<Vec<Vec<u8>>>> {
        let mut wanted = Wanted { group, first, last, found: BTreeMap::new() };
        let cursor = self.take_cursor(group, first);

        // The cursor is only a hint. Copying forward reorders records, so wanted ones may lie
        // before it. A second pass then scans the segments from their start.
        for cursor in [cursor, None] {
            // The lock is released before any file is read, because every sync needs it.
            let segments = {
                let ledger = synod_io::sync::lock(&self.ledger);
                ledger.segments_with(group, first)
            };
            for segment in segments {
                let from = cursor.filter(|cursor| cursor.segment == segment);
                let from = from.map_or(SEGMENT_HEADER_BYTES, |cursor| cursor.offset);
                let end = self.walk(segment, from, &mut wanted)?;
                if wanted.is_complete() {
                    let end = Cursor { segment, offset: end, position: last };
                    self.keep_cursor(group, end);
                    return Ok(Some(wanted.found.into_values().collect()));
                }
            }
            if cursor.is_none() {
                break;
            }
        }
        Ok(None)
    }

    /// Takes out the cursor that is closest before `first`.
    fn take_cursor(&mut self, group: GroupId, first: u64) -> Option<Cursor> {
        let cursors = self.cursors.get_mut(&group)?;
        let before = cursors.iter().enumerate().filter(|(_, cursor)| cursor.position < first);
        let (place, _) = before.max_by_key(|(_, cursor)| cursor.position)?;
        Some(cursors.remove(place))
    }

    fn keep_cursor(&mut self, group: GroupId, cursor: Cursor) {
        let cursors = self.cursors.entry(group).or_default();
        if cursors.len() == MAX_CURSORS {
            cursors.remove(0);
        }
        cursors.push(cursor);
    }

    /// Scans a segment's batches until all wanted records are found or the batches end. Returns the
    /// offset of the batch at which it stopped.
    fn walk(&self, segment: u64, from: u64, wanted: &mut Wanted) -> io::Result<u64> {
        let file = match self.disk.open(&name(segment)) {
            Ok(file) => file,
            // The segment was retired after the ledger listed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(from),
            Err(error) => return Err(error),
        };

        let mut window = Window::of(file)?;
        let mut offset = from;
        loop {
            let header = window.bytes(offset, BATCH_HEADER_BYTES)?;
            let header = header.and_then(|bytes| BatchHeader::decode(bytes, self.log, segment));

            // Without a valid header the scan cannot go on. Usually the segment's batches end here,
            // or its file was reused.
            let Some((header, _)) = header else { return Ok(offset) };
            let body = offset + BATCH_HEADER_BYTES as u64;
            let Some(body) = window.bytes(body, header.length as usize)? else {
                return Ok(offset);
            };

            // Only batches with wanted records are hashed, which keeps skipping the others cheap.
            if wanted.take(body) && hash(body) != header.body {
                wanted.found.clear();
                let why = format!("the records of a batch of segment {segment} have changed");
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }

            // The offset stays at this batch, which may also hold the start of the next read.
            if wanted.is_complete() {
                return Ok(offset);
            }
            offset += header.extent();
        }
    }
}

/// The range of records to read, and those found so far.
struct Wanted {
    group: GroupId,
    first: u64,
    last: u64,
    found: BTreeMap<u64, Vec<u8>>,
}

impl Wanted {
    /// Collects the wanted records of a batch. Returns whether there were any.
    fn take(&mut self, mut body: &[u8]) -> bool {
        let mut any = false;
        while let Some(record) = first_record(body) {
            if record.group == self.group && (self.first..=self.last).contains(&record.position) {
                any = true;
                self.found.insert(record.position, record.payload.to_vec());
            }
            body = &body[record.size_bytes()..];
        }
        any
    }

    fn is_complete(&self) -> bool {
        self.found.len() as u64 == self.last + 1 - self.first
    }
}

/// A part of a file in memory.
struct Window {
    file: Box<dyn DiskFile>,
    size_bytes: u64,
    offset: u64,
    bytes: Vec<u8>,
}

impl Window {
    fn of(file: Box<dyn DiskFile>) -> io::Result<Self> {
        let size_bytes = file.size_bytes()?;
        Ok(Self { file, size_bytes, offset: 0, bytes: Vec::new() })
    }

    /// Returns `length` bytes at `offset`; `None` if the file is too short.
    fn bytes(&mut self, offset: u64, length: usize) -> io::Result<Option<&[u8]>> {
        let end = offset + length as u64;
        if end > self.size_bytes {
            return Ok(None);
        }

        let window_end = self.offset + self.bytes.len() as u64;
        let is_inside = self.offset <= offset && end <= window_end;
        if !is_inside {
            // Reading ahead saves two system calls for each small batch.
            let left = usize::try_from(self.size_bytes - offset).unwrap_or(usize::MAX);
            self.bytes.resize(length.max(WINDOW_BYTES.min(left)), 0);
            self.offset = offset;
            self.file.read_at(&mut self.bytes, offset)?;
        }

        let start = (offset - self.offset) as usize;
        Ok(self.bytes.get(start..start + length))
    }
}
