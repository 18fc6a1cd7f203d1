//! Recovery of a log from its files at startup.
//!
//! [`examine`] first reads and validates everything without changing it. [`Findings::settle`] then
//! makes the tail durable. If the chain breaks at batch `n`, the question is whether that batch had
//! been synced. If any later header carries a mark of `n` or more, it had, and the log is corrupt.
//! Otherwise no write ever followed a sync that covered batch `n`, and the batch is cut off, unless
//! [`crate::tail`] finds it damaged. Next: [`crate::chain`] follows the batches, and [`crate::replay`] orders the records of each group.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::{io, iter};

use crate::chain::{Chain, Damage, Place, SoundChain};
use crate::copy::Older;
use crate::disk::Disk;
use crate::error::{OpenError, READ};
use crate::format::{BadSegmentHeader, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::options::Options;
use crate::replay::Replay;
use crate::scan::{Image, read_whole};
use crate::segment::{Segment, UNFINISHED, name, sequence};
use crate::tail::{self, Correction, Tail};

/// The start of a tail that was cut off the log. The tail was written but never proven synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The segment file in which the cut tail starts.
    pub file: PathBuf,
    pub offset: u64,
}

/// The recovered state that a log needs to resume writing.
pub(crate) struct Findings {
    pub(crate) log: u64,
    /// The segments before the current one that are still needed.
    pub(crate) older: VecDeque<Older>,
    /// The segment to be written next.
    pub(crate) current: Segment,
    /// Prepared segments after the current one.
    pub(crate) ready: VecDeque<Segment>,
    /// Sequence numbers and lengths of segments that are no longer needed.
    pub(crate) unneeded: Vec<(u64, u64)>,
    /// Whether a segment was being made.
    unfinished: bool,
    pub(crate) chain: SoundChain,
    /// The batches in the chain that differ from the bytes on the disk.
    pub(crate) corrections: Vec<Correction>,
}

/// Reads the log in `disk`; `None` if there is none. Changes nothing.
pub(crate) fn examine(disk: &dyn Disk) -> Result<Option<Findings>, OpenError> {
    // A corrected batch lets the chain go on, so the log is read again.
    let mut corrections = Vec::new();
    loop {
        let examiner = Examiner { disk, corrections: &corrections };
        let Some(found) = examine_corrected(&examiner)? else { return Ok(None) };
        let Some(correction) = examiner.judge_tail(&found)? else {
            return Ok(Some(Findings { corrections, ..found }));
        };
        corrections.push(correction);
    }
}

fn examine_corrected(examiner: &Examiner<'_>) -> Result<Option<Findings>, OpenError> {
    let disk = examiner.disk;
    let names = disk.list().map_err(|error| examiner.io("list", "", error))?;
    let unfinished = names.iter().any(|name| name == UNFINISHED);
    let mut sequences: Vec<u64> = names.iter().filter_map(|name| sequence(name)).collect();
    sequences.sort_unstable();
    let Some(&last) = sequences.last() else {
        return Ok(None);
    };

    // Segments below the floor may have been removed or reused. From the floor on, a gap means that
    // a file was lost.
    let (log, floor) = examiner.floor(&sequences)?;
    let below_floor = sequences.partition_point(|sequence| *sequence < floor);
    let (unneeded, needed) = sequences.split_at(below_floor);
    let first_gap = (floor..=last).zip(needed).find(|(expected, found)| expected != *found);
    if let Some((missing, _)) = first_gap {
        return Err(examiner.damaged(missing, 0, "the file is missing".to_owned()));
    }

    // Segments after the end of the chain are read too. A header there may prove that the chain
    // ends too early.
    let mut chain = Chain::new(floor);
    let mut segments = VecDeque::new();
    for &sequence in needed {
        let (segment, _, bytes) = examiner.read(sequence, Some(log))?;
        let image = Image { bytes: &bytes, log, sequence };
        let end = chain.read(&image).map_err(|damage| examiner.blame(damage))?;
        segments.push_back((segment, end));
    }
    let chain = chain.finish().map_err(|damage| examiner.blame(damage))?;

    // Unneeded files are only measured. A crash during reuse leaves a new header under the old
    // name.
    let mut older = VecDeque::new();
    let mut unneeded_files = Vec::new();
    for &sequence in unneeded {
        let Segment { size_bytes, .. } = examiner.open(sequence)?;
        if sequence < chain.floor {
            unneeded_files.push((sequence, size_bytes));
        } else {
            // Only a batch that is being cut marks this segment as free. Keep it until a durable
            // batch does.
            older.push_back(Older { sequence, size_bytes, end: SEGMENT_HEADER_BYTES });
        }
    }

    // Writing resumes where the chain ends. Later segments count as prepared, since `settle` clears
    // any batch headers in them.
    let current = loop {
        let (segment, end) = segments.pop_front().expect("the log ends in a segment that was read");
        if segment.sequence == chain.end.segment {
            break segment;
        }
        let Segment { sequence, size_bytes, .. } = segment;
        older.push_back(Older { sequence, size_bytes, end });
    };
    let ready = segments.into_iter().map(|(segment, _)| segment).collect();
    let (unneeded, corrections) = (unneeded_files, Vec::new());
    Ok(Some(Findings { log, older, current, ready, unneeded, unfinished, chain, corrections }))
}

