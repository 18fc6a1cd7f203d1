//! Copies live records out of the oldest segment.
//!
//! A group that writes little would pin its segment, and every later one, forever. While the log is
//! large and mostly dead, each sync therefore also copies some live records of the oldest segment
//! to the end of the log. The records keep their positions. Once all are copied, the segment has no
//! live records.

use std::io;

use synod_codec::hash;

use crate::disk::{Disk, DiskFile};
use crate::error::SyncError;
use crate::format::{BATCH_HEADER_BYTES, BatchHeader, SEGMENT_HEADER_BYTES, first_record};
use crate::ledger::Ledger;
use crate::segment::name;

/// Bytes read from the oldest segment per sync, in whole batches. Raised to twice the sync's own
/// size if that is more.
const READ_BYTES: u64 = 4 << 20;
/// Maximum bytes copied per sync. Raised to the sync's own size, or to one record, if that is more.
const COPY_BYTES: usize = 1 << 20;

/// The progress of copying forward.
#[derive(Default)]
pub(crate) struct Copier {
    source: Option<Source>,
    /// Room for a batch header, and the records to be written with the next sync.
    pub(crate) copied: Vec<u8>,
    pub(crate) records: u32,
    /// Whether the last step ended at a record that did not fit the current segment.
    pub(crate) lacks_room: bool,
}

/// A segment before the current one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Older {
    pub(crate) sequence: u64,
    pub(crate) size_bytes: u64,
    /// The offset at which the segment's last batch ends.
    pub(crate) end: u64,
}

struct Source {
    segment: Older,
    file: Box<dyn DiskFile>,
    /// The offset of the next batch.
    offset: u64,
    /// The records of the batch that is being copied.
    body: Vec<u8>,
    /// The offset of the next record in `body`.
    at: usize,
}

impl Copier {
    /// Closes the segment with this sequence number, which is being retired.
    pub(crate) fn close(&mut self, sequence: u64) {
        self.source.take_if(|source| source.segment.sequence == sequence);
    }

    /// Collects up to `room` bytes of live records of `oldest` into [`copied`](Self::copied), for a
    /// sync that itself writes `written` bytes. Returns true if no live records remain to copy.
    pub(crate) fn gather(
        &mut self,
        disk: &dyn Disk,
        log: u64,
        oldest: Older,
        ledger: &Ledger,
        room: usize,
        written: usize,
    ) -> Result<bool, SyncError> {
        self.copied.clear();
        self.copied.resize(BATCH_HEADER_BYTES, 0);
        self.records = 0;
        self.lacks_room = false;

        // One segment may take many syncs to copy. Each resumes where the previous one stopped.
        let source = match &mut self.source {
            Some(source) if source.segment.sequence == oldest.sequence => source,
            source => source.insert(Source::open(disk, oldest)?),
        };

        // The limits bound the delay of this sync. They grow with its size, so that copying keeps
        // up with heavy writing.
        let stop = source.offset + READ_BYTES.max(2 * written as u64);
        let most = COPY_BYTES.max(written);
        loop {
            while let Some(record) = first_record(&source.body[source.at..]) {
                if ledger.is_live(record.group, record.position) {
                    // The first record may exceed `most`. Otherwise a large record would never be
                    // copied.
                    let gathered = self.copied.len() - BATCH_HEADER_BYTES;
                    let enough = self.records > 0 && gathered + record.size_bytes() > most;
                    self.lacks_room = gathered + record.size_bytes() > room;
                    if enough || self.lacks_room {
                        return Ok(false);
                    }
                    record.encode(&mut self.copied);
                    self.records += 1;
                }
                source.at += record.size_bytes();
            }

            if source.offset >= source.segment.end {
                self.source = None;
                return Ok(true);
            }
            if source.offset >= stop {
                return Ok(false);
            }
            source.next_batch(disk, log)?;
        }
    }
}

impl Source {
    fn open(disk: &dyn Disk, segment: Older) -> Result<Self, SyncError> {
        let file = disk.open(&name(segment.sequence)).map_err(unreadable)?;
        Ok(Self { segment, file, offset: SEGMENT_HEADER_BYTES, body: Vec::new(), at: 0 })
    }

    fn next_batch(&mut self, disk: &dyn Disk, log: u64) -> Result<(), SyncError> {
        let mut header = [0; BATCH_HEADER_BYTES];
        self.file.read_at(&mut header, self.offset).map_err(unreadable)?;
        let Some((header, _)) = BatchHeader::decode(&header, log, self.segment.sequence) else {
            return Err(self.damaged(disk, "the header of a batch has changed"));
        };
        if self.offset + header.extent() > self.segment.end {
            return Err(self.damaged(disk, "a batch goes beyond the last one"));
        }

        self.body.resize(header.length as usize, 0);
        self.at = 0;
        let body_at = self.offset + BATCH_HEADER_BYTES as u64;
        self.file.read_at(&mut self.body, body_at).map_err(unreadable)?;

        // The copies get a new checksum, which would hide damage that is not detected here.
        if hash(&self.body) != header.body {
            return Err(self.damaged(disk, "the records of a batch have changed"));
        }
        self.offset += header.extent();
        Ok(())
    }

    fn damaged(&self, disk: &dyn Disk, why: &str) -> SyncError {
        let file = disk.path().join(name(self.segment.sequence));
        SyncError::Damaged { file, offset: self.offset, why: why.to_owned() }
    }
}

fn unreadable(error: io::Error) -> SyncError {
    SyncError::Io { doing: "read a segment to copy it forward", error }
}
