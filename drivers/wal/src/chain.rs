//! Follows the chain of batches across segments until it ends, and classifies the data after the
//! end. Next: [`crate::recovery`] acts on the result.

use std::collections::VecDeque;

use crate::format::{BatchHeader, SECTOR_BYTES, SEGMENT_HEADER_BYTES};
use crate::replay::Replay;
use crate::scan::Image;
use crate::segment::name;

/// A segment and an offset in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
}

pub(crate) struct Damage {
    pub(crate) place: Place,
    pub(crate) why: String,
}

/// The batches read so far.
pub(crate) struct Chain {
    /// The expected next batch. `None` before the first batch if earlier segments are gone.
    expected: Option<Expected>,
    /// The end of the last batch in the chain.
    end: Place,
    /// The first needed segment, according to the last batch in the chain.
    floor: u64,
    /// Numbers and locations of the batches in the chain that no later mark proves synced.
    unproven: VecDeque<(u64, Place)>,
    /// Batch headers found after the end of the chain.
    strays: Vec<(Place, BatchHeader)>,
    replay: Replay,
}

struct Expected {
    number: u64,
    /// The checksum of the header before it.
    previous: u64,
}

/// A chain that was read to its end and validated.
pub(crate) struct SoundChain {
    /// The end of the last batch.
    pub(crate) end: Place,
    /// The number of the next batch.
    pub(crate) number: u64,
    /// The checksum of the last header.
    pub(crate) previous: u64,
    /// The first needed segment, according to the last batch.
    pub(crate) floor: u64,
    /// The offset of the first batch in the final segment that no mark proves synced.
    pub(crate) unproven_from: u64,
    /// The ranges to zero, each as a start location and an end offset.
    pub(crate) strays: Vec<(Place, u64)>,
    pub(crate) replay: Replay,
}

impl Chain {
    /// A chain whose first batch is the first one of the segment `floor`.
    pub(crate) fn new(floor: u64) -> Self {
        Self {
            expected: (floor == 1).then_some(Expected { number: 1, previous: 0 }),
            end: Place { segment: floor, offset: SEGMENT_HEADER_BYTES },
            floor,
            unproven: VecDeque::new(),
            strays: Vec::new(),
            replay: Replay::default(),
        }
    }

    /// Reads the next segment. Returns the offset at which the chain ends in it.
    pub(crate) fn read(&mut self, image: &Image<'_>) -> Result<u64, Damage> {
        let segment = image.sequence;
        let mut offset = SEGMENT_HEADER_BYTES;

        // A stray header in an earlier segment means that the chain has broken. It never resumes.
        while self.strays.is_empty()
            && let Some(batch) = image.batch_at(offset)
            && self.continues(&batch.header, segment)
        {
            let place = Place { segment, offset };
            for record in batch.records() {
                // The checksum matched, so a torn write cannot explain a malformed record.
                let record = record.ok_or_else(|| Damage {
                    place,
                    why: format!("a record does not fit batch {}", batch.header.number),
                })?;
                self.replay.take(record, segment);
            }

            // Recovery must write again the batches that no later mark covers.
            self.unproven.push_back((batch.header.number, place));
            while self.unproven.front().is_some_and(|(number, _)| *number <= batch.header.proven) {
                self.unproven.pop_front();
            }

            let number = batch.header.number + 1;
            self.expected = Some(Expected { number, previous: batch.checksum });
            offset += batch.header.extent();
            self.end = Place { segment, offset };
            self.floor = batch.header.floor;
        }

        // The disk may store unsynced sectors in any order, and damage may hit any batch. Valid
        // headers can therefore follow the end of the chain.
        for (offset, header) in image.headers_from(offset) {
            self.strays.push((Place { segment, offset }, header));
        }
        Ok(offset)
    }

    fn continues(&self, header: &BatchHeader, segment: u64) -> bool {
        match &self.expected {
            Some(next) => header.number == next.number && header.previous == next.previous,
            // The predecessor is below the floor, so the first batch has nothing to match.
            None => segment == self.end.segment,
        }
    }

    /// Checks that the chain ends where writing ended, and that no synced data was lost.
    pub(crate) fn finish(mut self) -> Result<SoundChain, Damage> {
        // A floor above 1 names a segment with a synced batch, so a crash cannot have torn that
        // batch.
        let Some(Expected { number, previous }) = self.expected else {
            let why = "the first batch that is needed is not there as it was written".to_owned();
            return Err(Damage { place: self.end, why });
        };

        // Batch `number` is the first that is missing. If it had been synced, its records may have
        // been acknowledged, and cutting the log there would lose them silently.
        let proof = self.strays.iter().find(|(_, header)| header.proven >= number);
        if let Some((place, header)) = proof {
            let why = format!(
                "batch {number} is not there as it was written, yet it had been synced: batch {} at \
                 offset {} of {} says so",
                header.number,
                place.offset,
                name(place.segment)
            );
            return Err(Damage { place: self.suspect(number), why });
        }
        self.replay.check().map_err(|why| Damage { place: self.end, why: why.to_string() })?;

        // Earlier segments were synced before the log rolled over, so only the last one matters.
        let mut unproven = self.unproven.iter().map(|(_, place)| *place);
        let unproven = unproven.find(|place| place.segment == self.end.segment);
        Ok(SoundChain {
            end: self.end,
            number,
            previous,
            floor: self.floor,
            unproven_from: unproven.map_or(self.end.offset, |place| place.offset),
            strays: self.stray_ranges(),
            replay: self.replay,
        })
    }

    /// The likely location of the missing batch: the end of the chain or the start of the next
    /// segment, depending on the first stray header.
    fn suspect(&self, number: u64) -> Place {
        let next = Place { segment: self.end.segment + 1, offset: SEGMENT_HEADER_BYTES };
        match self.strays.first() {
            // Writing went on in the same segment.
            Some((place, _)) if place.segment == self.end.segment => self.end,
            // The next segment starts with another batch, so the missing one precedes it.
            Some((place, header)) if *place == next && header.number != number => self.end,
            _ => next,
        }
    }

    fn stray_ranges(&self) -> Vec<(Place, u64)> {
        let mut ranges: Vec<(Place, u64)> = Vec::new();
        for (place, _) in &self.strays {
            // Records are found only through their header, so clearing its sector is enough. The
            // ranges of one segment are merged, to need one write and one sync.
            let to = place.offset + SECTOR_BYTES;
            match ranges.last_mut() {
                Some((from, end)) if from.segment == place.segment => *end = to,
                _ => ranges.push((*place, to)),
            }
        }
        ranges
    }
}
