//! Finds damage in an open log, so that its owner can repair it while the data is still in memory.
//!
//! Recovery reads every segment from the floor on, so a repair must raise the floor above the damage.
//! The log leaves a damaged segment, and copies the readable records of all segments up to it forward.
//! It has those of small groups in memory. The owner replaces the rest by checkpoints of the groups that
//! [`Damage`] names.

use std::io;
use std::sync::{Arc, Mutex};

use synod_codec::hash;
use synod_engine::{GroupId, SmallMap};
use synod_io::fault::FaultKind;
use synod_io::sync::lock;

use crate::Log;
use crate::copy::Older;
use crate::disk::{Disk, DiskFile};
use crate::format::{BATCH_HEADER_BYTES, BatchHeader, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::ledger::Ledger;
use crate::segment::name;

/// Verifies a log from another thread, while the log is written.
pub struct Scrubber {
    disk: Arc<dyn Disk>,
    log: u64,
    ledger: Arc<Mutex<Ledger>>,
    scrub: Arc<ScrubState>,
}

/// Damage that a restart would meet.
#[derive(Debug)]
#[non_exhaustive]
pub struct Damage {
    /// The file, the offset and the reason.
    pub description: String,
    /// The groups whose checkpoints advance the repair. The log also needs syncs.
    pub groups: Vec<GroupId>,
}

/// The state that a log shares with its scrubber.
#[derive(Default)]
pub(crate) struct ScrubState(Mutex<Segments>);

#[derive(Default)]
struct Segments {
    /// The segments that recovery would read, each up to its last durable batch.
    needed: SmallMap<u64, Older>,
    /// The first damage that was found in each of them.
    damaged: SmallMap<u64, String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BadBatch {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("{0}")]
    Changed(&'static str),
}

impl Log {
    /// Returns a scrubber. From now on, the log does not fail on damage, but waits for its repair.
    pub fn scrubber(&mut self) -> Scrubber {
        let scrub = self.copier.scrub.get_or_insert_default().clone();
        self.older.iter().for_each(|segment| scrub.set_durable(*segment));
        self.update_scrubber();
        Scrubber { disk: self.disk.clone(), log: self.log, ledger: self.ledger.clone(), scrub }
    }

    /// The newest damaged segment.
    pub(crate) fn damaged_segment(&self) -> Option<u64> {
        lock(&self.copier.scrub.as_ref()?.0).damaged.keys().next_back().copied()
    }

    /// Publishes the current segment, which must be synced, and the prepared ones.
    pub(crate) fn update_scrubber(&self) {
        let Some(scrub) = &self.copier.scrub else { return };
        let prepared = self.supply.ready().map(|segment| (segment, SEGMENT_HEADER_BYTES));
        for (segment, end) in prepared.chain([(&self.current, self.offset)]) {
            scrub.set_durable(Older {
                sequence: segment.sequence,
                size_bytes: segment.size_bytes,
                end,
            });
        }
    }
}

/// Whether a running node must write a file again from memory, after this failure to read it.
pub fn is_lost(error: &io::Error) -> bool {
    FaultKind::of(error) != FaultKind::Inaccessible
}

impl ScrubState {
    fn set_durable(&self, segment: Older) {
        lock(&self.0).needed.insert(segment.sequence, segment);
    }

    /// Forgets a segment before its file is reused. Returns whether it was damaged.
    pub(crate) fn retire(&self, sequence: u64) -> bool {
        let mut segments = lock(&self.0);
        segments.needed.remove(&sequence);
        segments.damaged.remove(&sequence).is_some()
    }

    pub(crate) fn report(&self, sequence: u64, offset: u64, bad: &BadBatch) {
        // A file that was reused while it was being read only looks damaged.
        let mut segments = lock(&self.0);
        if segments.needed.contains_key(&sequence) {
            let describe = || format!("{} at byte {offset}: {bad}", name(sequence));
            segments.damaged.entry(sequence).or_insert_with(describe);
        }
    }
}

impl Scrubber {
    /// Reads the whole log from the disk. `pace` gets the bytes of each read, and returns whether to go on.
    pub fn verify(&self, pace: &mut dyn FnMut(u64) -> bool) {
        let segments = Vec::from_iter(lock(&self.scrub.0).needed.values().copied());
        for segment in segments {
            let file = match self.disk.open(&name(segment.sequence)) {
                Ok(file) => file,
                Err(error) if is_lost(&error) => {
                    self.scrub.report(segment.sequence, 0, &error.into());
                    continue;
                }
                // The next pass tries again.
                Err(_) => continue,
            };
            file.evict(segment.end);

            let mut offset = 0;
            let mut body = Vec::new();
            while offset < segment.end {
                let read = match offset {
                    0 => self.verify_header(&*file, segment),
                    _ => read_batch(&*file, self.log, segment, offset, &mut body),
                };
                match read {
                    Ok(extent) if pace(extent) => offset += extent,
                    Ok(_) => return,
                    Err(bad) => {
                        self.scrub.report(segment.sequence, offset, &bad);
                        break;
                    }
                }
            }
        }
    }

    fn verify_header(&self, file: &dyn DiskFile, segment: Older) -> Result<u64, BadBatch> {
        let Older { sequence, size_bytes, .. } = segment;
        let expected = SegmentHeader { log: self.log, sequence, size_bytes }.encode();
        let mut found = expected;
        file.read_at(&mut found, 0)?;
        if found != expected || file.size_bytes()? != size_bytes {
            return Err(BadBatch::Changed("the header or the length of the file has changed"));
        }
        Ok(SEGMENT_HEADER_BYTES)
    }

    /// The damage that has been found and is not repaired yet.
    pub fn damage(&self) -> Option<Damage> {
        let (sequence, what) = lock(&self.scrub.0).damaged.clone().into_iter().next_back()?;
        let description = format!("{}/{what}", self.disk.path().display());
        Some(Damage { description, groups: lock(&self.ledger).groups_up_to(sequence) })
    }
}

/// Reads the records of the durable batch at `offset` into `body`. Returns the distance to the next one.
pub(crate) fn read_batch(
    file: &dyn DiskFile,
    log: u64,
    segment: Older,
    offset: u64,
    body: &mut Vec<u8>,
) -> Result<u64, BadBatch> {
    let mut header = [0; BATCH_HEADER_BYTES];
    file.read_at(&mut header, offset)?;
    let (header, _) = BatchHeader::decode(&header, log, segment.sequence)
        .ok_or(BadBatch::Changed("the header of a batch has changed"))?;
    if offset + header.extent() > segment.end {
        return Err(BadBatch::Changed("a batch goes beyond the last one"));
    }

    body.resize(header.length as usize, 0);
    file.read_at(body, offset + BATCH_HEADER_BYTES as u64)?;
    if hash(body) != header.body {
        return Err(BadBatch::Changed("the records of a batch have changed"));
    }
    Ok(header.extent())
}
