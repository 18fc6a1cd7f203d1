//! Copies live records out of the oldest segment.
//!
//! A group that writes little would pin its segment, and every later one, forever. While the log is
//! large and mostly dead, each sync therefore also copies some live records of the oldest segment
//! to the end of the log. The records keep their positions. Once all are copied, the segment has no
//! live records.

use std::io;
use std::sync::Arc;

use synod_engine::GroupId;

use crate::disk::{Disk, DiskFile};
use crate::error::SyncError;
use crate::format::{
    BATCH_HEADER_BYTES, RawRecord, SECTOR_BYTES, SEGMENT_HEADER_BYTES, first_record,
};
use crate::ledger::{Ledger, Readable};
use crate::scrub::{BadBatch, ScrubState, is_lost, read_batch};
use crate::segment::name;

/// Bytes read from the oldest segment per sync, in whole batches. Raised to twice the sync's own
/// size if that is more.
const READ_BYTES: u64 = 4 << 20;
/// Replaces `READ_BYTES` in a sync that commits wait for. Direct writes leave nothing in the page
/// cache, so these reads go to the disk.
const BUSY_READ_BYTES: u64 = 256 << 10;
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
    /// Set if the log's owner repairs damage. Damaged batches are then reported here, and skipped.
    pub(crate) scrub: Option<Arc<ScrubState>>,
    /// A damaged segment whose readable records are all copied.
    salvaged: Option<u64>,
}

/// The result of one step of copying.
pub(crate) enum Gathered {
    /// More live records may follow.
    Part,
    /// No live record remains.
    All,
    /// The segment has ended, and was damaged. Only these records were found.
    Salvaged(Readable),
    /// The records of this group were taken from memory.
    Group(GroupId),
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
    readable: Readable,
    has_skipped: bool,
}

impl Copier {
    /// Closes the segment with this sequence number, which is being retired.
    pub(crate) fn close(&mut self, sequence: u64) {
        self.source.take_if(|source| source.segment.sequence == sequence);
    }

    /// Collects up to `room` bytes of live records of `oldest` into [`copied`](Self::copied), for a
    /// sync that itself writes `written` bytes.
    pub(crate) fn gather(
        &mut self,
        disk: &dyn Disk,
        log: u64,
        oldest: Older,
        ledger: &Ledger,
        room: usize,
        written: usize,
    ) -> Result<Gathered, SyncError> {
        self.copied.clear();
        self.copied.resize(BATCH_HEADER_BYTES, 0);
        self.records = 0;
        self.lacks_room = false;

        if self.salvaged == Some(oldest.sequence) {
            return Ok(self.gather_from_memory(oldest.sequence, ledger, room));
        }

        // One segment may take many syncs to copy. Each resumes where the previous one stopped.
        let source = match &mut self.source {
            Some(source) if source.segment.sequence == oldest.sequence => source,
            source => match (Source::open(disk, oldest), &self.scrub) {
                (Err(error), Some(scrub)) if is_lost(&error) => {
                    scrub.report(oldest.sequence, 0, &error.into());
                    self.salvaged = Some(oldest.sequence);
                    return Ok(Gathered::Part);
                }
                (opened, _) => source.insert(opened.map_err(unreadable)?),
            },
        };

        // The limits bound the delay of this sync. They grow with its size, so that copying keeps
        // up with heavy writing.
        let least_bytes = if written == 0 { READ_BYTES } else { BUSY_READ_BYTES };
        let stop = source.offset + least_bytes.max(2 * written as u64);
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
                        return Ok(Gathered::Part);
                    }
                    record.encode(&mut self.copied);
                    self.records += 1;
                }
                ledger.note(&mut source.readable, oldest.sequence, record.group, record.position);
                source.at += record.size_bytes();
            }

            if source.offset >= source.segment.end {
                let damaged = self.source.take().filter(|source| source.has_skipped);
                self.salvaged = damaged.is_some().then_some(oldest.sequence);
                return Ok(
                    damaged.map_or(Gathered::All, |source| Gathered::Salvaged(source.readable))
                );
            }
            if source.offset >= stop {
                return Ok(Gathered::Part);
            }
            source.next_batch(disk, log, self.scrub.as_deref())?;
        }
    }

    /// Collects one small group that has lost records in `segment`. Large ones need checkpoints.
    fn gather_from_memory(&mut self, segment: u64, ledger: &Ledger, room: usize) -> Gathered {
        let Some((group, records)) = ledger.small_group_in(segment) else { return Gathered::Part };
        self.lacks_room = records.iter().map(RawRecord::size_bytes).sum::<usize>() > room;
        if self.lacks_room {
            return Gathered::Part;
        }

        // Recovery drops the duplicates among them.
        records.iter().for_each(|record| record.encode(&mut self.copied));
        self.records = records.len() as u32;
        Gathered::Group(group)
    }
}

impl Source {
    fn open(disk: &dyn Disk, segment: Older) -> io::Result<Self> {
        let file = disk.open(&name(segment.sequence))?;
        Ok(Self {
            segment,
            file,
            offset: SEGMENT_HEADER_BYTES,
            body: Vec::new(),
            at: 0,
            readable: Readable::default(),
            has_skipped: false,
        })
    }

    fn next_batch(
        &mut self,
        disk: &dyn Disk,
        log: u64,
        scrub: Option<&ScrubState>,
    ) -> Result<(), SyncError> {
        self.at = 0;

        // The copies get a new checksum, which would hide damage that is not detected here.
        match (read_batch(&*self.file, log, self.segment, self.offset, &mut self.body), scrub) {
            (Ok(extent), _) => self.offset += extent,
            (Err(BadBatch::Unreadable(error)), None) => return Err(unreadable(error)),
            (Err(BadBatch::Changed(why)), None) => return Err(self.damaged(disk, why)),
            (Err(bad), Some(scrub)) => {
                scrub.report(self.segment.sequence, self.offset, &bad);
                self.has_skipped = true;
                self.body.clear();

                // The length of the batch may be lost, but every batch starts at a sector.
                self.offset += SECTOR_BYTES;
            }
        }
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