impl Findings {
    pub(crate) fn of_a_new_log(log: u64, current: Segment) -> Self {
        let chain = SoundChain {
            end: Place { segment: 1, offset: SEGMENT_HEADER_BYTES },
            number: 1,
            previous: 0,
            floor: 1,
            unproven_from: SEGMENT_HEADER_BYTES,
            strays: Vec::new(),
            replay: Replay::default(),
        };
        Self {
            log,
            older: VecDeque::new(),
            current,
            ready: VecDeque::new(),
            unneeded: Vec::new(),
            unfinished: false,
            chain,
            corrections: Vec::new(),
        }
    }

    /// Makes the whole log durable and the cut tail unreadable. Safe to interrupt and repeat.
    ///
    /// Batches that no mark proves are rewritten before the sync. After a failed sync in an earlier
    /// process, the kernel may treat their pages as clean although they are only in memory.
    pub(crate) fn settle(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        let examiner = Examiner { disk, corrections: &[] };
        let io =
            |doing, segment: &Segment, error| examiner.io(doing, &name(segment.sequence), error);

        // New batches will reuse the numbers and offsets of the cut ones. The old headers are
        // cleared first, so that a later recovery cannot mix the two.
        for (from, to) in &self.chain.strays {
            let mut segments = iter::once(&self.current).chain(&self.ready);
            let segment = segments.find(|segment| segment.sequence == from.segment);
            let segment = segment.expect("what is cut lies behind the end of the log");
            let zeros = vec![0; length(from.offset, *to)];
            segment
                .file
                .write_at(&zeros, from.offset)
                .and_then(|()| segment.file.sync())
                .map_err(|error| io("clear the tail of", segment, error))?;
        }

        // Only the changed byte differs from the disk, so a crash during this write does no harm.
        for Correction { place, bytes } in &self.corrections {
            let segment = examiner.open(place.segment)?;
            let written = segment.file.write_at(bytes, place.offset);
            written
                .and_then(|()| segment.file.sync())
                .map_err(|error| io("write", &segment, error))?;
        }

        // Writing the same bytes again marks their pages as dirty, so the sync cannot skip them.
        let SoundChain { unproven_from, end, .. } = self.chain;
        let mut tail = vec![0; length(unproven_from, end.offset)];
        let current = &self.current;
        let read = current.file.read_at(&mut tail, unproven_from);
        read.map_err(|error| io(READ, current, error))?;
        let written = current.file.write_at(&tail, unproven_from);
        written.map_err(|error| io("write", current, error))?;
        current.file.sync().map_err(|error| io("sync", current, error))?;

        if self.unfinished {
            let removed = disk.remove(UNFINISHED);
            removed.map_err(|error| examiner.io("remove", UNFINISHED, error))?;
        }

        // The previous run may have ended between renaming a segment and syncing the directory.
        disk.sync().map_err(|error| examiner.io("sync", "", error))
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        let older = self.older.iter().map(|older| older.size_bytes);
        let ready = self.ready.iter().map(|segment| segment.size_bytes);
        let unneeded = self.unneeded.iter().map(|(_, size_bytes)| *size_bytes);
        self.current.size_bytes + older.chain(ready).chain(unneeded).sum::<u64>()
    }

    /// The file and offset of each corrected batch.
    pub(crate) fn corrected(&self, disk: &dyn Disk) -> Vec<(PathBuf, u64)> {
        let places = self.corrections.iter().map(|correction| correction.place);
        places.map(|place| (disk.path().join(name(place.segment)), place.offset)).collect()
    }

    /// The start of the cut tail, if any.
    pub(crate) fn cut(&self, disk: &dyn Disk) -> Option<Cut> {
        let Place { segment, offset } = self.chain.end;
        let cut = Cut { file: disk.path().join(name(segment)), offset };

        // A torn write whose header never reached the disk leaves no trace, and is not reported.
        (!self.chain.strays.is_empty()).then_some(cut)
    }
}

fn length(from: u64, to: u64) -> usize {
    usize::try_from(to - from).expect("a segment that was read fits in memory")
}

/// Reads segment files and builds errors that name them.
struct Examiner<'a> {
    disk: &'a dyn Disk,
    /// Applied to the bytes of each segment that is read.
    corrections: &'a [Correction],
}

