//! Reads every intact record of a log that may be damaged, for a merge with the logs of other nodes.
//!
//! Recovery stops at the first broken batch. This reader tries every sector of every segment, and
//! also returns records that a checkpoint has replaced. A record that is lost before an intact one
//! of its group shows as a gap in the positions. A lost *last* record leaves no gap, so the reader
//! also reports whether the gaps account for all the damage.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use synod_engine::GroupId;

use crate::error::READ;
use crate::format::{
    BATCH_HEADER_BYTES, BadSegmentHeader, BatchHeader, RawRecord, SECTOR_BYTES,
    SEGMENT_HEADER_BYTES, SegmentHeader,
};
use crate::scan::{Image, Sound};
use crate::segment::{name, sequence};
use crate::{Entry, OpenError, Options};

/// The intact part of a log.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Salvaged {
    /// The intact records, live or not, by group and position.
    pub entries: Vec<Entry>,
    /// The file and the offset of each part that is damaged, torn or missing.
    pub holes: Vec<(PathBuf, u64)>,
    /// Whether a hole may have held the last records of any group.
    pub may_lack_tail: bool,
}

/// A record's group and position.
type RecordId = (GroupId, u64);

/// A part of the log that cannot be read.
struct Hole {
    segment: u64,
    offset: u64,
    /// The records that the damaged bytes seem to hold; `None` if that is unknown.
    claims: Option<Vec<RecordId>>,
}

/// The results of the segments that were read so far.
#[derive(Default)]
struct Scan {
    records: BTreeMap<RecordId, Entry>,
    holes: Vec<Hole>,
    floor: u64,
    /// The first segment that has a batch.
    first_segment: Option<u64>,
    /// The number of the last batch with an intact header.
    last: Option<u64>,
    /// The places at which a further batch may have been. A later batch shows whether one was.
    ends: Vec<Hole>,
}

/// Reads the log in the directory `path` without changing it.
/// Fails if a file cannot be read for another reason than damage, or has another format.
pub fn salvage(path: &Path) -> Result<Salvaged, OpenError> {
    let failed = |file: PathBuf| move |error| OpenError::Io { doing: READ, file, error };
    let sequences = list(path).map_err(failed(path.to_owned()))?;
    let log = log_id(path, &sequences)?;

    let mut scan = Scan::default();
    let mut previous = None;
    for &sequence in &sequences {
        if let Some(missing) = previous.map(|before| before + 1).filter(|next| *next < sequence) {
            scan.ends.push(Hole { segment: missing, offset: 0, claims: None });
        }
        previous = Some(sequence);

        let file = path.join(name(sequence));
        let bytes = read(&file, Options::MAX_SEGMENT_BYTES).map_err(failed(file))?;
        scan.read(&Image { bytes: &bytes, log, sequence });
    }
    Ok(scan.finish(path))
}

fn list(path: &Path) -> io::Result<BTreeSet<u64>> {
    let mut sequences = BTreeSet::new();
    match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        files => {
            for file in files? {
                sequences.extend(file?.file_name().to_str().and_then(sequence));
            }
        }
    }
    Ok(sequences)
}

/// Reads up to `max_bytes` of a file. Sectors that the disk cannot read become zeros.
fn read(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = vec![0; file.metadata()?.len().min(max_bytes) as usize];
    if file.read_exact_at(&mut bytes, 0).is_ok() {
        return Ok(bytes);
    }

    let offsets = (0..).step_by(SECTOR_BYTES as usize);
    for (offset, sector) in offsets.zip(bytes.chunks_mut(SECTOR_BYTES as usize)) {
        match file.read_exact_at(sector, offset) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => sector.fill(0),
            other => other?,
        }
    }
    Ok(bytes)
}

/// The id that most segment headers name. The checksums of batches depend on it.
fn log_id(path: &Path, sequences: &BTreeSet<u64>) -> Result<u64, OpenError> {
    let mut votes = BTreeMap::<u64, (usize, usize)>::new();
    let mut other_formats = Vec::new();
    for &sequence in sequences {
        let file = path.join(name(sequence));
        let unreadable = |error| OpenError::Io { doing: READ, file: file.clone(), error };
        let bytes = read(&file, SECTOR_BYTES).map_err(unreadable)?;
        match SegmentHeader::decode(&bytes) {
            Ok(header) => votes.entry(header.log).or_default().0 += 1,
            Err(BadSegmentHeader::Version(found)) => {
                other_formats.push(OpenError::Version { file, found });
            }
            // The damage may have spared the id. A wrong one matches no batch.
            Err(BadSegmentHeader::Damaged) => {
                let Some(id) = bytes.get(16..).and_then(<[u8]>::first_chunk) else { continue };
                votes.entry(u64::from_le_bytes(*id)).or_default().1 += 1;
            }
        }
    }

    // Beside headers of this format, another version number is damage.
    match (votes.into_iter().max_by_key(|(_, count)| *count), other_formats.pop()) {
        (Some((log, _)), _) => Ok(log),
        (None, Some(error)) => Err(error),
        (None, None) => Ok(0),
    }
}

