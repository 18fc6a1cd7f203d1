//! The size limits of a log.

use crate::format::{BATCH_HEADER_BYTES, RECORD_HEADER_BYTES, SECTOR_BYTES, SEGMENT_HEADER_BYTES};

const MIB: u64 = 1 << 20;

/// Maximum length of the first two segments of a log.
const FIRST_SEGMENT_BYTES: u64 = 16 * MIB;

/// The size limits of a log, validated when it is opened. They may change between restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Length of a segment file. Default 64 MiB: half a second of a busy node, so that a roll is
    /// rare, and little enough to read at a start. The first two segments of a log have at most
    /// 16 MiB, and the next ones double until they have this length.
    pub segment_bytes: u64,
    /// Longest payload of one record. Default 32 MiB: a checkpoint holds everything behind a snapshot.
    pub max_record_bytes: u64,
    /// Maximum bytes of records under one checksum. A larger sync is split into batches of this
    /// size. Default 48 MiB.
    pub max_batch_bytes: u64,
    /// Live records are copied forward out of the oldest segment while the log takes more than this
    /// or the disk is nearly full, and more than half of the log is dead. Default 512 MiB.
    pub copy_above_bytes: u64,
    /// The log never allocates more than this, as if the disk were full. Default 16 GiB.
    pub max_log_bytes: u64,
    /// Maximum number of segments without live records that are kept for reuse. Others are removed.
    /// Default 2.
    pub max_spare_segments: usize,
    /// Disk space to leave free for other users. Spare segments that would use this space are
    /// removed, except for one. Default 0.
    pub reserve_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 64 * MIB,
            max_record_bytes: 32 * MIB,
            max_batch_bytes: 48 * MIB,
            copy_above_bytes: 512 * MIB,
            max_log_bytes: 16 * 1024 * MIB,
            max_spare_segments: 2,
            reserve_bytes: 0,
        }
    }
}

/// A contradiction among the options. All numbers are bytes.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum BadOptions {
    #[error("segment_bytes is {0}; it must be a multiple of 4096 and at most 1 GiB")]
    SegmentSize(u64),
    #[error("max_batch_bytes is {bytes}; a record takes up to {record}")]
    ShortBatch { bytes: u64, record: u64 },
    #[error(
        "segment_bytes is {bytes}; a batch takes up to {batch} and the segment's header {SEGMENT_HEADER_BYTES}"
    )]
    ShortSegment { bytes: u64, batch: u64 },
    #[error("max_log_bytes is {bytes}; three segments take {segments}")]
    ShortLog { bytes: u64, segments: u64 },
}

impl Options {
    /// The longest segment that is read.
    pub(crate) const MAX_SEGMENT_BYTES: u64 = 1024 * MIB;

    /// The length of a new file for this segment. A log that is hardly written stays small.
    pub(crate) fn new_segment_bytes(&self, sequence: u64) -> u64 {
        let doublings = sequence.saturating_sub(2).min(Self::MAX_SEGMENT_BYTES.ilog2().into());
        self.segment_bytes.min(FIRST_SEGMENT_BYTES << doublings)
    }

    pub(crate) fn check(&self) -> Result<(), BadOptions> {
        // Segments are filled in whole pages, and recovery reads each into memory in one piece.
        if !self.segment_bytes.is_multiple_of(4096) || self.segment_bytes > Self::MAX_SEGMENT_BYTES
        {
            return Err(BadOptions::SegmentSize(self.segment_bytes));
        }

        // A record never spans batches.
        let record = self.max_record_bytes.saturating_add(RECORD_HEADER_BYTES as u64);
        if record > self.max_batch_bytes {
            return Err(BadOptions::ShortBatch { bytes: self.max_batch_bytes, record });
        }

        // A batch never spans segments. One more sector is kept for recording a new floor.
        let batch = self.max_batch_bytes.saturating_add(BATCH_HEADER_BYTES as u64 + SECTOR_BYTES);
        if SEGMENT_HEADER_BYTES.saturating_add(batch) > self.segment_bytes {
            return Err(BadOptions::ShortSegment { bytes: self.segment_bytes, batch });
        }

        // The log needs the current segment, a prepared one, and an older one that is being freed.
        if self.max_log_bytes < 3 * self.segment_bytes {
            return Err(BadOptions::ShortLog {
                bytes: self.max_log_bytes,
                segments: 3 * self.segment_bytes,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_sound_and_bounds_that_cannot_hold_are_refused() {
        assert_eq!(Options::default().check(), Ok(()));
        let wrong: [fn(&mut Options); 4] = [
            |options| options.segment_bytes += 1,
            |options| options.max_record_bytes = u64::MAX,
            |options| options.max_batch_bytes = options.segment_bytes,
            |options| options.max_log_bytes = options.segment_bytes,
        ];
        for spoil in wrong {
            let mut options = Options::default();
            spoil(&mut options);
            assert!(options.check().is_err(), "{options:?}");
        }
    }
}
