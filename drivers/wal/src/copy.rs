//! Copies live records out of the oldest segment.
//!
//! A group that writes little would pin its segment, and every later one, forever. While the log is
//! large and mostly dead, each sync therefore also copies some live records of the oldest segment
//! to the end of the log. The records keep their positions. Once all are copied, the segment has no
//! live records.
//!
//! A sync takes only the chunks of the segment that [`ReadAhead`] has already read. At most two
//! chunks are in memory: one is being copied while the next is read.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use synod_engine::GroupId;

use crate::disk::DiskFile;
use crate::error::SyncError;
use crate::format::{BATCH_HEADER_BYTES, RawRecord, SEGMENT_HEADER_BYTES, first_record};
use crate::ledger::{Ledger, Readable};
use crate::read_ahead::{Chunk, PendingChunk, ReadAhead, Request, Wait};
use crate::scrub::{BadBatch, ScrubState, is_lost};

/// Bytes of the oldest segment that are read as one chunk, and searched per sync, in whole batches.
/// Raised to twice the sync's own size if that is more.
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

/// The sync that takes a step of copying.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) read_ahead: &'a ReadAhead,
    /// Bytes of the sync's own records. The limits of a step grow with them, so that copying keeps
    /// up with heavy writing.
    pub(crate) written: usize,
    pub(crate) wait: Wait,
}

impl Step<'_> {
    fn read_bytes(self) -> u64 {
        READ_BYTES.max(2 * self.written as u64)
    }
}

struct Source {
    segment: Older,
    /// The offset of the next chunk.
    offset: u64,
    /// The read of the next chunk, once it has started.
    next: Option<PendingChunk>,
    /// The records of each batch that was read and is not copied yet.
    bodies: VecDeque<Vec<u8>>,
    /// The offset of the next record in the first of `bodies`.
    at: usize,
    readable: Readable,
    has_skipped: bool,
}

impl Copier {
    /// Closes the segment with this sequence number, which is being retired.
    pub(crate) fn close(&mut self, sequence: u64) {
        self.source.take_if(|source| source.segment.sequence == sequence);
    }

    /// Starts to read `oldest`, unless that has already happened.
    pub(crate) fn prepare(&mut self, oldest: Older, step: Step<'_>) {
        if self.salvaged == Some(oldest.sequence) {
            return;
        }

        // Copying a segment may take many syncs. Each sync resumes where the previous one stopped.
        self.source.take_if(|source| source.segment.sequence != oldest.sequence);
        let source = self.source.get_or_insert_with(|| Source::new(oldest));
        source.read_next(None, step, self.scrub.as_deref());
    }

    /// Collects up to `room` bytes of live records of `oldest` into [`copied`](Self::copied).
    pub(crate) fn gather(
        &mut self,
        oldest: Older,
        ledger: &Ledger,
        room: usize,
        step: Step<'_>,
    ) -> Result<Gathered, SyncError> {
        self.copied.clear();
        self.copied.resize(BATCH_HEADER_BYTES, 0);
        self.records = 0;
        self.lacks_room = false;

        if self.salvaged == Some(oldest.sequence) {
            return Ok(self.gather_from_memory(oldest.sequence, ledger, room));
        }
        self.prepare(oldest, step);
        let source = self.source.as_mut().expect("`prepare` has set the source");

        // The limits bound the delay of this sync.
        let stop = source.offset + step.read_bytes();
        let most = COPY_BYTES.max(step.written);
        loop {
            while let Some(record) =
                source.bodies.front().and_then(|body| first_record(&body[source.at..]))
            {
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

            source.at = 0;
            if source.bodies.pop_front().is_some() {
                continue;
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

            match (source.next.as_ref().and_then(|next| next.take(step.wait)), &self.scrub) {
                (None, _) => return Ok(Gathered::Part),
                (Some(Ok(chunk)), scrub) => source.accept(chunk, step, scrub.as_deref())?,
                (Some(Err(error)), Some(scrub)) if is_lost(&error) => {
                    scrub.report(oldest.sequence, 0, &error.into());
                    self.salvaged = Some(oldest.sequence);
                    self.source = None;
                    return Ok(Gathered::Part);
                }
                (Some(Err(error)), _) => return Err(unreadable(error)),
            }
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
    fn new(segment: Older) -> Self {
        Self {
            segment,
            offset: SEGMENT_HEADER_BYTES,
            next: None,
            bodies: VecDeque::new(),
            at: 0,
            readable: Readable::default(),
            has_skipped: false,
        }
    }

    /// Starts the read of the next chunk, unless it is in flight or the segment has ended.
    fn read_next(
        &mut self,
        file: Option<Box<dyn DiskFile>>,
        step: Step<'_>,
        scrub: Option<&ScrubState>,
    ) {
        if self.next.is_some() || self.offset >= self.segment.end {
            return;
        }
        let request = Request {
            segment: self.segment,
            file,
            offset: self.offset,
            size_bytes: step.read_bytes(),
            skips_damage: scrub.is_some(),
        };
        self.next = step.read_ahead.start(request, step.wait);
    }

    /// Makes `chunk` the one that is being copied, and starts the read of the next.
    fn accept(
        &mut self,
        chunk: Chunk,
        step: Step<'_>,
        scrub: Option<&ScrubState>,
    ) -> Result<(), SyncError> {
        assert!(self.bodies.is_empty(), "the previous chunk is copied");
        match (chunk.bad, scrub) {
            (None, _) => {}
            (Some((_, BadBatch::Unreadable(error))), None) => return Err(unreadable(error)),
            (Some((offset, BadBatch::Changed(why))), None) => {
                let file = step.read_ahead.path(self.segment);
                return Err(SyncError::Damaged { file, offset, why: why.to_owned() });
            }
            (Some((offset, bad)), Some(scrub)) => {
                scrub.report(self.segment.sequence, offset, &bad);
                self.has_skipped = true;
            }
        }

        self.bodies = chunk.bodies;
        self.offset = chunk.end;
        self.next = None;
        self.read_next(Some(chunk.file), step, scrub);
        Ok(())
    }
}

fn unreadable(error: io::Error) -> SyncError {
    SyncError::Io { doing: "read a segment to copy it forward", error }
}