impl Scan {
    fn read(&mut self, image: &Image<'_>) {
        let segment = image.sequence;
        let unknown = |offset| Hole { segment, offset, claims: None };
        let mut end = SEGMENT_HEADER_BYTES;
        for (offset, header) in image.headers_from(SEGMENT_HEADER_BYTES) {
            // A lost header shows in the numbers. If it is the first of the oldest needed segment,
            // there may be no earlier number, but the offset shows it.
            let follows = self.last.is_none_or(|number| header.number == number + 1);
            if offset != end {
                self.holes.push(unknown(end));
            } else if !follows {
                // The missing batches precede this segment, and do not matter if it is the floor.
                let before = Hole { segment: segment - 1, offset: 0, claims: None };
                self.holes
                    .push(self.ends.pop_if(|end| end.segment == segment - 1).unwrap_or(before));
            }
            self.ends.clear();
            self.first_segment.get_or_insert(segment);
            self.last = Some(header.number);
            self.floor = self.floor.max(header.floor);
            end = offset + header.extent();

            match image.batch_at(offset).and_then(|batch| records(&batch)) {
                Some(records) => records.into_iter().for_each(|record| self.take(record)),
                None => {
                    let claims = claims(image, offset, header);
                    self.holes.push(Hole { segment, offset, claims });
                }
            }
        }

        let size_bytes = image.bytes.len() as u64;
        let expected = SegmentHeader { log: image.log, sequence: segment, size_bytes };
        if !SegmentHeader::decode(image.bytes).is_ok_and(|header| header == expected) {
            self.holes.push(Hole { segment, offset: 0, claims: Some(Vec::new()) });
            // The file may have been truncated or overwritten.
            self.ends.push(unknown(end));
        } else if has_broken_header(image, end, self.last.map_or(1, |number| number + 1)) {
            self.ends.push(unknown(end));
        }
    }

    fn take(&mut self, RawRecord { group, position, kind, payload }: RawRecord<'_>) {
        let entry = || Entry { group, position, kind, payload: payload.to_vec() };
        self.records.entry((group, position)).or_insert_with(entry);
    }

    fn finish(mut self, path: &Path) -> Salvaged {
        self.holes.append(&mut self.ends);
        if self.first_segment > Some(self.floor) && self.floor > 0 {
            self.holes.push(Hole { segment: self.floor, offset: 0, claims: None });
        }
        // Segments below the floor have no live record, and are being reused.
        self.holes.retain(|hole| hole.segment >= self.floor);

        let may_lack_tail = self.last.is_none() || !self.gaps_explain_holes();
        let holes = self.holes.iter().map(|hole| (path.join(name(hole.segment)), hole.offset));
        let entries = self.records.into_values().collect();
        Salvaged { entries, holes: holes.collect(), may_lack_tail }
    }

    /// Whether each record in the holes lies between intact ones of its group.
    ///
    /// A claim comes from damaged bytes. It is believed only if it names a record that is missing,
    /// that no other claim names, and whose neighbours are known.
    fn gaps_explain_holes(&self) -> bool {
        let mut claimed = BTreeSet::new();
        for hole in &self.holes {
            let Some(claims) = &hole.claims else { return false };
            if !claims.iter().all(|id| !self.records.contains_key(id) && claimed.insert(*id)) {
                return false;
            }
        }
        let is_known = |id| claimed.contains(&id) || self.records.contains_key(&id);
        claimed.iter().all(|&(group, position)| {
            let has_predecessor = position == 1 || is_known((group, position.wrapping_sub(1)));
            has_predecessor && is_known((group, position.wrapping_add(1)))
        })
    }
}

/// The records of a batch, if it consists of whole ones.
fn records<'a>(batch: &Sound<'a>) -> Option<Vec<RawRecord<'a>>> {
    batch.records().collect()
}

/// The records that the damaged batch at `offset` seems to hold.
fn claims(image: &Image<'_>, offset: u64, header: BatchHeader) -> Option<Vec<RecordId>> {
    let start = offset as usize + BATCH_HEADER_BYTES;
    let body = image.bytes.get(start..start + header.length as usize)?;
    let records = records(&Sound { header, checksum: 0, body })?;
    Some(records.iter().map(|record| (record.group, record.position)).collect())
}

/// Whether the bytes at `offset` look like a damaged header of the batch `number`. Zeros and the
/// batches of a file's earlier use have neither that number nor the segment's.
fn has_broken_header(image: &Image<'_>, offset: u64, number: u64) -> bool {
    let has = |at: usize, value: u64| {
        let bytes = image.bytes.get(offset as usize + at..);
        bytes.is_some_and(|bytes| bytes.starts_with(&value.to_le_bytes()))
    };
    has(16, image.sequence) || has(24, number)
}