impl Examiner<'_> {
    /// Looks for a damaged batch where the chain could continue: at its end, or in the next segment.
    fn judge_tail(&self, found: &Findings) -> Result<Option<Correction>, OpenError> {
        let next = found.ready.front().map(|segment| (segment, SEGMENT_HEADER_BYTES));
        for (segment, offset) in iter::once((&found.current, found.chain.end.offset)).chain(next) {
            let verdict = tail::judge(found.log, &found.chain, segment, offset);
            match verdict.map_err(|error| self.io(READ, &name(segment.sequence), error))? {
                Tail::Torn => {}
                Tail::Damaged(why) => return Err(self.damaged(segment.sequence, offset, why)),
                // The chain cannot reach a batch behind a stray header. Reading again would not end.
                Tail::Corrected(new)
                    if self.corrections.iter().any(|old| old.place == new.place) => {}
                Tail::Corrected(correction) => return Ok(Some(correction)),
            }
        }
        Ok(None)
    }

    fn io(&self, doing: &'static str, file: &str, error: io::Error) -> OpenError {
        OpenError::Io { doing, file: self.disk.path().join(file), error }
    }

    fn damaged(&self, sequence: u64, offset: u64, why: String) -> OpenError {
        OpenError::Damaged { file: self.disk.path().join(name(sequence)), offset, why }
    }

    fn blame(&self, damage: Damage) -> OpenError {
        self.damaged(damage.place.segment, damage.place.offset, damage.why)
    }

    fn open(&self, sequence: u64) -> Result<Segment, OpenError> {
        let name = name(sequence);
        let file = self.disk.open(&name).map_err(|error| self.io("open", &name, error))?;
        let size_bytes = file.size_bytes().map_err(|error| self.io("measure", &name, error))?;
        Ok(Segment { sequence, size_bytes, file })
    }

    /// A segment with a sound header, and all its bytes.
    fn read(
        &self,
        sequence: u64,
        log: Option<u64>,
    ) -> Result<(Segment, SegmentHeader, Vec<u8>), OpenError> {
        let segment = self.open(sequence)?;
        let size_bytes = segment.size_bytes;

        // The length is checked before a buffer of that size is allocated.
        if !(SEGMENT_HEADER_BYTES..=Options::MAX_SEGMENT_BYTES).contains(&size_bytes) {
            return Err(self.damaged(sequence, 0, format!("the file has {size_bytes} bytes")));
        }
        let mut bytes = read_whole(&*segment.file, size_bytes)
            .map_err(|error| self.io(READ, &name(sequence), error))?;
        for correction in self.corrections.iter().filter(|found| found.place.segment == sequence) {
            let start = length(0, correction.place.offset);
            bytes[start..][..correction.bytes.len()].copy_from_slice(&correction.bytes);
        }
        let header = SegmentHeader::decode(&bytes).map_err(|bad| match bad {
            BadSegmentHeader::Damaged => {
                self.damaged(sequence, 0, "this is not the header of a segment".to_owned())
            }
            BadSegmentHeader::Version(found) => {
                OpenError::Version { file: self.disk.path().join(name(sequence)), found }
            }
        })?;

        // A valid header does not show that the file was not renamed, truncated or copied here.
        if header.sequence != sequence || header.size_bytes != size_bytes {
            let why = format!(
                "the header is that of segment {} with {} bytes, the file that of segment \
                 {sequence} with {size_bytes}",
                header.sequence, header.size_bytes
            );
            return Err(self.damaged(sequence, 0, why));
        }
        if log.is_some_and(|log| log != header.log) {
            return Err(self.damaged(sequence, 0, "the file belongs to another log".to_owned()));
        }
        Ok((segment, header, bytes))
    }

    /// Returns the log's id and the first needed segment, which is the floor in the last segment
    /// that holds any batch. A floor is valid once written, whether or not its batch survives.
    fn floor(&self, sequences: &[u64]) -> Result<(u64, u64), OpenError> {
        // The newest segments may be prepared and still empty, so the search goes backwards.
        let mut log = None;
        for &sequence in sequences.iter().rev() {
            let (_, header, bytes) = self.read(sequence, log)?;
            log = Some(header.log);
            let image = Image { bytes: &bytes, log: header.log, sequence };
            let headers = image.headers_from(SEGMENT_HEADER_BYTES);
            if let Some(floor) = headers.iter().map(|(_, header)| header.floor).max() {
                return Ok((header.log, floor.min(sequence)));
            }
        }

        // Only a new log has no batch. Segment 1 is retired only after a later one holds a batch.
        let first = sequences.first().copied().unwrap_or(1);
        match log {
            Some(log) if first == 1 => Ok((log, 1)),
            _ => {
                let why = "segments before this one were written, and no segment holds a batch";
                Err(self.damaged(first, SEGMENT_HEADER_BYTES, why.to_owned()))
            }
        }
    }
}
